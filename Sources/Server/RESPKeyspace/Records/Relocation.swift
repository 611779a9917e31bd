internal import DequeModule
package import LogBuffers
package import LogFormat

/// Live records to copy from the start of the log to its end, so that the start can be deleted
/// (Raft dissertation 5.3).
///
/// The payload of a relocation entry:
///
///     offset  size  field
///          0     4  magic "\nKR:"
///          4     1  version: 2
///          5     8  the applied index at which the records were selected
///         13     4  n: the number of records
///         17  16 n  for each record, its ID minus that of the stream's previous record, if any
///                   for each record, its key and its body
///
/// A key or a body is a u32 length followed by the bytes. Both halves of an ID are subtracted
/// separately, and wrap around. The records are in log order, and their IDs are kept apart, so that
/// they compress about as well as they did before.
///
/// A record is moved only if it is still live and is stored at or before the index in the entry. A
/// record that was stored later is either a newer copy, or another record with the same ID.
package struct Relocation: Sendable {
  fileprivate typealias Item = (stream: Int, record: StreamRecord)

  fileprivate static let magic = Bytes("\nKR:")
  fileprivate static let version: UInt8 = 2

  fileprivate let appliedIndex: LogIndex
  fileprivate let keys: [[UInt8]]
  fileprivate var items: ArraySlice<Item>

  /// The most records in one entry, and in one that keeps a batch together. Each takes time on the
  /// event loop and on the state machine.
  private static let (recordsMax, batchRecordsMax) = (4096, 32_768)

  /// The records in log order.
  package var records: [StreamRecord] { items.map(\.record) }

  package var count: Int { items.count }

  /// Returns how many of the first records fit in an entry of about `bytesMax`, but at least 1.
  package func count(fitting bytesMax: Int) -> Int {
    var bytes = 0
    let fitting = items.prefix(Self.recordsMax).prefix {
      bytes += LogUsage.bytes(of: $0.record.location, key: keys[$0.stream])
      return bytes <= bytesMax
    }
    return max(fitting.count, 1)
  }

  /// Adjusts the `count` of the records for an entry, so that it has all or none of those in `batch`.
  package func count(_ count: Int, keepingTogether batch: ClosedRange<LogIndex>) -> Int {
    let indices = items.prefix(Self.batchRecordsMax).lazy.map(\.record.location.index)
    let end = indices.prefix { $0 <= batch.upperBound }.count
    let start = indices.prefix { $0 < batch.lowerBound }.count
    return end > count && start > 0 ? start : end
  }

  /// Returns the first `count` records, and the others.
  package func split(after count: Int) -> (step: Relocation, rest: Relocation) {
    var (step, rest) = (self, self)
    (step.items, rest.items) = (items.prefix(count), items.dropFirst(count))
    return (step, rest)
  }

  /// Returns the payload of the entry, given the body of each of `records`.
  package func encoded(bodies: [Bytes]) -> Bytes {
    precondition(bodies.count == items.count, "each record needs a body")
    var writer = ByteWriter(capacity: bodies.reduce(64) { $0 + $1.count + 48 })
    writer.bytes(Self.magic.span)
    writer.u8(Self.version)
    writer.u64(appliedIndex)
    writer.u32(UInt32(items.count))
    var lastIDs: [Int: StreamID] = [:]
    for (stream, record) in items {
      let (id, last) = (record.id, lastIDs.updateValue(record.id, forKey: stream) ?? .min)
      writer.streamID(StreamID(id.milliseconds &- last.milliseconds, id.sequence &- last.sequence))
    }
    for (item, body) in zip(items, bodies) {
      writer.byteString(keys[item.stream])
      writer.u32(UInt32(body.count))
      writer.bytes(body.span)
    }
    return writer.finish()
  }
}

/// A relocation entry decoded from the log.
package struct CommittedRelocation: Sendable {
  /// The new location of a record, without the entry's index.
  package typealias Move = (id: StreamID, offset: UInt32, size: UInt32)

  fileprivate let selectedIndex: LogIndex
  package private(set) var streams: [(key: [UInt8], moves: [Move])] = []
  fileprivate let payloadBytes: Int

  /// Decodes an entry payload, or returns `nil` if the payload is not a relocation.
  ///
  /// - Throws: `FormatError` if the entry is malformed or needs a newer raftlog version.
  package init?(decoding bytes: RawSpan) throws(FormatError) {
    var reader = ByteReader(bytes)
    guard reader.consume(magic: Relocation.magic) else { return nil }
    let version = try reader.u8()
    guard version == Relocation.version else {
      throw FormatError(.unsupported, "unsupported relocation version \(version)")
    }
    (selectedIndex, payloadBytes) = (try reader.u64(), bytes.byteCount)
    var differences: [StreamID] = []
    for _ in 0..<(try reader.u32()) { differences.append(try reader.streamID()) }
    var positions: [HashedKey: Int] = [:]
    for difference in differences {
      let (key, size) = (try reader.byteString(), try reader.u32())
      let i = positions[HashedKey(key)] ?? streams.count
      if i == streams.count {
        positions[HashedKey(key)] = i
        streams.append((key, []))
      }
      let last = streams[i].moves.last?.id ?? .min
      let id = StreamID(
        last.milliseconds &+ difference.milliseconds, last.sequence &+ difference.sequence)
      streams[i].moves.append((id, UInt32(reader.offset), size))
      try reader.skip(Int(size))
    }
    guard reader.remaining == 0 else {
      throw FormatError(.inconsistent, "trailing bytes after the last record", at: reader.offset)
    }
    for i in streams.indices {
      streams[i].moves.sort { $0.id < $1.id }
      guard zip(streams[i].moves, streams[i].moves.dropFirst()).allSatisfy({ $0.id < $1.id }) else {
        throw FormatError(.inconsistent, "a record is relocated twice")
      }
    }
  }
}

extension Keyspace {
  /// Selects the records of the oldest extents, up to about `bytesMax` bytes but at least one
  /// extent. This visits every chunk of every stream.
  package func planRelocation(bytesMax: Int) -> Relocation? {
    var bytes = 0
    let next = logUsage.extents.first { extent in
      defer { bytes += extent.liveBytes }
      return bytes > 0 && bytes + extent.liveBytes > bytesMax
    }
    let end = next?.firstIndex ?? .max
    var (keys, items) = ([[UInt8]](), [Relocation.Item]())
    for (_, key) in streamKeys.elements {
      guard case .stream(let stream)? = storedItem(key)?.value else { continue }
      for chunk in stream.records.chunks where chunk.indexMin < end {
        for record in chunk.records where record.location.index < end {
          if keys.last != key { keys.append(key) }
          items.append((keys.count - 1, record))
        }
      }
    }
    guard !items.isEmpty else { return nil }
    items.sort {
      ($0.record.location.index, $0.record.location.offset)
        < ($1.record.location.index, $1.record.location.offset)
    }
    return Relocation(appliedIndex: appliedIndex, keys: keys, items: items[...])
  }

  /// Applies the relocation entry at `index`, and returns the number of records that it moved.
  @discardableResult
  package mutating func apply(_ relocation: CommittedRelocation, at index: LogIndex) -> Int {
    appliedIndex = index
    var moved = 0
    for (key, moves) in relocation.streams {
      guard case .stream? = storedItem(key)?.value else { continue }
      _ = try? modifyStream(key) { stream, usage in
        moved += stream.relocate(moves, to: index, storedThrough: relocation.selectedIndex, &usage)
      }
    }
    logUsage.didApplyEntry(bytes: relocation.payloadBytes)
    return moved
  }
}
