package import LogBuffers
package import LogFormat

/// The entry with which a restore ends all client sessions.
///
/// The old cluster may have executed requests and opened sessions after the restore point. Their
/// clients must receive `SESSIONEXPIRED` rather than continue, or share a session with a new client.
///
///     offset  size  field
///          0     4  magic "\nKS:"
///          4     1  version: 1
///          5     8  the time of the restore in milliseconds since the Unix epoch
package struct SessionReset: Sendable {
  private static let magic = Bytes("\nKS:")
  private static let version: UInt8 = 1

  fileprivate let time: UInt64

  package init(time: UInt64) { self.time = time }

  /// Decodes an entry payload. Returns `nil` if the payload is of another type.
  package init?(decoding payload: Bytes) throws(FormatError) {
    guard payload.starts(with: Self.magic) else { return nil }
    var reader = ByteReader(payload.span)
    try reader.skip(Self.magic.count)
    guard try reader.u8() == Self.version else {
      throw FormatError(.unsupported, "the session reset needs a newer raftlog version")
    }
    time = try reader.u64()
    guard time < 1 << 50 else { throw FormatError(.outOfRange, "invalid session reset time") }
  }

  package var encoded: Bytes {
    var writer = ByteWriter(capacity: 13)
    writer.bytes(Self.magic.span)
    writer.u8(Self.version)
    writer.u64(time)
    return writer.finish()
  }
}

extension Keyspace {
  /// Ends all sessions. New IDs exceed those of any earlier cluster that opened fewer than 1,000
  /// sessions per millisecond on average, and fit in the 53 bits of a JavaScript number.
  package mutating func apply(_ reset: SessionReset) {
    sessions.removeAll(skippingIDsThrough: reset.time * 1000)
  }
}
