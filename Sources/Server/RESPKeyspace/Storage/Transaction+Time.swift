package import LogBuffers
import LogFormat

extension Transaction {
  private static let timeRange = 5..<13

  /// Returns the time of an encoded transaction, or `nil` for any other payload.
  package static func time(of payload: Bytes) -> UInt64? {
    guard payload.count >= timeRange.upperBound, payload[0..<magic.count] == magic else {
      return nil
    }
    return payload[timeRange].reversed().reduce(0) { $0 << 8 | UInt64($1) }
  }

  /// Returns an encoded transaction with its time replaced. Any other payload is returned as it is.
  package static func replacingTime(in payload: Bytes, with time: UInt64) -> Bytes {
    guard payload.count >= timeRange.upperBound, payload[0..<magic.count] == magic else {
      return payload
    }
    var field = ByteWriter(capacity: timeRange.count)
    field.u64(time)
    let encodedTime = field.finish()
    guard payload[timeRange] != encodedTime else { return payload }
    var writer = ByteWriter(capacity: payload.count)
    for part in [
      payload[0..<timeRange.lowerBound], encodedTime, payload[timeRange.upperBound..<payload.count],
    ] {
      writer.bytes(part.span)
    }
    return writer.finish()
  }
}
