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
///          4     1  version: 3
///          5     4  n: the number of records
///          9  16 n  for each record, the index of its entry and the offset of its body in that entry
///                   for each record, its key and its body
///
/// A key or a body is a u32 length followed by the bytes. The records are in log order, and each
/// position is stored as the wrapping difference from where the previous record suggests it. They
/// therefore compress about as well as before, which they would not with their generated IDs.
///
/// Records may compress well only together with the deleted ones between them, and are then copied
/// *verbatim*. Bit 31 of n is set, and the positions are followed by the copied bytes with their
/// length. Each body is replaced by its length and its u32 distance from the end of the previous one.
///
/// A record is moved only if it is still stored at that position.
package struct Relocation: Sendable {
  fileprivate typealias Item = (stream: Int, record: StreamRecord)

  fileprivate static let magic = Bytes("\nKR:")
  fileprivate static let version: UInt8 = 3
  fileprivate static let verbatimFlag: UInt32 = 1 << 31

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
    var writer = header(flags: 0, bodyBytes: bodies.reduce(0) { $0 + $1.count })
    for (item, body) in zip(items, bodies) {
      writer.byteString(keys[item.stream])
      writer.u32(UInt32(body.count))
      writer.bytes(body.span)
    }
    return writer.finish()
  }

  /// Returns the payload of the entry, given bytes that contain each of `records` at its offset.
  package func encoded(verbatim bytes: Bytes, offsets: [Int]) -> Bytes {
    var writer = header(flags: Self.verbatimFlag, bodyBytes: bytes.count)
    writer.u32(UInt32(bytes.count))
    writer.bytes(bytes.span)
    var end = 0
    for (item, offset) in zip(items, offsets) {
      writer.byteString(keys[item.stream])
      writer.u32(item.record.location.size)
      writer.u32(UInt32(offset - end))
      end = offset + Int(item.record.location.size)
    }
    return writer.finish()
  }

  private func header(flags: UInt32, bodyBytes: Int) -> ByteWriter {
    var writer = ByteWriter(capacity: 64 + 48 * count + bodyBytes)
    writer.bytes(Self.magic.span)
    writer.u8(Self.version)
    writer.u32(UInt32(items.count) | flags)
    var last = RecordLocation(index: 0, offset: 0, size: 0)
    for (stream, record) in items {
      let location = record.location
      writer.u64(location.index &- last.index)
      writer.u64(UInt64(location.offset &- last.nextOffset(in: location.index, key: keys[stream])))
      last = location
    }
    return writer
  }
}

extension RecordLocation {
  /// Predicts the offset of the next record, up to a constant.
  fileprivate func nextOffset(in next: LogIndex, key: [UInt8]) -> UInt32 {
    (next == index ? offset &+ size : 0) &+ UInt32(key.count)
  }
}

/// A relocation entry decoded from the log.
package struct CommittedRelocation: Sendable {
  /// The old location of a record, and its offset in this entry.
  package typealias Move = (source: RecordLocation, offset: UInt32)

  package private(set) var streams: [(key: [UInt8], moves: [Move])] = []
  fileprivate let payloadBytes: Int
  /// The size of what was copied between the records.
  fileprivate var gapBytes = 0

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
    payloadBytes = bytes.byteCount
    var differences: [(index: UInt64, offset: UInt64)] = []
    let count = try reader.u32()
    for _ in 0..<count & ~Relocation.verbatimFlag {
      differences.append((try reader.u64(), try reader.u64()))
    }
    var verbatim: Range<Int>?
    if count & Relocation.verbatimFlag != 0 {
      let size = Int(try reader.u32())
      verbatim = reader.offset..<reader.offset + size
      try reader.skip(size)
    }
    var last = RecordLocation(index: 0, offset: 0, size: 0)
    var positions: [HashedKey: Int] = [:]
    for difference in differences {
      let (key, size) = (try reader.byteString(), try reader.u32())
      let i = positions[HashedKey(key)] ?? streams.count
      if i == streams.count {
        positions[HashedKey(key)] = i
        streams.append((key, []))
      }
      let index = last.index &+ difference.index
      let offset =
        last.nextOffset(in: index, key: key) &+ UInt32(truncatingIfNeeded: difference.offset)
      guard (index, offset) > (last.index, last.offset) else {
        throw FormatError(.inconsistent, "the relocated records are not in log order")
      }
      last = RecordLocation(index: index, offset: offset, size: size)
      guard let rest = verbatim else {
        streams[i].moves.append((last, UInt32(reader.offset)))
        try reader.skip(Int(size))
        continue
      }
      let gap = Int(try reader.u32())
      guard gap + Int(size) <= rest.count else {
        throw FormatError(.inconsistent, "a record is outside of the copied bytes")
      }
      streams[i].moves.append((last, UInt32(rest.lowerBound + gap)))
      (verbatim, gapBytes) = (rest.dropFirst(gap + Int(size)), gapBytes + gap)
    }
    guard reader.remaining == 0 else {
      throw FormatError(.inconsistent, "trailing bytes after the last record", at: reader.offset)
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
    return Relocation(keys: keys, items: items[...])
  }

  /// Applies the relocation entry at `index`, and returns the number of records that it moved.
  @discardableResult
  package mutating func apply(_ relocation: CommittedRelocation, at index: LogIndex) -> Int {
    appliedIndex = index
    var moved = 0
    for (key, moves) in relocation.streams {
      guard case .stream? = storedItem(key)?.value else { continue }
      _ = try? modifyStream(key) { stream, usage in
        moved += stream.relocate(moves, to: index, &usage)
      }
    }
    if relocation.gapBytes > 0, moved == relocation.streams.reduce(0, { $0 + $1.moves.count }) {
      logUsage.addGaps(bytes: relocation.gapBytes)
    }
    logUsage.didApplyEntry(bytes: relocation.payloadBytes)
    return moved
  }
}
