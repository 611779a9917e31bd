package import LogBuffers

/// The compression format of a batch's payloads.
package enum Codec: UInt8, Sendable, CaseIterable {
  case none = 0
  case lz4 = 1
}

/// The decoded and validated header of a `Batch`.
package struct BatchHeader: Hashable, Sendable {
  package var codec: Codec
  package var group: UID
  package var firstIndex: LogIndex
  package var firstTerm: Term
  /// The times of the first and the last entry. Times never decrease within a batch.
  package var firstTime: LogTime
  package var lastTime: LogTime
  package var count: Int
  /// The total size of the uncompressed payloads.
  package var rawBytes: Int
  /// The total size of the payloads after any compression.
  package var storedBytes: Int
  package var payloadChecksum: UInt32
  package var tableChecksum: UInt32
  /// The CRC32C of the header, which includes the payload and table checksums.
  package var checksum: UInt32

  package var lastIndex: LogIndex { firstIndex + LogIndex(count) - 1 }
  package var indices: ClosedRange<LogIndex> { firstIndex...lastIndex }
  /// The size of the encoded batch: header, payloads and entry table.
  package var bodyBytes: Int { Layout.bodyHeader + storedBytes + count * Layout.tableRow }

  /// Decodes and validates the header at the start of `bytes`.
  package init(decoding bytes: RawSpan) throws(FormatError) {
    var reader = ByteReader(bytes)
    checksum = try reader.u32()
    let codecByte = try reader.u8()
    let reserved = (try reader.u8(), try reader.u16())
    group = try reader.uid()
    firstIndex = try reader.counter()
    firstTerm = try reader.counter()
    count = Int(try reader.u32())
    rawBytes = Int(try reader.u32())
    storedBytes = Int(try reader.u32())
    payloadChecksum = try reader.u32()
    tableChecksum = try reader.u32()
    let timeSpan = UInt64(try reader.u32())
    firstTime = LogTime(milliseconds: try reader.counter())
    lastTime = LogTime(milliseconds: firstTime.milliseconds + timeSpan)
    guard CRC32C.checksum(bytes.extracting(4..<Layout.bodyHeader)) == checksum else {
      throw FormatError(.badChecksum, "batch header checksum mismatch")
    }
    guard let codec = Codec(rawValue: codecByte), reserved == (0, 0) else {
      throw FormatError(
        .unsupported, "batch has an unknown codec or nonzero reserved bytes (codec \(codecByte))",
        at: 4)
    }
    self.codec = codec
    guard count >= 1, count <= Layout.batchEntriesMax else {
      throw FormatError(.outOfRange, "batch entry count \(count) is out of range", at: 40)
    }
    guard firstIndex >= 1, lastIndex <= Layout.indexMax else {
      throw FormatError(.outOfRange, "batch has invalid first index \(firstIndex)", at: 24)
    }
    guard lastTime <= .max else {
      throw FormatError(.outOfRange, "batch has invalid time \(lastTime)", at: 64)
    }
    guard rawBytes <= Layout.entryBytesMax, storedBytes <= rawBytes,
      codec == .lz4 || storedBytes == rawBytes
    else {
      throw FormatError(
        .outOfRange,
        "invalid batch payload size: \(rawBytes) bytes uncompressed, \(storedBytes) bytes stored",
        at: 44)
    }
  }
}

extension BatchHeader {
  /// The position of the entry table in the encoded batch.
  package var tableRange: Range<Int> { Layout.bodyHeader + storedBytes..<bodyBytes }

  fileprivate func verifyTable(_ table: Bytes) throws(FormatError) {
    guard table.count == tableRange.count, CRC32C.checksum(table.span) == tableChecksum else {
      throw FormatError(.badChecksum, "entry table checksum mismatch", at: tableRange.lowerBound)
    }
  }

  /// Validates and decodes the batch's entry table.
  package func rows(in table: Bytes) throws(FormatError) -> BatchRows {
    try verifyTable(table)
    let rows = BatchRows(table, firstTerm: firstTerm, firstTime: firstTime)
    var total = 0
    var (term, time) = (firstTerm, firstTime)
    for (i, row) in rows.enumerated() {
      guard row.term >= term, row.time >= time, row.time <= lastTime,
        i > 0 || row.term == firstTerm && row.time == firstTime
      else {
        throw FormatError(
          .inconsistent, "entry terms or times in the batch are out of order",
          at: tableRange.lowerBound + i * Layout.tableRow)
      }
      (term, time) = (row.term, row.time)
      total += row.length
    }
    guard total == rawBytes else {
      throw FormatError(
        .inconsistent,
        "payload sizes in the entry table total \(total) bytes, expected \(rawBytes)",
        at: tableRange.lowerBound)
    }
    return rows
  }

