internal import DequeModule
package import LogBuffers
import LogFormat
import RESPCodec

/// The first byte of a record in the snapshot of a keyspace.
enum SnapshotRecordKind: UInt8 {
  /// A key and a part to append to its string. Values longer than 4 MiB are split in this way, so
  /// that writing and reading a snapshot does not copy them whole.
  case stringPart = 3
  /// A sequence of `SnapshotElement`s, of about 64 KiB in total.
  case elements = 4
  /// Sessions in the format of `SessionTable`, with replies as in `ByteWriter.cachedReply`.
  case sessions = 5
}

/// The first byte of an element of a snapshot record.
///
/// Integers are u64 unless noted. A string is a u32 length followed by the bytes, and an ID is two
/// integers. An optional value is preceded by 0 or 1 (u8). A policy is its four optional limits. A
/// key is a string, a serial number, a version and a deadline. The elements of a stream, a group
/// and a consumer follow it directly, possibly in later records.
enum SnapshotElement: UInt8 {
  /// The applied index, the clock, the last serial number, the size of the last extent, the default
  /// policy, the version of the last flush, and a list of deletion slots (u32) with their versions.
  case header
  /// The first index of an extent.
  case extent
  /// A key and a string.
  case string = 3
  /// A key, the last ID, the highest deleted ID, the number of records ever added, the trim
  /// deadline, and flags (u8) for what follows: a policy, an age mark and a rewind index.
  case stream
  /// The ID, index, offset (u32) and size (u32) of the first record, and a string with the others.
  /// See `RecordChunk`.
  case chunk
  /// A name, the last delivered ID and the optional number of records read.
  case group
  /// A name and the time of the last activity.
  case consumer
  /// An ID, the time of its last delivery and the number of deliveries.
  case delivery
  /// The next serial number of the `Sweep`, and a list of setbacks, each a time and a version.
  case sweep
  /// Like `string`, for one that `APPEND` has changed.
  case appendedString
}

extension Keyspace {
  /// An upper bound on the size of a snapshot.
  package var snapshotBytesEstimate: Int {
    usedBytes - 200 * count + sessions.largeReplyBytes + sessions.smallReplyBytes + 64
      * sessions.count
  }

  /// See `SessionTable.addedReplyBytes`.
  package var addedReplyBytes: Int { sessions.addedReplyBytes }

  /// Encodes the keyspace and passes each record to `emit`. `KeyspaceDecoder` decodes the records.
  package func encode<E: Error>(_ emit: (Bytes) throws(E) -> Void) throws(E) {
    let (recordBytes, stringPartBytes) = (64 << 10, 4 << 20)
    var record = ByteWriter(capacity: recordBytes + recordBytes / 4)
    record.u8(SnapshotRecordKind.elements.rawValue)
    func flush() throws(E) {
      guard record.count > 1 else { return }
      var full = ByteWriter(capacity: recordBytes + recordBytes / 4)
      full.u8(SnapshotRecordKind.elements.rawValue)
      swap(&full, &record)
      try emit(full.finish())
    }
    func write(_ element: SnapshotElement, _ body: (inout ByteWriter) -> Void) throws(E) {
      record.u8(element.rawValue)
      body(&record)
      if record.count > recordBytes { try flush() }
    }
    func write(_ stream: RecordStream) throws(E) {
      for chunk in stream.records.chunks { try write(.chunk) { $0.chunk(chunk) } }
      for (name, group) in stream.groups.elements {
        try write(.group) { writer in
          writer.byteString(name.bytes)
          writer.streamID(group.lastID)
          writer.optional(group.readCount) { $0.integer($1) }
        }
        for (name, consumer) in group.consumers.elements {
          try write(.consumer) { writer in
            writer.byteString(name.bytes)
            writer.integer(consumer.seenTime)
          }
          for (id, _) in consumer.pending.elements {
            let delivery = group.pending[id]!
            try write(.delivery) { writer in
              writer.streamID(id)
              writer.integer(delivery.time)
              writer.integer(delivery.count)
            }
          }
        }
      }
    }

    try write(.header) { $0.header(of: self) }
    if let sweep {
      try write(.sweep) { writer in
        writer.u64(sweep.serial)
        writer.list(sweep.setbacks) { writer, setback in
          writer.integer(setback.time)
          writer.u64(setback.version)
        }
      }
    }
    for extent in logUsage.extents { try write(.extent) { $0.u64(extent.firstIndex) } }
    for (_, key) in keysBySerial.elements {
      let item = storedItem(key)!
      switch item.value {
      case .string(let text):
        try write(item.isAppended ? .appendedString : .string) { writer in
          writer.key(key, item)
          writer.byteString(text.count > stringPartBytes ? Array(text[..<stringPartBytes]) : text)
        }
        for start in stride(from: stringPartBytes, to: text.count, by: stringPartBytes) {
          try flush()
          let part = Array(text[start...].prefix(stringPartBytes))
          var writer = ByteWriter(capacity: 9 + key.count + part.count)
          writer.u8(SnapshotRecordKind.stringPart.rawValue)
          writer.byteString(key)
          writer.byteString(part)
          try emit(writer.finish())
        }
      case .stream(let stream):
        try write(.stream) { writer in
          writer.key(key, item)
          writer.counters(of: stream)
        }
        try write(stream)
      }
    }
    try flush()
    try encodeSessions(emit)
  }

