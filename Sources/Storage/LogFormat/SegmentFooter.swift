package import LogBuffers

/// The location of a batch in its segment and the range of log entries that it provides.
package struct BatchLocation: Hashable, Sendable {
  /// The file offset of the batch's frame.
  package var offset: Int
  package var ordinal: UInt32
  /// The index of the first entry in this batch that is part of the log. The stored batch may also
  /// contain skipped or truncated entries, so readers must ignore entries outside
  /// `firstIndex...lastIndex`.
  package var firstIndex: LogIndex
  package var lastIndex: LogIndex

  package init(offset: Int, ordinal: UInt32, firstIndex: LogIndex, lastIndex: LogIndex) {
    self.offset = offset
    self.ordinal = ordinal
    self.firstIndex = firstIndex
    self.lastIndex = lastIndex
  }
}

/// A sequence of consecutive entries with the same term. A run ends where the next run starts.
public struct TermRun: Hashable, Sendable {
  /// The index of the first entry in the run.
  public var firstIndex: LogIndex
  /// The term of every entry in the run.
  public var term: Term

  /// Creates a run that starts at `firstIndex`.
  public init(firstIndex: LogIndex, term: Term) {
    self.firstIndex = firstIndex
    self.term = term
  }
}

/// The summary and batch index that follow the last frame of a sealed segment.
///
///     offset size
///          0    8  magic "RLFOOTR" 0x01
///          8    4  CRC32C of bytes 12 ..< 168 followed by the term runs
///         12    4  r: number of term runs
///         16    4  b: number of batches
///         20    4  CRC32C of the batch index
///         24    8  file offset of this footer
///         32    4  ordinal of the last frame
///         36    4  checksum of the last frame, or of the header if there are no frames
///         40    8  last index, or first index - 1 if there are no entries
///         48    8  last term
///         56    4  digest: CRC32C of all bytes before this footer
///         60    4  zero
///         64  104  copy of segment header bytes 8 ..< 96, then 16 zero bytes
///        168 16*r  term runs: first index, term (u64 each)
///            16*b  batch index: page number, ordinal, first index relative to the
///                  segment's first index, entry count (u32 each)
///                  zero padding, so that the trailer ends on a page boundary
///        -16   16  trailer: u64 offset of this footer, u32 CRC32C of that offset,
///                  u32 magic "RLT1"
///
/// The batch index has a separate checksum because it is needed only to read entries. Recovery
/// reads just the fixed fields and term runs. The entire footer can be rebuilt from the frames.
package struct SegmentFooter: Hashable, Sendable {
  static let magic: UInt64 = 0x0152_544F_4F46_4C52  // "RLFOOTR\u{1}"
  static let trailerMagic: UInt32 = 0x3154_4C52  // "RLT1"
  static let fixedBytes = 168
  static let headerCopy = 8..<96
  static let trailerBytes = 16
  package static let termRunBytes = 16

  /// The file offset of the footer, which directly follows the last frame.
  package var offset: Int
  package var lastOrdinal: UInt32
  package var lastChecksum: UInt32
  package var lastIndex: LogIndex
  package var lastTerm: Term
  /// The CRC32C of all bytes before the footer.
  package var digest: UInt32
  package var termRuns: [TermRun]
  package var batches: [BatchLocation]

  package init(
    offset: Int, lastOrdinal: UInt32, lastChecksum: UInt32, lastIndex: LogIndex, lastTerm: Term,
    digest: UInt32, termRuns: [TermRun], batches: [BatchLocation]
  ) {
    self.offset = offset
    self.lastOrdinal = lastOrdinal
    self.lastChecksum = lastChecksum
    self.lastIndex = lastIndex
    self.lastTerm = lastTerm
    self.digest = digest
    self.termRuns = termRuns
    self.batches = batches
  }

  /// Returns the size in bytes of a footer with the given counts, including padding and trailer.
  package static func size(termRuns: Int, batches: Int) -> Int {
    Layout.roundUpToPage(fixedBytes + termRunBytes * termRuns + 16 * batches + trailerBytes)
  }

  package func encoded(header: SegmentHeader) -> Bytes {
    let size = Self.size(termRuns: termRuns.count, batches: batches.count)
    var index = ByteWriter(capacity: 16 * batches.count)
    for batch in batches {
      index.u32(UInt32(batch.offset / Layout.page))
      index.u32(batch.ordinal)
      index.u32(UInt32(batch.firstIndex - header.firstIndex))
      index.u32(UInt32(batch.lastIndex - batch.firstIndex + 1))
    }
    var writer = ByteWriter(magic: Self.magic, capacity: size)
    writer.u32(UInt32(termRuns.count))
    writer.u32(UInt32(batches.count))
    writer.u32(CRC32C.checksum(index.span))
    writer.u64(UInt64(offset))
    writer.u32(lastOrdinal)
    writer.u32(lastChecksum)
    writer.u64(lastIndex)
    writer.u64(lastTerm)
    writer.u32(digest)
    writer.u32(0)
    let copy = header.encoded()[Self.headerCopy]
    writer.bytes(copy.span)
    writer.fill(0, count: Self.fixedBytes - writer.count)
    for run in termRuns {
      writer.u64(run.firstIndex)
      writer.u64(run.term)
    }
    writer.storeChecksum()
    writer.bytes(of: index)
    writer.fill(0, count: size - Self.trailerBytes - writer.count)
    var encodedOffset = ByteWriter(capacity: 8)
    encodedOffset.u64(UInt64(offset))
    writer.u64(UInt64(offset))
    writer.u32(CRC32C.checksum(encodedOffset.span))
    writer.u32(Self.trailerMagic)
    return writer.finish()
  }

  /// Decodes and validates a footer.
  ///
  /// - Parameters:
  ///   - bytes: A span that starts with the footer.
  ///   - header: The header of the segment that the footer must belong to.
  ///   - batchIndex: Whether to verify and decode the batch index. If false, `batches` is empty.
  package init(
    decoding bytes: RawSpan, header: SegmentHeader, batchIndex: Bool = true
  ) throws(FormatError) {
    var reader = ByteReader(bytes)
    guard try reader.u64() == Self.magic else {
      throw FormatError(.badMagic, "invalid segment footer magic number")
    }
    let checksum = try reader.u32()
    let runs = Int(try reader.u32())
    let batchCount = Int(try reader.u32())
    let indexChecksum = try reader.u32()
    let termRunsEnd = Self.fixedBytes + 16 * runs
    guard bytes.byteCount >= termRunsEnd else {
      throw FormatError(.truncated, "segment footer is truncated")
    }
    guard CRC32C.checksum(bytes.extracting(12..<termRunsEnd)) == checksum else {
      throw FormatError(.badChecksum, "segment footer checksum mismatch", at: 8)
    }
    let storedOffset = try reader.u64()
    guard storedOffset <= UInt64(Layout.segmentBytesMax) else {
      throw FormatError(
        .outOfRange, "segment footer offset \(storedOffset) is out of range", at: 24)
    }
    offset = Int(storedOffset)
    lastOrdinal = try reader.u32()
    lastChecksum = try reader.u32()
    lastIndex = try reader.counter()
    lastTerm = try reader.counter()
    digest = try reader.u32()
    try reader.skip(4)
    let copy = try reader.span(Self.headerCopy.count)
    guard copy.hasSameBytes(as: header.encoded()[Self.headerCopy].span) else {
      throw FormatError(.inconsistent, "the footer belongs to another segment", at: 64)
    }
    try reader.skip(Self.fixedBytes - reader.offset)
    termRuns = []
    for _ in 0..<runs {
      termRuns.append(TermRun(firstIndex: try reader.counter(), term: try reader.counter()))
    }
    batches = []
    guard batchIndex else { return }
    let index = try reader.span(16 * batchCount)
    guard CRC32C.checksum(index) == indexChecksum else {
      throw FormatError(.badChecksum, "batch index checksum mismatch", at: termRunsEnd)
    }
    batches = try Self.unverifiedBatches(in: bytes, header: header)
    guard batches.count == batchCount else {
      throw FormatError(.inconsistent, "batch index lists an empty batch", at: termRunsEnd)
    }
  }

  /// Decodes the batch index of the footer at the start of `bytes` without verifying its checksum.
  /// Rows without entries are omitted.
  package static func unverifiedBatches(in bytes: RawSpan, header: SegmentHeader)
    throws(FormatError) -> [BatchLocation]
  {
    var reader = ByteReader(bytes)
    try reader.skip(12)
    let runs = Int(try reader.u32())
    let batchCount = Int(try reader.u32())
    try reader.skip(fixedBytes + termRunBytes * runs - reader.offset)
    var batches: [BatchLocation] = []
    batches.reserveCapacity(min(batchCount, bytes.byteCount / 16))
    for _ in 0..<batchCount {
      let page = Int(try reader.u32())
      let ordinal = try reader.u32()
      let first = header.firstIndex + LogIndex(try reader.u32())
      let entries = try reader.u32()
      guard entries > 0 else { continue }
      batches.append(
        BatchLocation(
          offset: page * Layout.page, ordinal: ordinal, firstIndex: first,
          lastIndex: first + LogIndex(entries) - 1))
    }
    return batches
  }

  /// Returns whether `batches` has the count and checksum that the footer at the start of `bytes`
  /// records for its batch index.
  package func matchesIndexChecksum(in bytes: Bytes, header: SegmentHeader) -> Bool {
    let encodable = header.firstIndex..<header.firstIndex + LogIndex(UInt32.max)
    return batches.allSatisfy { encodable.contains($0.firstIndex) }
      && encoded(header: header)[16..<24] == bytes[16..<24]
  }

  /// Returns the size of the footer that starts at file offset `offset`. The size is computed from
  /// the batch and term run counts in `bytes`, a prefix of the footer. Checksums are not verified.
  ///
  /// - Throws: `FormatError` if the magic number is wrong or the counts are impossibly large. Each
  ///   batch needs at least a page before the footer, and each term run at least one entry table
  ///   row. The term runs must also fit in a manifest edit.
  package static func size(prefix bytes: RawSpan, at offset: Int) throws(FormatError) -> Int {
    var reader = ByteReader(bytes)
    guard try reader.u64() == Self.magic else {
      throw FormatError(.badMagic, "invalid segment footer magic number")
    }
    try reader.skip(4)
    let runs = Int(try reader.u32())
    let batches = Int(try reader.u32())
    guard batches <= offset / Layout.page,
      runs <= min(offset / Layout.tableRow, Layout.editBytesMax / 16)
    else {
      throw FormatError(
        .outOfRange,
        "footer at offset \(offset) lists too many batches (\(batches)) or term runs (\(runs))",
        at: 12)
    }
    return size(termRuns: runs, batches: batches)
  }

  /// Decodes the trailer at the end of `bytes` and returns the file offset of the footer.
  package static func offset(trailer bytes: RawSpan) throws(FormatError) -> Int {
    guard bytes.byteCount >= trailerBytes else {
      throw FormatError(.truncated, "segment trailer is truncated")
    }
    var reader = ByteReader(bytes.extracting(last: trailerBytes))
    let offset = try reader.u64()
    let checksum = try reader.u32()
    guard try reader.u32() == trailerMagic else {
      throw FormatError(.badMagic, "invalid segment trailer magic number")
    }
    var encodedOffset = ByteWriter(capacity: 8)
    encodedOffset.u64(offset)
    guard CRC32C.checksum(encodedOffset.span) == checksum else {
      throw FormatError(.badChecksum, "segment trailer checksum mismatch")
    }
    guard offset <= UInt64(Layout.segmentBytesMax) else {
      throw FormatError(
        .outOfRange, "footer offset \(offset) in the segment trailer is out of range")
    }
    return Int(offset)
  }
}
