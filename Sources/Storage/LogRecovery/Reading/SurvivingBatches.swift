import LogBuffers
package import LogFormat
import LogIO

/// Determines which of the entries in a damaged segment have been replaced.
///
/// The frame that replaced them may be lost, so every source that shows where the log ended at some
/// frame counts as a truncation: the other frames, the batch index, the recorded terms, the
/// watermark and the next segment. As in recovery, a truncation in a discarded tail is ignored.
package struct SurvivingBatches {
  /// The batches that still have entries in the log, followed by those in an ambiguous tail. Their
  /// payloads may be corrupt.
  private(set) var locations: [BatchLocation] = []
  /// The entries in `locations` that no checksum proves current (see `CurrentBatches`). A range
  /// ends at each lost frame.
  private(set) var possiblyReplaced: [ClosedRange<LogIndex>] = []
  /// The first index after the entries that recovery would keep, if this is the active segment and
  /// the log may have continued there.
  private(set) var openEnd: LogIndex?
  /// Each element states that the frames through `ordinal` have no current entries after `index`.
  /// Both values are in ascending order once the initializer has returned.
  private var truncations: [(ordinal: UInt32, index: LogIndex)] = []

  init(_ segment: SurvivingLog.Segment, _ file: any StorageFile, _ diagnosis: Diagnosis)
    throws(StorageError)
  {
    let (record, header) = (segment.evidence.record, segment.header)
    var (index, footer) = ([BatchLocation](), segment.evidence.footer)
    if record.end != nil {
      index = try SegmentIndex.load(record, header: header, from: file).batches
    } else if !diagnosis.isManifestCurrent {
      let size = try file.size()
      footer =
        (try? SegmentFooter.read(file, size: size, header: header))
        ?? (try? SegmentFooter.read(file, size: size, header: header, batchIndex: false))
      index = footer?.batches ?? []
    }
    for batch in index { truncate(before: batch.ordinal, after: batch.firstIndex - 1) }
    let lastIndex = min(segment.lastIndex, record.end?.index ?? footer?.lastIndex ?? .max)
    truncations.append((.max, lastIndex))
    if record.end == nil, let synced = diagnosis.evidence.watermark.record,
      synced.segment == header.uid
    {
      truncations.append((synced.ordinal, synced.last.index))
    }

    let shutdown = diagnosis.isManifestCurrent ? diagnosis.evidence.shutdown : .unclean
    let discardPoint = footer == nil ? segment.evidence.discardPoint(shutdown) : nil
    let isTailAmbiguous = discardPoint.map {
      Verdict.decide(.segmentBreak(segment.evidence.facts(of: $0, shutdown))) == .ambiguousTail
    }
    let tailOffset = discardPoint?.offset ?? .max
    let scan = segment.evidence.scan
    // A frame that does not follow from the valid prefix says nothing about the log.
    let misplaced = scan?.breaks.first.flatMap { $0.shape == .outOfOrder ? $0.offset : nil }
    var lost = scan?.breaks.filter { $0.truncatedThrough != nil && $0.offset < tailOffset } ?? []
    var (tail, storedTerms, chainStarts) = ([BatchLocation](), [TermRun](), [Int]())
    var precedingHeaders: [Int: BatchHeader] = [:]
    // A frame in a newer format may change the meaning of all later frames.
    let limit = isTailAmbiguous == false ? tailOffset : scan?.unsupported?.offset
    var frames = try SurvivingFrames(file, header: header, limit: limit ?? record.end?.offset)
    var (lastOrdinal, lastEnd, isTailHarmless) = (UInt32(0), Layout.segmentHeader, true)
    while let item = try frames.next() {
      (lastOrdinal, lastEnd) = (item.frame.ordinal, item.offset + item.frame.extent)
      if item.followsUnknownFrame, item.offset < tailOffset { chainStarts.append(item.offset) }
      guard item.offset != misplaced else { continue }
      guard item.offset < tailOffset else {
        if item.followsUnknownFrame || item.frame.truncateAfter != nil { isTailHarmless = false }
        if let index = item.frame.truncateAfter { tail.clamp(to: index) }
        guard let location = item.location else { continue }
        tail.clamp(to: location.firstIndex - 1)
        if location.firstIndex <= lastIndex { tail.append(location) }
        continue
      }
      lost.removeAll { $0.offset == item.offset }
      if lost.contains(where: { $0.offset == lastEnd }) { precedingHeaders[lastEnd] = item.header }
      storedTerms += add(
        item, recordedTerms: record.end?.termRuns ?? footer?.termRuns ?? [],
        manifest: diagnosis.evidence.manifest?.state)
    }
    for segmentBreak in lost {
      // Only the batch header of this frame survives, which does not show how many entries the frame
      // skipped. A copy of the preceding batch is not a replacement. In a cluster, neither is an
      // entry with the same index and term.
      let start = segmentBreak.offset + Layout.frameHeader
      let bytes = try file.readTolerantly(Layout.bodyHeader, at: start).bytes
      let batch = try? BatchHeader(decoding: bytes.span)
      if batch != nil, batch == precedingHeaders[segmentBreak.offset] { continue }
      let stored = storedTerms.last { $0.firstIndex <= segmentBreak.firstIndex }
      if stored?.term == batch?.firstTerm, diagnosis.evidence.isClusterMember { continue }
      truncate(before: segmentBreak.ordinal, after: segmentBreak.firstIndex - 1)
    }

    truncations.sort { $0.ordinal < $1.ordinal }
    for i in truncations.indices.dropLast().reversed() {
      truncations[i].index = min(truncations[i].index, truncations[i + 1].index)
    }
    locations = locations.compactMap(current)
    // Without an index, only an unbroken chain of frames that reaches the last write is proof.
    var chainStart = segment.isLast ? chainStarts.last ?? 0 : .max
    if record.end == nil, diagnosis.isManifestCurrent {
      var reachesLastWrite =
        lastOrdinal >= max(record.durableThrough, scan?.highestDurableOrdinal ?? .max)
        && isTailHarmless && misplaced == nil
      // After a crash, the last writes may be recorded nowhere else.
      if reachesLastWrite, shutdown == .unclean {
        let isFollowedByZeros = try frames.isFollowedByZeros()
        // A torn write is harmless, but a lost frame before it is not.
        let isFollowedByTornWrite = isTailAmbiguous == false && lastEnd == tailOffset
        reachesLastWrite =
          segment.evidence.fileBytes ?? 0 >= record.capacity
          && (isFollowedByTornWrite || isFollowedByZeros)
      }
      if !reachesLastWrite { chainStart = .max }
      if !reachesLastWrite || isTailAmbiguous == true {
        openEnd = (locations.last?.lastIndex ?? header.previousIndex) + 1
      }
    }
    let indexed = record.end == nil && index.isEmpty ? nil : Set(index.map(\.offset))
    let unproven = locations.filter { !(indexed?.contains($0.offset) ?? ($0.offset >= chainStart)) }
    possiblyReplaced = Self.ranges(of: unproven, splitAt: chainStarts)
    locations += tail
  }

  /// Returns the indexes of `batches`, with one range for those between two of the byte `offsets`.
  private static func ranges(of batches: [BatchLocation], splitAt offsets: [Int])
    -> [ClosedRange<LogIndex>]
  {
    Dictionary(grouping: batches) { batch in offsets.partitioningIndex { $0 > batch.offset } }
      .values.map { $0[0].firstIndex...max($0[0].firstIndex, $0[$0.count - 1].lastIndex) }
  }

  /// Records a frame's entries and the truncations that it shows. Returns the terms of the entries.
  private mutating func add(
    _ item: SurvivingFrames.Item, recordedTerms: [TermRun], manifest: ManifestState?
  ) -> TermRuns {
    let ordinal = item.frame.ordinal
    if let index = item.frame.truncateAfter { truncate(before: ordinal, after: index) }
    guard let location = item.location else { return [] }
    truncate(before: ordinal, after: location.firstIndex - 1)
    locations.append(location)
    guard let runs = try? item.batch?.termRuns(from: location.firstIndex) else { return [] }
    // The terms can start to differ only where one of the two has a new run.
    let starts = (runs + recordedTerms).map(\.firstIndex)
      .filter((location.firstIndex...location.lastIndex).contains)
    let replaced = starts.filter { index in
      guard let recorded = recordedTerms.last(where: { $0.firstIndex <= index }) else {
        return false
      }
      return recorded.term != runs.last { $0.firstIndex <= index }?.term
    }
    if let index = replaced.min() { truncations.append((ordinal, index - 1)) }
    // No entry of the log has a lower term than the last trimmed one.
    let first = max(location.firstIndex, manifest?.firstIndex ?? .max)
    if first <= location.lastIndex, let run = runs.last(where: { $0.firstIndex <= first }),
      run.term < manifest?.previousTerm ?? 0
    {
      truncations.append((ordinal, first - 1))
    }
    return runs
  }

  private mutating func truncate(before ordinal: UInt32, after index: LogIndex) {
    if ordinal > 0 { truncations.append((ordinal - 1, index)) }
  }

  /// Returns the index after which the entries of a frame have been replaced or truncated.
  package func lastIndex(inFrame ordinal: UInt32) -> LogIndex {
    truncations[truncations.partitioningIndex { $0.ordinal >= ordinal }].index
  }

  /// Returns `location` without its replaced entries, or `nil` if none remain.
  func current(_ location: BatchLocation) -> BatchLocation? {
    [location].clamped(to: lastIndex(inFrame: location.ordinal)).first
  }
}
