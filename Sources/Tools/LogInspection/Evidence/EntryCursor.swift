import LogFormat
import LogIO
import LogRecovery

/// A forward-only cursor over a log's entries.
///
/// An entry whose payload fails its checksum is reported as unreadable, even if its metadata is
/// intact. The cursor holds only one batch and one segment's batch locations at a time.
struct EntryCursor {
  enum ReadResult {
    case entry(Entry)
    /// The requested entry is unreadable, and so are all later entries up to and including the
    /// index `through`.
    case unreadable(through: LogIndex)
  }

  let firstIndex: LogIndex
  let lastIndex: LogIndex
  private let inspection: Inspection
  private let segments: [SegmentEvidence]
  private let lastIndices: [LogIndex]
  private var position = 0
  private var current: OpenSegment?

  init(_ inspection: Inspection) throws {
    self.inspection = inspection
    segments = inspection.segments
    lastIndices = try zip(segments, inspection.summaries()).map { segment, summary in
      max(summary.lastIndex, segment.openEndedDamageStart(inspection) ?? 0)
    }
    firstIndex = inspection.manifest?.firstIndex ?? 1
    lastIndex = max(lastIndices.last ?? 0, firstIndex - 1)
  }

  /// Reads the entry at `index`. The index must not decrease between calls.
  mutating func read(_ index: LogIndex) throws -> ReadResult {
    while position < segments.count, lastIndices[position] < index {
      position += 1
      current = nil
    }
    guard position < segments.count else { return .unreadable(through: .max) }
    let record = segments[position].record
    if index < record.firstIndex { return .unreadable(through: record.firstIndex - 1) }
    if current == nil { current = try OpenSegment(segments[position], in: inspection) }
    guard current != nil else { return .unreadable(through: lastIndices[position]) }
    return try current!.read(index, last: lastIndices[position])
  }
}

/// The cursor's read state within one segment.
private struct OpenSegment {
  private var reader: FrameReader
  private let batches: [BatchLocation]
  private var position = 0
  /// The remaining intact entries of the batch at `position`, once loaded.
  private var entries: ArraySlice<Entry>?

  /// Returns `nil` if the file is missing, cannot be opened, or is not the expected segment.
  init?(_ segment: SegmentEvidence, in inspection: Inspection) throws {
    guard let manifest = inspection.manifest, !segment.isUnopenable,
      segment.header == .valid || segment.header == .corrupt
    else { return nil }
    let header = segment.record.header(group: manifest.group)
    do throws(StorageError) {
      let file = try inspection.directory.open(segment.record.fileName, .read)
      batches = try inspection.batches(of: segment, in: file, header: header)
      reader = try FrameReader(file, header: header)
    } catch {
      guard error.isNotFound, !error.wasDeletedByWriter else { throw error }
      return nil
    }
  }

  mutating func read(_ index: LogIndex, last: LogIndex) throws -> EntryCursor.ReadResult {
    while position < batches.count, batches[position].lastIndex < index {
      position += 1
      entries = nil
    }
    guard position < batches.count else { return .unreadable(through: last) }
    let batch = batches[position]
    if index < batch.firstIndex { return .unreadable(through: min(last, batch.firstIndex - 1)) }
    if entries == nil { entries = try intactEntries(at: batch)[...] }
    entries = entries?.drop { $0.index < index }
    guard let entry = entries?.first, entry.index == index else {
      let next = entries?.first?.index ?? batch.lastIndex + 1
      return .unreadable(through: min(last, next - 1))
    }
    return .entry(entry)
  }

  private mutating func intactEntries(at location: BatchLocation) throws -> [Entry] {
    guard let frame = try reader.frame(at: location.offset), frame.ordinal == location.ordinal
    else { return [] }
    let batch = try reader.body(of: frame, at: location.offset).batch
    return batch?.intactEntries(in: location.firstIndex...location.lastIndex) ?? []
  }
}

extension Inspection {
  /// Returns the locations of a segment's batches that are part of the log. If the directory scan
  /// did not load the locations, they are read from `file`.
  func batches(
    of segment: SegmentEvidence, in file: any StorageFile, header: SegmentHeader
  ) throws(StorageError) -> [BatchLocation] {
    var batches = segment.batchLocations(includingAfterDamage: true)
    if batches == nil {
      batches = try diagnosis.loadIndex(
        of: segment.record, header: header, from: file, in: directory
      ).batches
    }
    return try diagnosis.removingReplaced(from: batches ?? [], of: segment.record, in: directory)
  }
}

extension SegmentEvidence {
  /// Returns the first index of a damaged range in this segment whose last index is unknown, or
  /// `nil` if there is no such range. A damaged tail that recovery would discard does not count.
  fileprivate func openEndedDamageStart(_ inspection: Inspection) -> LogIndex? {
    let name = inspection.fileName(record)
    return inspection.findings
      .filter { $0.file == name && $0.verdict.preventsOpen && $0.lastIndex == nil }
      .compactMap(\.firstIndex).max()
  }
}
