// A keyspace as bytes: the state in a snapshot, in parts of about 64 KiB.
//
//   offset size
//        0    1  version: 1; 2 for a part with sessions, which follow as `SessionTable` says, with answers in RESP2
//        1       values, one behind the other, each as its key (its bytes, u32, and they) and its kind:
//                0  string: its bytes (u32), and they
//                1  stream: the last id so far (u64, u64), count of entries (u32), each entry: id (u64, u64), count
//                   of fields (u32), and each as a string; a long one goes on under the same key
//
// What must always hold: nothing is allocated on the word of a count; a value larger than a part is the only one that
// makes one larger.

package import LogBuffers
package import LogFormat
import RESPCodec
import RaftSessions

extension Keyspace {
  private static let version: UInt8 = 1
  private static let versionOfSessions: UInt8 = 2
  private static let partBytes = 64 << 10

  /// Gives all of it away in parts, each of which `add` takes.
  package func encode<E: Error>(_ take: (Bytes) throws(E) -> Void) throws(E) {
    var part = Self.emptyPart()
    func giveAway(ifMoreThan bytes: Int) throws(E) {
      guard part.count > bytes else { return }
      var full = Self.emptyPart()
      swap(&full, &part)
      try take(full.finish())
    }
    for (key, value) in content {
      switch value {
      case .string(let text): part.string(text, under: key)
      case .stream(let stream):
        for piece in stream.pieces {
          part.piece(piece, under: key)
          try giveAway(ifMoreThan: Self.partBytes)
        }
      }
      try giveAway(ifMoreThan: Self.partBytes)
    }
    try giveAway(ifMoreThan: 1)
    try encodeSessions(take)
  }

  private func encodeSessions<E: Error>(_ take: (Bytes) throws(E) -> Void) throws(E) {
    try sessions.encode { reply in
      var writer = ByteWriter(capacity: reply.size)
      reply.encode(to: &writer, .resp2)
      return writer.finish()
    } _: { (part) throws(E) in
      var writer = ByteWriter(capacity: 1 + part.count)
      writer.u8(Self.versionOfSessions)
      writer.bytes(part.span)
      try take(writer.finish())
    }
  }

  private mutating func addSessions(_ part: RawSpan) throws(FormatError) {
    try sessions.add(part) { (bytes) throws(FormatError) in
      var taken = 0
      guard let reply = try? Reply(decoding: bytes, taken: &taken), taken == bytes.byteCount else {
        throw FormatError(.inconsistent, "an answer that is none")
      }
      return reply
    }
  }

  private static func emptyPart() -> ByteWriter {
    var writer = ByteWriter(capacity: partBytes + partBytes / 4)
    writer.u8(version)
    return writer
  }

  /// Adds what a part has.
  package mutating func add(_ part: RawSpan) throws(FormatError) {
    var reader = ByteReader(part)
    let version = try reader.u8()
    if version == Self.versionOfSessions { return try addSessions(part.extracting(1...)) }
    guard version == Self.version else {
      throw FormatError(.unsupported, "a keyspace of version \(version)")
    }
    while reader.remaining > 0 {
      let key = try reader.text()
      let kind = try reader.u8()
      let isSound: Bool
      switch kind {
      case 0:
        isSound = self[key] == nil
        self[key] = .string(try reader.text())
      case 1: isSound = self[key, default: .stream(EntryStream())].add(try reader.piece())
      default: throw FormatError(.unsupported, "a value of kind \(kind)", at: reader.offset - 1)
      }
      guard isSound else {
        throw FormatError(.inconsistent, "a value that others contradict", at: reader.offset)
      }
    }
  }
}

extension ByteWriter {
  fileprivate mutating func string(_ value: [UInt8], under key: [UInt8]) {
    text(key)
    u8(0)
    text(value)
  }

  fileprivate mutating func piece(_ piece: EntryStream.Piece, under key: [UInt8]) {
    text(key)
    u8(1)
    id(piece.lastID)
    list(piece.entries) { writer, entry in
      writer.id(entry.id)
      writer.list(entry.fields) { writer, field in writer.text(field) }
    }
  }

  private mutating func id(_ id: StreamID) {
    u64(id.milliseconds)
    u64(id.sequence)
  }
}

extension ByteReader {
  @_lifetime(self: copy self)
  fileprivate mutating func piece() throws(FormatError) -> EntryStream.Piece {
    let lastID = try id()
    var entries: [EntryStream.Entry] = []
    for _ in 0..<(try u32()) {
      let id = try id()
      var fields: [[UInt8]] = []
      for _ in 0..<(try u32()) { fields.append(try text()) }
      entries.append(EntryStream.Entry(id: id, fields: fields))
    }
    return EntryStream.Piece(entries: entries, lastID: lastID)
  }

  @_lifetime(self: copy self)
  private mutating func id() throws(FormatError) -> StreamID { StreamID(try u64(), try u64()) }
}
