package import LogBuffers

/// The RESP version of a connection, which the client selects with `HELLO`.
package enum ProtocolVersion: Int, Sendable {
  case resp2 = 2
  case resp3 = 3
}

extension Reply {
  /// Appends the reply to `writer` in the wire format of `version`.
  package func encode(to writer: inout ByteWriter, _ version: ProtocolVersion) {
    let isRESP3 = version == .resp3
    switch self {
    case .simple(let text): writer.line("+", text)
    case .error(let text): writer.line("-", text)
    case .integer(let value): writer.line(":", value)
    case .bulk(let bytes): writer.bulk("$", bytes)
    case .null: writer.text(isRESP3 ? "_\r\n" : "$-1\r\n")
    case .nullArray: writer.text(isRESP3 ? "_\r\n" : "*-1\r\n")
    case .array(let items): writer.list("*", items, version)
    case .set(let items): writer.list(isRESP3 ? "~" : "*", items, version)
    case .map(let pairs):
      writer.line(isRESP3 ? "%" : "*", Int64(isRESP3 ? pairs.count : pairs.count * 2))
      writer.encode(pairs, version)
    case .pairs(let pairs):
      writer.line(isRESP3 ? "%" : "*", Int64(pairs.count))
      if isRESP3 {
        writer.encode(pairs, version)
      } else {
        for pair in pairs { writer.list("*", [pair.key, pair.value], version) }
      }
    case .text(let text):
      writer.bulk(isRESP3 ? "=" : "$", Array((isRESP3 ? "txt:" + text : text).utf8))
    }
  }
}

extension ByteWriter {
  /// The first byte of an encoded reply, which identifies its type.
  fileprivate typealias TypePrefix = Unicode.Scalar

  fileprivate mutating func text(_ text: String) {
    for byte in text.utf8 { u8(byte) }
  }

  private mutating func endLine() {
    u8(0x0D)
    u8(0x0A)
  }

  /// Writes one line. CR and LF in `text` become spaces, because they would end the line early.
  fileprivate mutating func line(_ prefix: TypePrefix, _ text: String) {
    u8(UInt8(ascii: prefix))
    for byte in text.utf8 { u8(byte == 0x0A || byte == 0x0D ? UInt8(ascii: " ") : byte) }
    endLine()
  }

  fileprivate mutating func line(_ prefix: TypePrefix, _ value: Int64) { line(prefix, String(value)) }

  fileprivate mutating func bulk(_ prefix: TypePrefix, _ content: [UInt8]) {
    line(prefix, Int64(content.count))
    bytes(content.rawSpan)
    endLine()
  }

  fileprivate mutating func list(_ prefix: TypePrefix, _ items: [Reply], _ version: ProtocolVersion) {
    line(prefix, Int64(items.count))
    for item in items { item.encode(to: &self, version) }
  }

  fileprivate mutating func encode(_ pairs: [Reply.Pair], _ version: ProtocolVersion) {
    for pair in pairs {
      pair.key.encode(to: &self, version)
      pair.value.encode(to: &self, version)
    }
  }
}