  /// Reads the entries in `range` of an uncompressed batch, without the payloads of the others.
  ///
  /// - Parameters:
  ///   - range: The entries to read, which must be in the batch.
  ///   - read: Returns a range of the encoded batch, or fewer bytes if it is truncated.
  /// - Throws: `FormatError` if the table or one of the entries fails its checksum.
  package func entries(in range: ClosedRange<LogIndex>, read: (Range<Int>) throws -> Bytes) throws
    -> [Entry]
  {
    precondition(codec == .none, "a compressed batch must be read as a whole")
    let rows = try rows(in: read(tableRange))
    let selected = Int(range.lowerBound - firstIndex)..<Int(range.upperBound - firstIndex) + 1
    let start = rows[..<selected.lowerBound].reduce(Layout.bodyHeader) { $0 + $1.length }
    let count = rows[selected].reduce(0) { $0 + $1.length }
    let payloads = try read(start..<start + count)
    guard payloads.count == count else { throw FormatError(.truncated, "batch is truncated") }
    var reader = EntryReader(
      self, rows, payloads: payloads, in: range, fromRow: selected.lowerBound)
    var entries: [Entry] = []
    while let entry = try reader.next() { entries.append(entry) }
    return entries
  }

  package var identity: BatchIdentity {
    BatchIdentity(checksum: checksum, payloadChecksum: payloadChecksum)
  }
}

/// A fingerprint that distinguishes the batches of a log by content.
///
/// The header checksum alone is not sufficient. It covers two checksums that both depend on the
/// payloads. CRCs are linear, so some changes to the payloads cancel out in it.
package struct BatchIdentity: Hashable, Sendable {
  let checksum: UInt32
  let payloadChecksum: UInt32
}

/// The metadata of one entry, as stored in a batch's entry table.
package struct BatchRow: Hashable, Sendable {
  package var term: Term
  package var time: LogTime
  package var kind: EntryKind
  /// The size of the uncompressed payload in bytes.
  package var length: Int
  /// The CRC32C of the uncompressed payload.
  package var checksum: UInt32

  package init(term: Term, time: LogTime, kind: EntryKind, length: Int, checksum: UInt32) {
    (self.term, self.time, self.kind) = (term, time, kind)
    (self.length, self.checksum) = (length, checksum)
  }
}

/// The entry table of a batch. Rows are decoded on access.
package struct BatchRows: RandomAccessCollection, Hashable, Sendable {
  private let bytes: Bytes
  private let firstTerm: Term
  private let firstTime: LogTime

  fileprivate init(_ bytes: Bytes, firstTerm: Term, firstTime: LogTime) {
    (self.bytes, self.firstTerm, self.firstTime) = (bytes, firstTerm, firstTime)
  }

  package var startIndex: Int { 0 }
  package var endIndex: Int { bytes.count / Layout.tableRow }

  package subscript(i: Int) -> BatchRow {
    let row = bytes.span.extracting(i * Layout.tableRow..<(i + 1) * Layout.tableRow)
    func word(_ offset: Int) -> UInt32 {
      UInt32(littleEndian: unsafe row.unsafeLoadUnaligned(fromByteOffset: offset, as: UInt32.self))
    }
    return BatchRow(
      term: firstTerm &+ Term(word(0) >> 8),
      time: LogTime(milliseconds: firstTime.milliseconds &+ UInt64(word(12))),
      kind: EntryKind(rawValue: UInt8(truncatingIfNeeded: word(0))), length: Int(word(4)),
      checksum: word(8))
  }
}

