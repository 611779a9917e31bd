import LogBuffers
import LogFormat
import LogIO
import LogRecovery

/// Iterates over the regions of a segment file in offset order.
///
/// Every byte after the segment header belongs to exactly one region. Unlike `SurvivingFrames`, the
/// iterator shows the file as it is: it includes misdirected frames and corrects nothing.
struct RegionIterator {
  enum Region {
    case frame(Frame, FrameBody, at: Int)
    case footer(Range<Int>)
    /// Nonzero data that is not a valid frame.
    case corrupt(Range<Int>)
    case zeros(Range<Int>)
  }

  private var reader: FrameReader
  private var offset = Layout.segmentHeader
  private let footerOffset: Int?
  private var pending: Region?

  init(_ file: any StorageFile, header: SegmentHeader) throws(StorageError) {
    reader = try FrameReader(file, header: header)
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
