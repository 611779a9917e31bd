// The bytes of replies.

package import LogBuffers

/// What a client has asked for with HELLO.
package enum ProtocolVersion: Int, Sendable {
  case resp2 = 2
  case resp3 = 3
}

extension Reply {
  /// Appends the reply as clients of `version` read it.
  package func encode(to writer: inout ByteWriter, _ version: ProtocolVersion) {
    let isNew = version == .resp3
    switch self {
    case .simple(let text): writer.line("+", text)
    case .error(let text): writer.line("-", text)
    case .integer(let value): writer.line(":", value)
    case .bulk(let bytes): writer.bulk("$", bytes)
    case .null: writer.text(isNew ? "_\r\n" : "$-1\r\n")
    case .nullArray: writer.text(isNew ? "_\r\n" : "*-1\r\n")
    case .array(let items): writer.list("*", items, version)
    case .set(let items): writer.list(isNew ? "~" : "*", items, version)
    case .map(let pairs):
      writer.line(isNew ? "%" : "*", Int64(isNew ? pairs.count : pairs.count * 2))
      writer.encode(pairs, version)
    case .pairs(let pairs):
      writer.line(isNew ? "%" : "*", Int64(pairs.count))
      if isNew {
        writer.encode(pairs, version)
      } else {
        for pair in pairs { writer.list("*", [pair.key, pair.value], version) }
      }
    case .text(let text):
      writer.bulk(isNew ? "=" : "$", Array((isNew ? "txt:" + text : text).utf8))
    }
  }
}

extension ByteWriter {
  /// What begins a reply, or the line that says how long it is.
  fileprivate typealias TypePrefix = Unicode.Scalar

  fileprivate mutating func text(_ text: String) {
    for byte in text.utf8 { u8(byte) }
  }

  private mutating func endLine() {
    u8(0x0D)
    u8(0x0A)
  }

  /// A line cannot hold the end of one.
  fileprivate mutating func line(_ mark: TypePrefix, _ text: String) {
    u8(UInt8(ascii: mark))
    for byte in text.utf8 { u8(byte == 0x0A || byte == 0x0D ? UInt8(ascii: " ") : byte) }
    endLine()
  }

  fileprivate mutating func line(_ mark: TypePrefix, _ value: Int64) { line(mark, String(value)) }

  fileprivate mutating func bulk(_ mark: TypePrefix, _ content: [UInt8]) {
    line(mark, Int64(content.count))
    bytes(content.rawSpan)
    endLine()
  }

  fileprivate mutating func list(_ mark: TypePrefix, _ items: [Reply], _ version: ProtocolVersion) {
    line(mark, Int64(items.count))
    for item in items { item.encode(to: &self, version) }
  }

  fileprivate mutating func encode(_ pairs: [Reply.Pair], _ version: ProtocolVersion) {
    for pair in pairs {
      pair.key.encode(to: &self, version)
      pair.value.encode(to: &self, version)
    }
  }
}
