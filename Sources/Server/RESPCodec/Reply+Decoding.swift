import LogBuffers

// Decodes the RESP2 and RESP3 reply types that the server sends. Lengths and counts in the input
// are untrusted, so memory is allocated only for data that has arrived.
extension Reply {
  /// The maximum nesting depth. The deepest valid replies come from stream reads inside `EXEC`.
  private static let depthMax = 16

  /// Decodes the next reply in `input`, or returns `nil` if the reply is incomplete.
  ///
  /// - Parameters:
  ///   - input: The bytes received so far.
  ///   - consumed: The offset at which the reply starts. On success, it advances past the reply.
  package init?(decoding input: RawSpan, consumed: inout Int) throws(ProtocolError) {
    var offset = consumed
    guard let reply = try Self.decodeReply(in: input, &offset, depth: 0) else { return nil }
    consumed = offset
    self = reply
  }

  private static func decodeReply(
    in input: RawSpan, _ offset: inout Int, depth: Int
  ) throws(ProtocolError) -> Reply? {
    guard depth <= depthMax else {
      throw ProtocolError("reply is nested more than \(depthMax) levels deep")
    }
    guard offset < input.byteCount,
      let end = input.firstOffset(of: UInt8(ascii: "\r"), from: offset), end + 1 < input.byteCount
    else { return nil }
    guard end > offset else { throw ProtocolError("empty line in reply") }
    let prefix = input.byte(at: offset)
    let line = input.extracting(offset + 1..<end)
    offset = end + 2
    switch prefix {
    case UInt8(ascii: "+"): return .simple(String(decoding: line.array, as: UTF8.self))
    case UInt8(ascii: "-"): return .error(String(decoding: line.array, as: UTF8.self))
    case UInt8(ascii: "_"): return .null
    default: break
    }
    guard let number = Int64(decimal: line), prefix == UInt8(ascii: ":") || number >= -1,
      number <= Int64(Int32.max) || prefix == UInt8(ascii: ":")
    else { throw ProtocolError("invalid integer or length in reply") }
    switch prefix {
    case UInt8(ascii: ":"): return .integer(number)
    case UInt8(ascii: "$") where number < 0: return .null
    case UInt8(ascii: "*") where number < 0: return .nullArray
    case UInt8(ascii: "$"), UInt8(ascii: "="):
      guard number >= 0 else { throw ProtocolError("invalid string length \(number) in reply") }
      guard let bytes = decodeString(in: input, &offset, Int(number)) else { return nil }
      guard prefix == UInt8(ascii: "=") else { return .bulk(bytes) }
      // A verbatim string starts with a three-letter format and a colon, such as `txt:`.
      return .text(String(decoding: bytes.dropFirst(4), as: UTF8.self))
    case UInt8(ascii: "*"):
      return try decodeElements(in: input, &offset, Int(number), depth).map(Reply.array)
    case UInt8(ascii: "~"):
      return try decodeElements(in: input, &offset, Int(number), depth).map(Reply.set)
    case UInt8(ascii: "%"):
      guard let items = try decodeElements(in: input, &offset, 2 * Int(number), depth) else {
        return nil
      }
      return .map(stride(from: 0, to: items.count, by: 2).map { Pair(items[$0], items[$0 + 1]) })
    default: throw ProtocolError("unknown reply type byte \(prefix)")
    }
  }

  private static func decodeString(in input: RawSpan, _ offset: inout Int, _ count: Int) -> [UInt8]?
  {
    guard input.byteCount - offset >= count + 2 else { return nil }
    defer { offset += count + 2 }
    return input.extracting(offset..<offset + count).array
  }

  private static func decodeElements(
    in input: RawSpan, _ offset: inout Int, _ count: Int, _ depth: Int
  ) throws(ProtocolError) -> [Reply]? {
    guard count >= 0 else { throw ProtocolError("negative element count in reply") }
    var items: [Reply] = []
    for _ in 0..<count {
      guard let item = try decodeReply(in: input, &offset, depth: depth + 1) else { return nil }
      items.append(item)
    }
    return items
  }
}
