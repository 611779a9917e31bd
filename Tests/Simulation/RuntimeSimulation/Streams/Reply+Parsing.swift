import RESPCodec
import RESPKeyspace

/// A reply that does not have the form that its command requires.
struct UnexpectedReply: Error, CustomStringConvertible {
  let reply: Reply

  var description: String { "unexpected reply: " + "\(reply)".prefix(500) }
}

extension Reply {
  var elements: [Reply] {
    get throws {
      guard case .array(let elements) = self else { throw UnexpectedReply(reply: self) }
      return elements
    }
  }

  func elements(count: Int) throws -> [Reply] {
    guard try elements.count == count else { throw UnexpectedReply(reply: self) }
    return try elements
  }

  var string: String {
    get throws {
      guard case .bulk(let bytes) = self else { throw UnexpectedReply(reply: self) }
      return String(decoding: bytes, as: UTF8.self)
    }
  }

  /// The value of an integer, or of a string of digits.
  var number: Int {
    get throws {
      if case .integer(let value) = self { return Int(value) }
      guard let value = Int(try string) else { throw UnexpectedReply(reply: self) }
      return value
    }
  }

  var streamID: StreamID {
    get throws {
      let parts = try string.split(separator: "-").compactMap { UInt64($0) }
      guard parts.count == 2 else { throw UnexpectedReply(reply: self) }
      return StreamID(parts[0], parts[1])
    }
  }

  /// The array of records in the reply to an `XREAD` or `XREADGROUP` of one stream.
  var recordsOfOneStream: Reply {
    get throws { self == .nullArray ? .array([]) : try elements(count: 1)[0].elements(count: 2)[1] }
  }

  func isError(_ code: String) -> Bool {
    if case .error(let text) = self { text.hasPrefix(code) } else { false }
  }
}
