package import LogBuffers

/// The RESP version of a connection, which the client selects with `HELLO`.
package enum ProtocolVersion: Int, Sendable {
  case resp2 = 2
  case resp3 = 3
}

extension Reply {
  /// Appends the reply to `writer` in the wire format of `version`. It must have no deferred parts.
  package func encode(to writer: inout ByteWriter, _ version: ProtocolVersion) {
    encode(to: &writer, version) { _, _ in preconditionFailure("the reply has a deferred part") }
  }

  /// Like `encode(to:_:)`, but calls `encodeDeferred` in place of each deferred part.
  package func encode(
    to writer: inout ByteWriter, _ version: ProtocolVersion,
    _ encodeDeferred: (inout ByteWriter, any DeferredElements) -> Void
  ) {
    let isRESP3 = version == .resp3
    func writeAggregate(_ prefix: ByteWriter.TypePrefix, _ items: [Reply]) {
      writer.writeLine(prefix, items.count)
      for item in items { item.encode(to: &writer, version, encodeDeferred) }
    }
    func write(_ pairs: [Pair], asArrays: Bool) {
      for pair in pairs {
        if asArrays { writer.writeLine("*", 2) }
        pair.key.encode(to: &writer, version, encodeDeferred)
        pair.value.encode(to: &writer, version, encodeDeferred)
      }
    }
    switch self {
    case .simple(let text): writer.writeLine("+", text)
    case .error(let text): writer.writeLine("-", text)
    case .integer(let value): writer.writeLine(":", Int(value))
    case .bulk(let bytes): writer.writeBulk(bytes.rawSpan)
    case .null: writer.writeUTF8(isRESP3 ? "_\r\n" : "$-1\r\n")
    case .nullArray: writer.writeUTF8(isRESP3 ? "_\r\n" : "*-1\r\n")
    case .array(let items): writeAggregate("*", items)
    case .set(let items): writeAggregate(isRESP3 ? "~" : "*", items)
    case .pushes(let messages): for items in messages { writeAggregate(isRESP3 ? ">" : "*", items) }
    case .map(let pairs):
      writer.writeLine(isRESP3 ? "%" : "*", isRESP3 ? pairs.count : pairs.count * 2)
      write(pairs, asArrays: false)
    case .pairs(let pairs):
      writer.writeLine(isRESP3 ? "%" : "*", pairs.count)
      write(pairs, asArrays: !isRESP3)
    case .text(let text):
      let bytes = Array((isRESP3 ? "txt:" + text : text).utf8)
      writer.writeBulk(bytes.rawSpan, prefix: isRESP3 ? "=" : "$")
    case .deferred(let part): encodeDeferred(&writer, part.elements)
    }
  }
}

extension ByteWriter {
  /// The first byte of an encoded reply, which identifies its type.
  package typealias TypePrefix = Unicode.Scalar

  fileprivate mutating func writeUTF8(_ text: String) {
    for byte in text.utf8 { u8(byte) }
  }

  package mutating func writeCRLF() { u16(0x0A0D) }

  /// Writes one line. CR and LF in `text` become spaces, because they would end the line early.
  fileprivate mutating func writeLine(_ prefix: TypePrefix, _ text: String) {
    u8(UInt8(ascii: prefix))
    let start = count
    var text = text
    text.withUTF8 { line in
      unsafe bytes(line.span.bytes)
      // Unlike the loop below, this one is vectorized.
      guard unsafe line.reduce(UInt8.max, min) <= 0x0D else { return }
      for i in 0..<line.count where unsafe line[i] == 0x0A || line[i] == 0x0D {
        replace(at: start + i, with: UInt8(ascii: " "))
      }
    }
    writeCRLF()
  }

  /// Writes an integer, or the header of an aggregate or a bulk string.
  package mutating func writeLine(_ prefix: TypePrefix, _ value: Int) {
    if (0...9).contains(value) {
      return u32(0x0A0D_3000 | UInt32(value) << 8 | UInt32(UInt8(ascii: prefix)))
    }
    u8(UInt8(ascii: prefix))
    if value < 0 { u8(UInt8(ascii: "-")) }
    decimal(UInt64(value.magnitude))
    writeCRLF()
  }

  package mutating func writeBulk(_ content: RawSpan, prefix: TypePrefix = "$") {
    writeLine(prefix, content.byteCount)
    bytes(content)
    writeCRLF()
  }
}