  private func encodeSessions<E: Error>(_ emit: (Bytes) throws(E) -> Void) throws(E) {
    try sessions.encode { reply in
      var writer = ByteWriter(capacity: reply.estimatedSize)
      writer.cachedReply(reply)
      return writer.finish()
    } _: { (record) throws(E) in
      var writer = ByteWriter(capacity: 1 + record.count)
      writer.u8(SnapshotRecordKind.sessions.rawValue)
      writer.bytes(record.span)
      try emit(writer.finish())
    }
  }
}

extension ByteWriter {
  fileprivate mutating func header(of keyspace: Keyspace) {
    u64(keyspace.appliedIndex)
    integer(keyspace.clock)
    u64(keyspace.lastSerial)
    u64(UInt64(keyspace.logUsage.tailBytes))
    retention(keyspace.defaultRetention)
    u64(keyspace.deletions.flushVersion)
    list(keyspace.deletions.slots.enumerated().filter { $0.element > 0 }) { writer, slot in
      writer.u32(UInt32(slot.offset))
      writer.u64(slot.element)
    }
  }

  fileprivate mutating func key(_ key: [UInt8], _ item: Keyspace.Item) {
    byteString(key)
    u64(item.serial)
    u64(item.version)
    integer(item.deadline)
  }

  fileprivate mutating func counters(of stream: RecordStream) {
    streamID(stream.lastID)
    streamID(stream.maxDeletedID)
    integer(stream.addedCount)
    integer(stream.trimDeadline)
    let flags: UInt8 = (stream.retention == nil ? 0 : 1) | (stream.ageMark == nil ? 0 : 2)
    u8(flags | (stream.rewindIndex == 0 ? 0 : 4))
    if let policy = stream.retention { retention(policy) }
    if let mark = stream.ageMark {
      streamID(mark.id)
      integer(mark.time)
    }
    if stream.rewindIndex > 0 { u64(stream.rewindIndex) }
  }

  fileprivate mutating func chunk(_ chunk: RecordChunk) {
    streamID(chunk.first.id)
    u64(chunk.first.location.index)
    u32(chunk.first.location.offset)
    u32(chunk.first.location.size)
    byteString(Array(chunk.deltas))
  }

  private mutating func retention(_ policy: StreamRetention) {
    for limit in [policy.lengthMax, policy.secondsMax, policy.bytesMax] {
      optional(limit) { $0.integer($1) }
    }
    optional(policy.idMin) { $0.streamID($1) }
  }
}
