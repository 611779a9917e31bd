import LogBuffers
import LogFormat
import LogIO
import LogRecovery

/// Reads frames and batches from one segment file, buffering part of the file at a time.
struct SegmentReader {
  let fileBytes: Int
  private let file: any StorageFile
  private let header: SegmentHeader
  private let seed: FrameSeed
  private var windowOffset = 0
  private var window = Bytes()

  private static let windowBytes = 1 << 20

  init(_ file: any StorageFile, header: SegmentHeader) throws(StorageError) {
    self.file = file
    self.header = header
    seed = header.seed
    fileBytes = try file.size()
  }

  /// Returns the bytes in `range`, clamped to the end of the file.
  ///
  /// Unreadable sectors are filled with nonzero bytes so that they cannot be mistaken for free
  /// space.
  mutating func bytes(_ range: Range<Int>) throws(StorageError) -> Bytes {
    let end = min(range.upperBound, fileBytes)
    guard range.lowerBound < end else { return Bytes() }
    if range.lowerBound < windowOffset || end > windowOffset + window.count {
      let count = max(range.count, Self.windowBytes)
      window = try file.readTolerantly(
        min(count, fileBytes - range.lowerBound), at: range.lowerBound
      ).bytes
      windowOffset = range.lowerBound
    }
    let upper = min(end, windowOffset + window.count)
    guard range.lowerBound < upper else { return Bytes() }
    return window[range.lowerBound - windowOffset..<upper - windowOffset]
  }

  /// Returns the frame at `offset`, or `nil` if no valid frame of this segment starts there.
  mutating func frame(at offset: Int) throws(StorageError) -> Frame? {
    let page = try bytes(offset..<offset + Layout.frameHeader)
    return try? Frame(decoding: page.span, seed: seed)
  }

  /// Reads and verifies the body of the frame at `offset`.
  mutating func body(of frame: Frame, at offset: Int) throws(StorageError) -> Body {
    guard frame.kind == .batch else { return .none }
    let bytes = try bytes(offset..<offset + Layout.frameHeader + frame.bodyBytes)
    var rows: [BatchRow] = []
    var header: BatchHeader?
    do throws(FormatError) {
      let batch = try Batch(bytes[min(Layout.frameHeader, bytes.count)..<bytes.count])
      guard batch.header.checksum == frame.bodyChecksum, batch.header.group == self.header.group
      else { throw FormatError(.inconsistent, "the batch does not belong to this frame") }
      header = batch.header
      rows = Array(try batch.rows())
      try batch.verifyChecksums()
      return .batch(batch, rows)
    } catch {
      return .corrupt(header, rows, error)
    }
  }

  /// Returns the entries in `range` that pass their own checksums, even if other payloads in the
  /// batch are corrupt.
  ///
  /// Returns no entries if the batch header or the entry table is corrupt, or if the batch is
  /// compressed and fails to decode.
  mutating func intactEntries(
    of frame: Frame, at offset: Int, in range: ClosedRange<LogIndex>
  ) throws(StorageError) -> [Entry] {
    let bytes = try bytes(offset..<offset + Layout.frameHeader + frame.bodyBytes)
    guard let batch = try? Batch(bytes[min(Layout.frameHeader, bytes.count)..<bytes.count]),
      batch.header.checksum == frame.bodyChecksum, batch.header.group == header.group
    else { return [] }
    let first = batch.header.firstIndex + LogIndex(frame.skip)
    return batch.intactEntries(in: range).filter { $0.index >= first }
  }

  /// The decoded body of a frame.
  enum Body {
    case none
    case batch(Batch, [BatchRow])
    /// A corrupt batch. The header and entry table have their own checksums and are included if
    /// they are valid.
    case corrupt(BatchHeader?, [BatchRow], FormatError)
  }
}

/// Iterates over the regions of a segment file in offset order.
///
/// Every byte after the segment header belongs to exactly one region.
struct RegionIterator {
  enum Region {
    case frame(Frame, SegmentReader.Body, at: Int)
    case footer(Range<Int>)
    /// Nonzero data that is not a valid frame.
    case corrupt(Range<Int>)
    case zeros(Range<Int>)
  }

  private var reader: SegmentReader
  private var offset = Layout.segmentHeader
  private let footerOffset: Int?
  private var pending: Region?

  init(_ file: any StorageFile, header: SegmentHeader) throws(StorageError) {
    reader = try SegmentReader(file, header: header)
    let size = reader.fileBytes
    let trailer = try reader.bytes(max(0, size - 16)..<size)
    let footer = try? SegmentFooter.offset(trailer: trailer.span)
    footerOffset = footer.flatMap { $0 >= Layout.segmentHeader && $0 < size ? $0 : nil }
  }

  mutating func next() throws(StorageError) -> Region? {
    if let region = pending.take() { return region }
    guard offset < reader.fileBytes else { return nil }
    if offset == footerOffset {
      defer { offset = reader.fileBytes }
      return .footer(offset..<reader.fileBytes)
    }
    if let frame = try reader.frame(at: offset) {
      let start = offset
      offset += frame.extent
      return .frame(frame, try reader.body(of: frame, at: start), at: start)
    }
    return try scanGap()
  }

  /// Advances to the next valid frame, the footer or the end of the file, and returns the skipped
  /// region.
  ///
  /// If the skipped bytes are corrupt data followed by zeros, this method returns the corrupt
  /// region and stores the zeros in `pending` for the following call to `next()`.
  private mutating func scanGap() throws(StorageError) -> Region {
    let start = offset
    var dataEnd = start
    while true {
      let page = try reader.bytes(offset..<offset + Layout.page)
      offset = min(offset + Layout.page, reader.fileBytes)
      if !page.span.isZero { dataEnd = offset }
      // An empty read means that the file was truncated concurrently.
      if page.isEmpty { offset = reader.fileBytes }
      if offset >= reader.fileBytes || offset == footerOffset { break }
      if try reader.frame(at: offset) != nil { break }
    }
    if dataEnd == start { return .zeros(start..<offset) }
    if dataEnd < offset { pending = .zeros(dataEnd..<offset) }
    return .corrupt(start..<dataEnd)
  }
}
