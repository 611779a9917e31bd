package import LogBuffers
package import LogFormat
import RESPCodec
import RaftSessions

// The snapshot encoding of a keyspace is a sequence of records of about 64 KiB each. A string or a
// stream chunk can make a record several megabytes long.
//
// The first byte of a record is its version. A version 1 record holds a sequence of values:
//
//   key   string
//   kind  u8: 0 for a string, 1 for a stream chunk
//   body  kind 0: string
//         kind 1: last ID so far, entry count (u32), entries
//
// A string is a u32 length followed by the bytes. An ID is two u64 values. A stream entry is an ID,
// a field count (u32) and one string per field. A long stream is stored as consecutive chunks under
// the same key.
//
// A version 2 record holds sessions in the format of `SessionTable`, with replies encoded as RESP2.
//
// A version 3 record holds a key and a string to append to its value. Only values longer than
// 4 MiB are split in this way, so that writing and reading a snapshot does not copy them whole.
//
// The decoder treats counts as untrusted and allocates memory only for data that is present.
extension Keyspace {
  private static let version: UInt8 = 1
  private static let sessionsVersion: UInt8 = 2
  static let continuationVersion: UInt8 = 3
  private static let recordBytes = 64 << 10
  private static let stringPartBytes = 4 << 20

  /// Encodes the keyspace and passes each record to `emit`. `restoreRecord` decodes the records.
  package func encode<E: Error>(_ emit: (Bytes) throws(E) -> Void) throws(E) {
    var record = Self.makeRecordWriter()
    func flush(ifMoreThan bytes: Int) throws(E) {
      guard record.count > bytes else { return }
      var full = Self.makeRecordWriter()
      swap(&full, &record)
      try emit(full.finish())
    }
    for (key, value) in keysAndValues {
      switch value {
      case .string(let text) where text.count <= Self.stringPartBytes:
        record.stringValue(text, under: key)
      case .string(let text):
        record.stringValue(Array(text.prefix(Self.stringPartBytes)), under: key)
        try flush(ifMoreThan: 0)
        for start in stride(from: Self.stringPartBytes, to: text.count, by: Self.stringPartBytes) {
          let part = Array(text[start...].prefix(Self.stringPartBytes))
          var continuation = ByteWriter(capacity: 9 + key.count + part.count)
          continuation.u8(Self.continuationVersion)
          continuation.byteString(key)
          continuation.byteString(part)
          try emit(continuation.finish())
        }
      case .stream(let stream):
        for chunk in stream.snapshotChunks {
          record.streamChunk(chunk, under: key)
          try flush(ifMoreThan: Self.recordBytes)
        }
      }
      try flush(ifMoreThan: Self.recordBytes)
    }
    try flush(ifMoreThan: 1)
    try encodeSessions(emit)
  }

  private func encodeSessions<E: Error>(_ emit: (Bytes) throws(E) -> Void) throws(E) {
    try sessions.encode { reply in
      var writer = ByteWriter(capacity: reply.estimatedSize)
      reply.encode(to: &writer, .resp2)
      return writer.finish()
    } _: { (record) throws(E) in
      var writer = ByteWriter(capacity: 1 + record.count)
      writer.u8(Self.sessionsVersion)
      writer.bytes(record.span)
      try emit(writer.finish())
    }
  }

  private mutating func restoreSessions(_ record: RawSpan) throws(FormatError) {
    try sessions.load(record) { (bytes) throws(FormatError) in
      var consumed = 0
      guard let reply = try? Reply(decoding: bytes, consumed: &consumed),
        consumed == bytes.byteCount
      else {
        throw FormatError(.inconsistent, "stored session reply is not valid RESP")
      }
      return reply
    }
  }

  private static func makeRecordWriter() -> ByteWriter {
    var writer = ByteWriter(capacity: recordBytes + recordBytes / 4)
    writer.u8(version)
    return writer
  }

  /// Decodes one snapshot record and adds its contents to the keyspace.
  package mutating func restoreRecord(_ record: RawSpan) throws(FormatError) {
    var reader = ByteReader(record)
    let version = try reader.u8()
    if version == Self.sessionsVersion { return try restoreSessions(record.extracting(1...)) }
    if version == Self.continuationVersion {
      let (key, part) = (try reader.byteString(), try reader.byteString())
      guard reader.remaining == 0, (try? string(key)) != nil else {
        throw FormatError(.inconsistent, "continuation of a missing string", at: reader.offset)
      }
      return modify(key, default: .string([])) { $0.append(part) }
    }
    guard version == Self.version else {
      throw FormatError(.unsupported, "unsupported keyspace version \(version)")
    }
    while reader.remaining > 0 {
      let key = try reader.byteString()
      let kind = try reader.u8()
      let isConsistent: Bool
      switch kind {
      case 0:
        isConsistent = self[key] == nil
        self[key] = .string(try reader.byteString())
      case 1:
        let chunk = try reader.streamChunk()
        isConsistent = modify(key, default: .stream(EntryStream())) { $0.appendChunk(chunk) }
      default: throw FormatError(.unsupported, "unknown value kind \(kind)", at: reader.offset - 1)
      }
      guard isConsistent else {
        throw FormatError(
          .inconsistent, "duplicate key or out-of-order stream ID", at: reader.offset)
      }
    }
  }
}

extension ByteWriter {
  fileprivate mutating func stringValue(_ value: [UInt8], under key: [UInt8]) {
    byteString(key)
    u8(0)
    byteString(value)
  }

  fileprivate mutating func streamChunk(_ chunk: EntryStream.SnapshotChunk, under key: [UInt8]) {
    byteString(key)
    u8(1)
    streamID(chunk.lastID)
    list(chunk.entries) { writer, entry in
      writer.streamID(entry.id)
      writer.list(entry.fields) { writer, field in writer.byteString(field) }
    }
  }

  private mutating func streamID(_ id: StreamID) {
    u64(id.milliseconds)
    u64(id.sequence)
  }
}

extension ByteReader {
  @_lifetime(self: copy self)
  fileprivate mutating func streamChunk() throws(FormatError) -> EntryStream.SnapshotChunk {
    let lastID = try streamID()
    var entries: [EntryStream.Entry] = []
    for _ in 0..<(try u32()) {
      let id = try streamID()
      var fields: [[UInt8]] = []
      for _ in 0..<(try u32()) { fields.append(try byteString()) }
      entries.append(EntryStream.Entry(id: id, fields: fields))
    }
    return EntryStream.SnapshotChunk(entries: entries, lastID: lastID)
  }

  @_lifetime(self: copy self)
  private mutating func streamID() throws(FormatError) -> StreamID {
    StreamID(try u64(), try u64())
  }
}
