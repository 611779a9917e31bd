import LogBuffers
import LogFormat
import LogIO

/// Finds the batches of a damaged, ended segment that provably have not been replaced.
///
/// A frame whose header is lost may have truncated any earlier entry of its segment. Indexes and
/// terms cannot rule that out, because a standalone log may replace entries by as many others of the
/// same term. Only a checksum can, and there are two:
///
/// - The footer's checksum of the batch index proves an index that is pieced together from the
///   surviving frames and the footer's own rows.
/// - Each frame stores its predecessor's checksum, and the manifest stores the last one. This chain
///   proves the batches after its last gap.
struct CurrentBatches {
  private let header: SegmentHeader
  private let end: SegmentEnd
  /// The surviving batches, without the entries that surviving frames have replaced.
  private var surviving: [BatchLocation] = []
  /// The bytes of the frames whose effect on the log is known.
  private var identified = RangeSet<Int>()
  /// The offset from which the frames form an unbroken chain that reaches `end`.
  private var chainStart = 0

  /// Returns the proven batches in order. They may have gaps, and their contents are not verified.
  static func find(
    in file: any StorageFile, header: SegmentHeader, end: SegmentEnd, seal: SegmentSeal?
  ) throws(StorageError) -> [BatchLocation] {
    var search = CurrentBatches(header: header, end: end)
    try search.readFrames(of: file)
    if let seal, let batches = try search.repairedIndex(of: file, seal: seal) { return batches }
    return search.surviving.filter { $0.offset >= search.chainStart }
  }

  private init(header: SegmentHeader, end: SegmentEnd) {
    self.header = header
    self.end = end
  }

  private mutating func readFrames(of file: any StorageFile) throws(StorageError) {
    var frames = try SurvivingFrames(file, header: header, limit: end.offset)
    while let item = try frames.next() {
      let frame = item.frame
      // The effect of a frame from a newer version is as unknown as that of a lost frame.
      guard frame.kind.isKnown || frame.kind.isIgnorable else { continue }
      if item.followsUnknownFrame { chainStart = item.offset }
      if let index = frame.truncateAfter { surviving.clamp(to: index) }
      if let location = item.location { surviving.appendReplacing(location) }
      if item.header != nil || frame.kind != .batch {
        identified.insert(contentsOf: item.offset..<item.offset + frame.extent)
      }
    }
    if !frames.isLinked(to: end.checksum) { chainStart = end.offset }
  }

  /// Combines the surviving batches with the footer's rows for the lost frames. Returns `nil` unless
  /// the result has the checksum that the footer records.
  private func repairedIndex(of file: any StorageFile, seal: SegmentSeal)
    throws(StorageError) -> [BatchLocation]?
  {
    let footerBytes = min(seal.size, try file.size()) - end.offset
    guard footerBytes > 0 else { return nil }
    let bytes = try file.readTolerantly(footerBytes, at: end.offset).bytes
    guard var footer = try? SegmentFooter(decoding: bytes.span, header: header, batchIndex: false),
      footer.digest == seal.digest
    else { return nil }
    let rows = (try? SegmentFooter.unverifiedBatches(in: bytes.span, header: header)) ?? []
    let lost = rows.filter {
      $0.offset >= Layout.segmentHeader && $0.offset < end.offset && !identified.contains($0.offset)
    }
    for batch in (surviving + lost).sorted(by: { $0.offset < $1.offset }) {
      footer.batches.appendReplacing(batch)
    }
    footer.batches.clamp(to: footer.lastIndex)
    return footer.matchesIndexChecksum(in: bytes, header: header) ? footer.batches : nil
  }
}

extension [BatchLocation] {
  /// Appends `batch`, which replaces all entries from its first index onward.
  fileprivate mutating func appendReplacing(_ batch: BatchLocation) {
    clamp(to: batch.firstIndex - 1)
    append(batch)
  }
}
