package import LogFormat
import LogIO
import LogRecovery

// Connects the `Repacker` to the other components.
extension LogEngine {
  /// The space that repacking could free, in bytes.
  package var paddingBytes: Int { repacker.paddingBytes }
  /// The space that repacking has freed since the log was opened, in bytes.
  package var repackedBytes: Int { repacker.freedBytes }

  /// Returns the `SegmentDensity.entryBytes` of a segment, which may be the active one. If that is
  /// an estimate, the result leaves out the payloads, so that retention never trims too much.
  package func entryBytes(of segment: SegmentRecord) -> Int {
    let end = segment.end ?? appender.end
    let count = end.index + 1 - segment.firstIndex
    guard !end.isTruncated(from: segment.firstIndex) else { return 24 * Int(min(count, 1 << 32)) }
    return SegmentDensity(from: segment.firstIndex, to: end).entryBytes
  }

  /// Lets a cluster member repack the entries through `committed`. Those through `released` are
  /// expected to be compacted soon, and are repacked only if the log becomes idle first.
  package mutating func limitRepacking(through committed: LogIndex, released: LogIndex) {
    var limits = repacker.limits
    (limits.committed, limits.released) = (committed, released)
    repacker.limits = limits
  }

  /// Limits the disk space that a repack may use before it frees any, and the padding that the log
  /// keeps, unless repacking is disabled.
  package mutating func limitRepacking(toBytes bytes: Int, padding: Int) {
    repacker.limits.freeBytes = bytes
    if options.paddingBytesMax < .max {
      repacker.paddingBytesMax = min(options.paddingBytesMax, padding)
    }
  }

  /// Whether the log is repacking a segment, or is about to look for a sparse one.
  package var isRepacking: Bool { repacker.isBusy || repacker.wantsPlan && repacker.hasExcess }

  /// Returns the segment that has entries before and from `first`, if it is oversized.
  package func oversizedSegment(startingAt first: LogIndex) -> SegmentRecord? {
    guard let segment = manifest.segments.first(where: { ($0.end ?? appender.end).index >= first }),
      segment.firstIndex < first, (segment.end ?? appender.end).offset / 2 > allocator.bytesMax
    else { return nil }
    return segment
  }

  /// Lets a cluster member repack `Repacker.segmentsToShrink`, as a standalone log always does.
  package mutating func allowShrinking(start: Bool, ends: Bool) {
    var limits = repacker.limits
    (limits.shrinksStart, limits.shrinksEnds) = (start, ends)
    repacker.limits = limits
  }

  package var shrinksStart: Bool { repacker.limits.shrinksStart }

  /// Whether the background lane of a standalone log is about to free such space for a queued write.
  var isShrinking: Bool {
    // The writes that precede a close wait for it too.
    if case .close? = queue.first { return false }
    guard !isClusterMember, queue.first != nil else { return false }
    let segments = repacker.segmentsToShrink(manifest, segmentBytes: allocator.bytesMax)
    let hasLargeTail = manifest.segments.contains {
      !$0.isFinal && $0.capacity - ($0.end?.offset ?? $0.capacity) > 2 * allocator.bytesMax
    }
    return segments.contains(where: \.isFinal)
      || (hasLargeTail || !segments.isEmpty) && sealer.hasWork
  }

  /// Returns the segment that a repack has found to be damaged since the last call, if any.
  package mutating func takeDamagedSegment() -> SegmentRecord? { repacker.damaged.take() }

  mutating func nextRepackTask() -> BackgroundTask? {
    if let repack = repacker.repack, !isCurrent(repack), let file = repacker.cancel() {
      cleaner.delete(temporaryFile: file)
      return cleaner.nextTask()
    }
    guard repacker.wantsPlan else { return repacker.nextTask() }
    let state = manifestWriter.state
    let sources = repacker.plan(
      state, compacted: max(compactingThrough, state.previousIndex),
      segmentBytes: allocator.bytesMax)
    guard let sources, !isClosing || isShrinking else { return nil }
    // Leave out the compacted entries, unless that would leave a gap after an earlier segment.
    let first = sources[0]
    let isAtStart = first.uid == state.segments[0].uid
    let header = allocator.makeHeader(
      purpose: .repacked, firstIndex: isAtStart ? state.firstIndex : first.firstIndex,
      previousTerm: isAtStart ? state.previousTerm : first.previousTerm, in: state)
    let repack = SegmentRepack(sources, to: header, compression: options.compression)
    if sources.count == 1, first.deadBytesMax == 0, first.density?.isSparse == false {
      repack.compactedBytesMin = allocator.bytesMax
    }
    repacker.begin(repack)
    return repacker.nextTask()
  }

  /// Handles the result of a job. Only the new file is at stake, so the log survives any failure
  /// but that of a sync.
  mutating func didRun(_ repack: SegmentRepack, _ error: StorageError?, now: Duration) {
    if let error, error.isSyncFailure { return poison(LogError(poisoning: error)) }
    guard repacker.repack === repack, isCurrent(repack) else { return }
    if let error { warnings.append(error) }
    if repacker.didRun(succeeded: error == nil, at: now) {
      cleaner.delete(temporaryFile: repack.temporaryName)
    }
  }

  /// Returns `false` if the sources have been compacted, truncated or replaced since it began.
  private func isCurrent(_ repack: SegmentRepack) -> Bool {
    containsSegments(repack.sources.map(\.uid), endingAt: repack.sources.last?.end?.index)
  }
}
