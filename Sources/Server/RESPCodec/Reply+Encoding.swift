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
    case .simple(let text): writer.writeLine("+", text)
    case .error(let text): writer.writeLine("-", text)
    case .integer(let value): writer.writeLine(":", value)
    case .bulk(let bytes): writer.writeBulk("$", bytes)
    case .null: writer.writeUTF8(isRESP3 ? "_\r\n" : "$-1\r\n")
    case .nullArray: writer.writeUTF8(isRESP3 ? "_\r\n" : "*-1\r\n")
    case .array(let items): writer.writeAggregate("*", items, version)
    case .set(let items): writer.writeAggregate(isRESP3 ? "~" : "*", items, version)
    case .pushes(let messages):
      for items in messages { writer.writeAggregate(isRESP3 ? ">" : "*", items, version) }
    case .map(let pairs):
      writer.writeLine(isRESP3 ? "%" : "*", Int64(isRESP3 ? pairs.count : pairs.count * 2))
      writer.encode(pairs, version)
    case .pairs(let pairs):
      writer.writeLine(isRESP3 ? "%" : "*", Int64(pairs.count))
      if isRESP3 {
        writer.encode(pairs, version)
      } else {
        for pair in pairs { writer.writeAggregate("*", [pair.key, pair.value], version) }
      }
    case .text(let text):
      writer.writeBulk(isRESP3 ? "=" : "$", Array((isRESP3 ? "txt:" + text : text).utf8))
    }
  }
}

extension ByteWriter {
  /// The first byte of an encoded reply, which identifies its type.
  fileprivate typealias TypePrefix = Unicode.Scalar

  fileprivate mutating func writeUTF8(_ text: String) {
    for byte in text.utf8 { u8(byte) }
  }

  private mutating func writeCRLF() {
    u8(0x0D)
    u8(0x0A)
  }

  /// Writes one line. CR and LF in `text` become spaces, because they would end the line early.
  fileprivate mutating func writeLine(_ prefix: TypePrefix, _ text: String) {
    u8(UInt8(ascii: prefix))
    for byte in text.utf8 { u8(byte == 0x0A || byte == 0x0D ? UInt8(ascii: " ") : byte) }
    writeCRLF()
  }

  fileprivate mutating func writeLine(_ prefix: TypePrefix, _ value: Int64) {
    writeLine(prefix, String(value))
  }

  fileprivate mutating func writeBulk(_ prefix: TypePrefix, _ content: [UInt8]) {
    writeLine(prefix, Int64(content.count))
    bytes(content.rawSpan)
    writeCRLF()
  }

  fileprivate mutating func writeAggregate(
    _ prefix: TypePrefix, _ items: [Reply], _ version: ProtocolVersion
  ) {
    writeLine(prefix, Int64(items.count))
    for item in items { item.encode(to: &self, version) }
  }

  fileprivate mutating func encode(_ pairs: [Reply.Pair], _ version: ProtocolVersion) {
    for pair in pairs {
      pair.key.encode(to: &self, version)
      pair.value.encode(to: &self, version)
    }
  }
}