/// An encoded sequence of entries: the unit of group commit, checksumming, replication and repair.
///
/// A batch has the same encoding on the leader's disk, on the wire and on a follower's disk. In a
/// segment file, it is stored as the body of a frame (see `Frame`).
///
///     offset size
///          0    4  CRC32C of bytes 4 ..< 72
///          4    1  codec: 0 none, 1 LZ4 block
///          5    3  zero
///          8   16  group ID
///         24    8  index of the first entry
///         32    8  term of the first entry
///         40    4  c: number of entries
///         44    4  total size of the uncompressed payloads
///         48    4  n: total size of the stored payloads
///         52    4  CRC32C of the stored payloads
///         56    4  CRC32C of the entry table
///         60    4  time of the last entry, relative to that of the first
///         64    8  time of the first entry, in milliseconds since the Unix epoch
///         72    n  stored payloads
///       72+n 16*c  entry table, one row per entry:
///                    u8 kind, u24 term relative to the first entry's term,
///                    u32 size and u32 CRC32C of the uncompressed payload,
///                    u32 time relative to the first entry's time
///
/// The header checksum covers the group ID and first index, so a batch from another log or position
/// is detectable. The entry table and the payloads have separate checksums, so an entry's index,
/// term and checksum remain readable if its payload is corrupt.
///
/// Invariant: Terms and times never decrease within a batch.
package struct Batch: Sendable {
  package let header: BatchHeader
  /// The encoded batch, including its header.
  package let bytes: Bytes

  /// Wraps the batch at the start of `bytes`, validating only its header and length.
  package init(_ bytes: Bytes) throws(FormatError) {
    header = try BatchHeader(decoding: bytes.span)
    guard bytes.count >= header.bodyBytes else {
      throw FormatError(
        .truncated, "batch is truncated: expected \(header.bodyBytes) bytes, found \(bytes.count)")
    }
    self.bytes = bytes[0..<header.bodyBytes]
  }

  /// Encodes one or more consecutive entries that fit in a batch.
  package init(encoding entries: [Entry], group: UID, compression: Compression = .none)
    throws(FormatError)
  {
    var builder = BatchBuilder(group: group, firstIndex: entries[0].index)
    for entry in entries { builder.append(entry) }
    try self.init(builder.finish(compression).body)
  }

  /// The concatenated payloads, which may be compressed.
  package var storedPayload: Bytes {
    bytes[Layout.bodyHeader..<Layout.bodyHeader + header.storedBytes]
  }

  /// Verifies the checksums of the stored payloads and the entry table without decoding either.
  package func verifyChecksums() throws(FormatError) {
    guard CRC32C.checksum(storedPayload.span) == header.payloadChecksum else {
      throw FormatError(.badChecksum, "batch payload checksum mismatch", at: Layout.bodyHeader)
    }
    try header.verifyTable(bytes[header.tableRange])
  }

  /// Validates and returns the entry table. Succeeds even if the payloads are corrupt.
  package func rows() throws(FormatError) -> BatchRows {
    try header.rows(in: bytes[header.tableRange])
  }

  /// Returns the terms of the entries starting at `index`, which must be in this batch.
  package func termRuns(from index: LogIndex) throws(FormatError) -> TermRuns {
    let rows = try rows()
    var runs = TermRuns()
    for i in Int(index - header.firstIndex)..<rows.count {
      let term = rows[i].term
      guard runs.last?.term != term else { continue }
      runs.append(TermRun(firstIndex: header.firstIndex + LogIndex(i), term: term))
      // Terms never decrease, so stop at the last entry's term. Most batches have only one term.
      if rows[rows.count - 1].term == term { break }
    }
    return runs
  }

  /// Returns the entries in `range`, verifying the checksum of each.
  ///
  /// The payloads share storage with this batch or, if it is compressed, with a single decompressed
  /// buffer.
  package func entries(
    in range: ClosedRange<LogIndex> = 1...LogIndex.max
  ) throws(FormatError) -> [Entry] {
    var reader = try reader(in: range)
    var entries: [Entry] = []
    entries.reserveCapacity(header.count)
    while let entry = try reader.next() { entries.append(entry) }
    return entries
  }

  /// Returns the entries in `range` that pass their own checksums, even if other entries do not.
  ///
  /// The payloads of a compressed batch form one block, so it yields all of those entries or none.
  package func intactEntries(in range: ClosedRange<LogIndex>) -> [Entry] {
    guard header.codec == .none, let rows = try? rows() else {
      return (try? entries(in: range)) ?? []
    }
    var start = 0
    return zip(header.indices, rows).compactMap { index, row in
      let payload = storedPayload[start..<start + row.length]
      start += row.length
      guard range.contains(index), CRC32C.checksum(payload.span) == row.checksum else { return nil }
      return Entry(
        index: index, term: row.term, time: row.time, kind: row.kind, payload: payload,
        checksum: row.checksum)
    }
  }

  /// Returns a reader that yields the entries in `range` without allocating an array.
  package func reader(
    in range: ClosedRange<LogIndex> = 1...LogIndex.max
  ) throws(FormatError) -> EntryReader {
    EntryReader(header, try rows(), payloads: try rawPayload(), in: range)
  }

  /// Returns the concatenated payloads, decompressing them if necessary.
  private func rawPayload() throws(FormatError) -> Bytes {
    switch header.codec {
    case .none: return storedPayload
    case .lz4:
      // Verify the checksum first so that corrupt data does not reach the decompressor.
      guard CRC32C.checksum(storedPayload.span) == header.payloadChecksum else {
        throw FormatError(.badChecksum, "batch payload checksum mismatch", at: Layout.bodyHeader)
      }
      return try LZ4.decompress(storedPayload.span, rawBytes: header.rawBytes)
    }
  }

  /// Verifies the batch's checksums, the entry table and the checksum of every entry.
  package func verify() throws(FormatError) {
    try verifyChecksums()
    var reader = try reader()
    while try reader.next() != nil {}
  }
}
