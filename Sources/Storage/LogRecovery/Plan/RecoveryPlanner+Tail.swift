import LogBuffers
import LogFormat
import LogIO

// Recovery of the active segment. Frames above the durable ordinal may exist only in the page
// cache, so they are rewritten before the log depends on them.
extension RecoveryPlanner {
  /// Plans the recovery of the active segment and returns the segment that will receive appends.
  ///
  /// The existing segment is reused if it is intact, all its frames other than sync markers are
  /// known to be durable, and it does not end before the compaction point. Otherwise, `copyForward`
  /// creates a new segment.
  mutating func recoverTail(
    using generator: inout some RandomNumberGenerator
  ) throws(LogError) -> ActiveSegment {
    if let member, state.segments.last.map({ $0.end != nil }) ?? true {
      let end = state.segments.last?.end
      let previous = LogPosition(
        term: end?.term ?? state.previousTerm, index: end?.index ?? state.previousIndex)
      return try addSegment(after: previous, copying: member.copy, using: &generator)
    }
    guard let segment = evidence.segments.last, let scan = segment.scan else {
      throw LogError(.corrupt, "\(evidence.path): the manifest lists no active segment")
    }
    var record = segment.record
    let durableThrough = max(record.durableThrough, scan.durableOrdinal)
    // Store the durable ordinal in the manifest, because the watermark file may lag behind it
    // and is not updated until the next write. Trailing sync markers need no such protection.
    let lastChange = scan.frames.prefix(Int(durableThrough)).lastIndex { $0.kind != .marker }
    record.durableThrough = max(record.durableThrough, lastChange.map { UInt32($0 + 1) } ?? 0)
    // The segment cannot be reused if it ends before the compaction point. A read error also rules
    // out reuse, because the digest is unknown and the file's sectors are unreliable.
    let isReusable =
      scan.breaks.allSatisfy { $0.shape == .zeros } && scan.end.index >= state.previousIndex
      && scan.failure == nil
    if isReusable { state.segments[state.segments.count - 1] = record }
    if isReusable, durableThrough >= scan.end.ordinal, scan.fileBytes == record.capacity {
      let end = scan.end(at: scan.end.ordinal)
      return ActiveSegment(
        record: record, end: end, durableOrdinal: scan.end.ordinal, batches: scan.batches,
        digest: scan.digest)
    }
    if isReusable, scan.fileBytes == record.capacity,
      scan.containsOnlyMarkers(after: durableThrough),
      let active = try rewriteMarkers(scan, record, durableThrough: durableThrough)
    {
      return active
    }
    return try copyForward(
      scan, record, durableThrough: min(durableThrough, scan.end.ordinal), using: &generator)
  }

  /// Rewrites the sync markers above `durableThrough` in place to make them durable. Markers
  /// contain no entries, so a torn rewrite loses nothing.
  ///
  /// Returns `nil` if the markers cannot be read.
  private mutating func rewriteMarkers(
    _ scan: SegmentScan, _ record: SegmentRecord, durableThrough: UInt32
  ) throws(LogError) -> ActiveSegment? {
    let start = scan.end(at: durableThrough).offset
    let bytes: Bytes
    do {
      bytes = try directory.open(record.fileName, .read).read(scan.end.offset - start, at: start)
    } catch {
      // The scan has read the markers' headers, but their padding may be unreadable. Returning nil
      // makes the caller create a new segment instead.
      if error.isReadFailure { return nil }
      throw LogError(error)
    }
    guard bytes.count == scan.end.offset - start else { return nil }
    steps += [.write(record.fileName, bytes, at: start), .sync(record.fileName)]
    let end = scan.end(at: scan.end.ordinal)
    return ActiveSegment(
      record: record, end: end, durableOrdinal: end.ordinal, batches: scan.batches,
      digest: scan.digest)
  }

