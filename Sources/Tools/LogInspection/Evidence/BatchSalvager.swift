import LogFormat
import LogIO
import LogRecovery

/// Extracts intact entries from batches that a normal read skips.
///
/// A normal read skips corrupt batches and all batches in an ambiguous tail (verdict E). Each
/// extracted entry is verified against its own checksum. If several readable frames contain the
/// same index, the latest frame takes precedence. A segment is scanned at most once, on first use.
struct BatchSalvager {
  private let inspection: Inspection
  private var segments: [String: SegmentSalvager] = [:]

  init(_ inspection: Inspection) { self.inspection = inspection }

  /// Returns the salvageable entries in `range`, in index order.
  mutating func entries(in range: ClosedRange<LogIndex>) throws -> [Entry] {
    guard let group = inspection.manifest?.group else { return [] }
    var entries: [Entry] = []
    for segment in inspection.segments {
      let record = segment.record
      let first = max(record.firstIndex, range.lowerBound)
      let last = min(record.end?.index ?? .max, range.upperBound)
      guard first <= last, segment.fileBytes != nil, !segment.isUnopenable,
        segment.header == .valid || segment.header == .corrupt
      else { continue }
      var salvager: SegmentSalvager
      if let cached = segments[record.fileName] {
        salvager = cached
      } else {
        let file = try inspection.directory.open(record.fileName, .read)
        let tail = inspection.diagnosis.findings.first {
          $0.verdict == .ambiguousTail && $0.file == record.fileName
        }
        salvager = try SegmentSalvager(
          file, record, header: record.header(group: group), tailOffset: tail?.offset ?? .max)
      }
      entries += try salvager.entries(in: first...last)
      segments[record.fileName] = salvager
    }
    return entries
  }
}

/// Locates and reads the corrupt batches and the ambiguous tail of one segment.
private struct SegmentSalvager {
  private struct CandidateBatch {
    let frame: Frame
    let offset: Int
    let firstIndex: LogIndex
    var lastIndex: LogIndex
  }

  private var reader: SegmentReader
  private var candidates: [CandidateBatch] = []

  init(
    _ file: any StorageFile, _ record: SegmentRecord, header: SegmentHeader, tailOffset: Int
  ) throws(StorageError) {
    reader = try SegmentReader(file, header: header)
    let end = record.end?.offset ?? reader.fileBytes
    var lastOrdinal: UInt32 = 0
    var regions = try RegionIterator(file, header: header)
    while let region = try regions.next() {
      // Skip frames past the segment's end. Also skip a frame whose ordinal does not increase,
      // because it comes from a misdirected write.
      guard case .frame(let frame, let body, let offset) = region, frame.ordinal > lastOrdinal,
        offset < end
      else { continue }
      lastOrdinal = frame.ordinal
      if let index = frame.truncateAfter { truncate(after: index) }
      switch body {
      case .none, .corrupt(nil, _, _): break
      case .batch(let batch, _):
        let first = batch.header.firstIndex + LogIndex(frame.skip)
        truncate(after: first - 1)
        guard offset >= tailOffset else { continue }
        candidates.append(
          CandidateBatch(
            frame: frame, offset: offset, firstIndex: first, lastIndex: batch.header.lastIndex))
      case .corrupt(let header?, let rows, _):
        let first = header.firstIndex + LogIndex(frame.skip)
        truncate(after: first - 1)
        guard !rows.isEmpty, frame.skip < header.count else { continue }
        candidates.append(
          CandidateBatch(
            frame: frame, offset: offset, firstIndex: first, lastIndex: header.lastIndex))
      }
    }
  }

  /// Drops the candidate entries after `index`, because a later frame truncated or replaced them.
  private mutating func truncate(after index: LogIndex) {
    while let last = candidates.last, last.firstIndex > index { candidates.removeLast() }
    guard let last = candidates.indices.last else { return }
    candidates[last].lastIndex = min(candidates[last].lastIndex, index)
  }

  mutating func entries(in range: ClosedRange<LogIndex>) throws(StorageError) -> [Entry] {
    var entries: [Entry] = []
    for candidate in candidates {
      let first = max(candidate.firstIndex, range.lowerBound)
      let last = min(candidate.lastIndex, range.upperBound)
      guard first <= last else { continue }
      entries += try reader.intactEntries(
        of: candidate.frame, at: candidate.offset, in: first...last)
    }
    return entries
  }
}
