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
///          4     1  version: 4
///          5     4  the number of live records
///          9     4  the size of the garbage that was copied with them
///         13        parts in log order, each a kind (u8), a size (u32) and that many bytes
///
/// - Kind 0 has *packed* records: their number n (u32), n positions, and n keys with bodies. A key
///   or a body is a u32 length followed by the bytes. A position is the index of the record's entry
///   and the offset of its body (u64 each), as wrapping differences from where the previous record
///   suggests them.
/// - Kind 1 is a *copy*: an index (u64), an offset in that entry (u32), and the transaction or the
///   packed part that is stored there.
///
/// A record is moved only if it is still stored at its old position.
///
/// Invariant: moving the records of a batch takes no more space than the batch. Packing drops the
/// garbage, but it adds positions and can separate repetitions. A copy does neither.
package struct Relocation: Sendable {
  fileprivate typealias Item = (stream: Int, record: StreamRecord)

  fileprivate enum Kind: UInt8 { case packed, copy }

  /// The encoded parts for the records of one batch.
  package struct Content: Sendable {
    package let bytes: Bytes
    package let recordCount: Int
    /// The most that `bytes` take on the disk.
    package let storedBytes: Int
    fileprivate var garbageBytes = 0
  }

  fileprivate static let magic = Bytes("\nKR:")
  fileprivate static let version: UInt8 = 4
  fileprivate static let (headerBytes, partHeaderBytes, sourceBytes) = (13, 5, 12)

  fileprivate let keys: [[UInt8]]
  fileprivate var items: ArraySlice<Item>

  /// The most records in one entry, unless a batch has more. Each takes time on the event loop and
  /// on the state machine.
  private static let recordsMax = 4096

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

  /// Returns how many of the first records satisfy `condition`.
  package func count(while condition: (RecordLocation) -> Bool) -> Int {
    items.prefix { condition($0.record.location) }.count
  }

  /// Returns the first `count` records, and the others.
  package func split(after count: Int) -> (step: Relocation, rest: Relocation) {
    var (step, rest) = (self, self)
    (step.items, rest.items) = (items.prefix(count), items.dropFirst(count))
    return (step, rest)
  }

  /// Encodes the records, which must be the live ones of a batch that takes `storedBytes`.
  ///
  /// - Parameter payload: Returns the payload of one of the batch's entries.
  package func content(storedBytes: Int, payload: (LogIndex) -> Bytes) -> Content {
    let packed = packed(payload)
    let packedSize = packed.count > storedBytes ? LZ4.size(of: packed) : packed.count
    guard packedSize > storedBytes, case let copy = copied(payload),
      case let copySize = LZ4.size(of: copy), copySize < packedSize
    else { return Content(bytes: packed, recordCount: count, storedBytes: packedSize) }
    return Content(
      bytes: copy, recordCount: count, storedBytes: copySize,
      garbageBytes: max(copy.count - packed.count, 0))
  }

  /// Returns the payload of a relocation entry.
  package static func payload(of contents: [Content]) -> Bytes {
    var writer = ByteWriter(capacity: contents.reduce(headerBytes) { $0 + $1.bytes.count })
    writer.bytes(magic.span)
    writer.u8(version)
    writer.u32(UInt32(contents.reduce(0) { $0 + $1.recordCount }))
    writer.u32(UInt32(contents.reduce(0) { $0 + $1.garbageBytes }))
    for content in contents { writer.bytes(content.bytes.span) }
    return writer.finish()
  }

  private func packed(_ payload: (LogIndex) -> Bytes) -> Bytes {
    let size = items.reduce(4) { $0 + LogUsage.bytes(of: $1.record.location, key: keys[$1.stream]) }
    var writer = ByteWriter(capacity: Self.partHeaderBytes + size)
    writer.u8(Kind.packed.rawValue)
    writer.u32(UInt32(size))
    writer.u32(UInt32(count))
    var last = RecordLocation(index: 0, offset: 0, size: 0)
    for (stream, record) in items {
      let location = record.location
      writer.u64(location.index &- last.index)
      writer.u64(UInt64(location.offset &- last.nextOffset(in: location.index, key: keys[stream])))
      last = location
    }
    for (stream, record) in items {
      let (location, start) = (record.location, Int(record.location.offset))
      let body = payload(location.index)[start..<start + Int(location.size)]
      writer.byteString(keys[stream])
      writer.u32(location.size)
      writer.bytes(body.span)
    }
    return writer.finish()
  }

  /// Copies the transactions and packed parts from the first record through the last.
  private func copied(_ payload: (LogIndex) -> Bytes) -> Bytes {
    let (first, last) = (items.first!.record.location, items.last!.record.location)
    var writer = ByteWriter(capacity: 64 * count)
    for index in first.index...last.index {
      let entry = payload(index)
      for range in Self.copyableRanges(of: entry)
      where (index, range.upperBound) > (first.index, Int(first.offset))
        && (index, range.lowerBound) < (last.index, Int(last.offset))
      {
        let bytes = entry[range]
        writer.u8(Kind.copy.rawValue)
        writer.u32(UInt32(Self.sourceBytes + range.count))
        writer.u64(index)
        writer.u32(UInt32(range.lowerBound))
        writer.bytes(bytes.span)
      }
    }
    return writer.finish()
  }

  /// Returns the transactions and packed parts in an applied entry. Copies therefore never nest.
  private static func copyableRanges(of entry: Bytes) -> [Range<Int>] {
    guard entry.starts(with: magic) else {
      return entry.starts(with: Transaction.magic) && entry.count > magic.count
        ? [0..<entry.count] : []
    }
    var (reader, ranges) = (ByteReader(entry.span), [Range<Int>]())
    try? reader.skip(headerBytes)
    while let (kind, range) = try? reader.part() {
      ranges.append(range.dropFirst(kind == .copy ? partHeaderBytes + sourceBytes : 0))
    }
    return ranges
  }
}