  /// Copies the valid batches above `durableThrough` to a new active segment. The earlier batches are
  /// copied too if their frames total at most `options.fullCopyBytesMax`.
  ///
  /// If the old segment ends before the compaction point, nothing is copied and all existing
  /// segments are dropped.
  private mutating func copyForward(
    _ scan: SegmentScan, _ record: SegmentRecord, durableThrough: UInt32,
    using generator: inout some RandomNumberGenerator
  ) throws(LogError) -> ActiveSegment {
    let durableBytes = scan.end(at: durableThrough).offset - Layout.segmentHeader
    let lastKeptOrdinal = durableBytes <= options.fullCopyBytesMax ? 0 : durableThrough
    let end = scan.end(at: lastKeptOrdinal)
    // If the surviving entries end before the compaction point, start an empty segment at the log's
    // first index.
    guard scan.end.index >= state.previousIndex else {
      for segment in state.segments { apply(.dropped(segment.uid)) }
      let start = LogPosition(term: state.previousTerm, index: state.previousIndex)
      return try addSegment(after: start, copying: nil, using: &generator)
    }
    apply(.ended(record.uid, end, hasDiscardedTail: true))
    let tail = TailCopy(
      source: record, batches: scan.batches.filter { $0.ordinal > lastKeptOrdinal })
    return try addSegment(
      after: LogPosition(term: end.term, index: end.index), copying: tail, using: &generator)
  }

  /// Adds an active segment that starts after `previous` and contains the batches of `tail`.
  private mutating func addSegment(
    after previous: LogPosition, copying tail: TailCopy?,
    using generator: inout some RandomNumberGenerator
  ) throws(LogError) -> ActiveSegment {
    lastSequence += 1
    let header = SegmentHeader(
      purpose: .copyForward, group: state.group, uid: state.freshUID(using: &generator),
      salt: generator.next(), sequence: lastSequence,
      firstIndex: previous.index + 1, previousTerm: previous.term)
    let copy = try copyBatches(tail, to: header)
    let roomy = max(options.segmentBytes, copy.end.offset + options.segmentBytes / 4)
    let capacity = Layout.roundUpToPage(isSpaceScarce ? copy.end.offset + 3 * Layout.page : roomy)
    let next = SegmentRecord(header: header, capacity: capacity, durableThrough: copy.end.ordinal)
    // Under its final name, a torn copy would be kept as an orphan, in the way of the next copy.
    let file = DirectoryEvidence.FileNames.temporary(next.fileName)
    steps += [.create(file, zeros: capacity), .write(file, header.encoded(), at: 0)]
    for chunk in copy.chunks { steps.append(.write(file, chunk.bytes, at: chunk.offset)) }
    steps += [.sync(file), .rename(file, to: next.fileName), .syncDirectory(nil)]

    apply(.added(next))
    return ActiveSegment(
      record: next, end: copy.end, durableOrdinal: copy.end.ordinal, batches: copy.batches,
      digest: copy.digest)
  }

  /// Copies the batches of `tail` into new frames for the segment with `header`.
  private func copyBatches(_ tail: TailCopy?, to header: SegmentHeader) throws(LogError)
    -> SegmentCopy
  {
    var copy = SegmentCopy(header: header)
    guard let tail else { return copy }
    let record = tail.source
    let source = record.header(group: state.group)
    let file = try LogError.wrapping { try directory.open(record.fileName, .read) }
    for var location in tail.batches where location.lastIndex >= header.firstIndex {
      location.firstIndex = max(location.firstIndex, header.firstIndex)
      do throws(FormatError) {
        try copy.append(location, from: file, header: source)
      } catch {
        // The batch was valid during the scan, so the device returned inconsistent data.
        throw LogError(
          .storage,
          "\(evidence.path)/\(record.fileName) at byte \(location.offset): \(error.message); the "
            + "same bytes were valid when first read, so the device may be failing")
      }
    }
    copy.finish()
    return copy
  }
}

/// The batches of the old active segment that recovery copies to the new one.
struct TailCopy {
  let source: SegmentRecord
  let batches: [BatchLocation]
}