extension RecordLocation {
  /// Predicts the offset of the next record, up to a constant.
  fileprivate func nextOffset(in next: LogIndex, key: [UInt8]) -> UInt32 {
    (next == index ? offset &+ size : 0) &+ UInt32(key.count)
  }
}

extension ByteReader {
  /// Skips a part of a relocation. The range includes its kind and size.
  @_lifetime(self: copy self)
  fileprivate mutating func part() throws(FormatError) -> (Relocation.Kind, Range<Int>) {
    let start = offset
    guard let kind = Relocation.Kind(rawValue: try u8()) else {
      throw FormatError(.inconsistent, "unknown kind of part in a relocation", at: start)
    }
    try skip(Int(try u32()))
    return (kind, start..<offset)
  }
}

/// A relocation entry decoded from the log.
package struct CommittedRelocation: Sendable {
  /// The old location of a record, and its offset in this entry.
  package typealias Move = (source: RecordLocation, offset: UInt32)

  /// Includes the deleted records in copies.
  package private(set) var streams: [(key: [UInt8], moves: [Move])] = []
  fileprivate let payloadBytes: Int, recordCount: Int, garbageBytes: Int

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
    (recordCount, garbageBytes) = (Int(try reader.u32()), Int(try reader.u32()))
    var (positions, last) = ([HashedKey: Int](), (index: LogIndex(0), offset: UInt32(0)))
    while reader.remaining > 0 {
      let (kind, range) = try reader.part()
      let part = bytes.extracting(range)
      for (key, move) in try kind == .packed ? Self.packedMoves(part) : Self.copiedMoves(part) {
        guard (move.source.index, move.source.offset) > last else {
          throw FormatError(.inconsistent, "the relocated records are not in log order")
        }
        last = (move.source.index, move.source.offset)
        let i = positions[HashedKey(key)] ?? streams.count
        if i == streams.count {
          positions[HashedKey(key)] = i
          streams.append((key, []))
        }
        streams[i].moves.append((move.source, UInt32(range.lowerBound) + move.offset))
      }
    }
  }

  /// Returns the records of a packed part, with their offsets in that part.
  private static func packedMoves(_ part: RawSpan) throws(FormatError) -> [([UInt8], Move)] {
    var reader = ByteReader(part)
    try reader.skip(Relocation.partHeaderBytes)
    var differences: [(index: UInt64, offset: UInt64)] = []
    for _ in 0..<(try reader.u32()) { differences.append((try reader.u64(), try reader.u64())) }
    var (moves, last) = ([([UInt8], Move)](), RecordLocation(index: 0, offset: 0, size: 0))
    for difference in differences {
      let (key, size) = (try reader.byteString(), try reader.u32())
      let index = last.index &+ difference.index
      let offset =
        last.nextOffset(in: index, key: key) &+ UInt32(truncatingIfNeeded: difference.offset)
      last = RecordLocation(index: index, offset: offset, size: size)
      moves.append((key, (last, UInt32(reader.offset))))
      try reader.skip(Int(size))
    }
    guard reader.remaining == 0 else {
      throw FormatError(.inconsistent, "trailing bytes after the last record", at: reader.offset)
    }
    return moves
  }

  /// Returns the records of a copy, with their offsets in that part.
  private static func copiedMoves(_ part: RawSpan) throws(FormatError) -> [([UInt8], Move)] {
    var reader = ByteReader(part)
    try reader.skip(Relocation.partHeaderBytes)
    let (index, oldStart) = (try reader.u64(), try reader.u32())
    let start = UInt32(reader.offset)
    let bytes = try reader.span(reader.remaining)
    func record(_ key: [UInt8], at offset: UInt32, size: UInt32) -> ([UInt8], Move) {
      (key, (RecordLocation(index: index, offset: oldStart &+ offset, size: size), start + offset))
    }
    guard let transaction = try CommittedTransaction(decoding: bytes) else {
      return try packedMoves(bytes).map { record($0, at: $1.offset, size: $1.source.size) }
    }
    return transaction.commands.compactMap { command in
      guard case .write(var write) = command else { return nil }
      if case .session(.perform(let inner, _)) = write { write = inner }
      guard case .appendToStream(let append) = write else { return nil }
      return record(
        append.key, at: UInt32(append.bodyRange.lowerBound), size: UInt32(append.bodyRange.count))
    }
  }
}

extension Keyspace {
  /// Selects the records of the oldest extents, up to about `bytesMax` bytes but at least
  /// `extentsMin` extents. This visits every chunk of every stream.
  package func planRelocation(bytesMax: Int, extentsMin: Int = 1) -> Relocation? {
    var (bytes, count) = (0, 0)
    let next = logUsage.extents.first { extent in
      defer { (bytes, count) = (bytes + extent.liveBytes, count + extent.liveBytes.signum()) }
      return count >= extentsMin && bytes + extent.liveBytes > bytesMax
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
    let liveBytes = logUsage.liveBytes
    var moved = 0
    for (key, moves) in relocation.streams {
      guard case .stream? = storedItem(key)?.value else { continue }
      _ = try? modifyStream(key) { stream, usage in
        moved += stream.relocate(moves, to: index, &usage)
      }
    }
    // Retention may have removed the moved records, and their extent with them.
    let isIntact = moved > 0 && moved >= relocation.recordCount && logUsage.liveBytes == liveBytes
    if relocation.garbageBytes > 0, isIntact {
      logUsage.addGaps(bytes: relocation.garbageBytes)
    }
    logUsage.didApplyEntry(bytes: relocation.payloadBytes)
    return moved
  }
}
