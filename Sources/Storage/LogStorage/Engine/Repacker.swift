import LogFormat
import LogRecovery

/// Decides when to repack which segments, and runs one `SegmentRepack` at a time.
///
/// Repacking starts when the sparse segments together have more than `paddingBytesMax` of padding.
/// A busy log leaves alone the segments that compaction has reached. An idle log repacks them too,
/// and ends its active segment if that alone has too much padding.
///
/// It also copies the segments that hold other dead bytes; see `segmentsToShrink`.
struct Repacker: ~Copyable {
  /// The limits that a cluster node sets.
  struct Limits {
    /// The last entry that will not be truncated.
    var committed = LogIndex.max
    /// The entries through this index are expected to be compacted soon.
    var released: LogIndex = 0
    /// The disk space for the new segment, in bytes.
    var freeBytes = Int.max
    /// Whether to remove the compacted entries from an oversized segment.
    var shrinksStart = true
    /// Whether to remove truncated entries and discarded tails.
    var shrinksEnds = true
  }

  /// The size up to which segments are merged.
  private static let mergedBytesMax = 16 << 20
  /// The header, the footer and the padding of one frame.
  private static let overheadBytes = 3 * Layout.page

  var paddingBytesMax: Int
  private let idleDelay: Duration
  private var endedPaddingBytes = 0
  private var activePaddingBytes = 0
  /// The total `SegmentDensity.entryBytes` of the ended segments.
  private(set) var entryBytes = 0
  private var lastEndedIndex: LogIndex = 0
  /// The first index of the log, if that is inside an ended segment.
  private var innerStart: LogIndex?
  /// The total `SegmentRecord.deadBytesMax`.
  private var deadBytesMax = 0
  private var lastWriteTime: Duration?
  private var isIdle = false
  /// Whether anything has changed since the last search for segments to repack.
  private var needsPlan = true
  private(set) var repack: SegmentRepack?
  private var finished: SegmentReplacement?
  /// The segments whose repack has failed. They are left alone until `retryTime`.
  private var excluded: Set<UID> = []
  private var retryTime: Duration?
  private var retryDelay = Duration.seconds(30)
  /// The total space that repacking has freed, in bytes.
  var freedBytes = 0
  /// A damaged segment that has not been reported yet.
  var damaged: SegmentRecord?

  var limits = Limits() {
    didSet {
      if oldValue.committed < min(limits.committed, lastEndedIndex)
        || limits.released < oldValue.released || limits.freeBytes > oldValue.freeBytes
        || limits.shrinksStart && !oldValue.shrinksStart
        || limits.shrinksEnds && !oldValue.shrinksEnds
      {
        needsPlan = true
      }
    }
  }

  init(_ opened: OpenedLog, options: EngineOptions) {
    (paddingBytesMax, idleDelay) = (options.paddingBytesMax, options.repackIdleDelay)
    let active = opened.active
    activePaddingBytes = SegmentDensity(from: active.record.firstIndex, to: active.end).paddingBytes
    if opened.isClusterMember {
      limits = Limits(committed: 0, shrinksStart: false, shrinksEnds: false)
    }
    didCommit(opened.manifest)
  }

  /// The space that repacking could free, in bytes.
  var paddingBytes: Int { endedPaddingBytes + activePaddingBytes }
  var hasExcess: Bool { paddingBytes > paddingBytesMax }
  var isBusy: Bool { repack != nil || finished != nil }
  var hasWork: Bool { repack != nil || wantsPlan }
  var wantsPlan: Bool { needsPlan && mayGain && !isBusy }
  private var mayGain: Bool {
    hasExcess || limits.shrinksStart && innerStart != nil
      || limits.shrinksEnds && deadBytesMax > paddingBytesMax
  }
  /// Whether a verified segment is waiting for its manifest edit.
  var hasReplacement: Bool { finished != nil }

  // MARK: Events

  mutating func didWrite(_ active: SegmentDensity, at now: Duration) {
    (activePaddingBytes, lastWriteTime, isIdle) = (active.paddingBytes, now, false)
  }

  mutating func didActivateSegment() { activePaddingBytes = 0 }

  mutating func didCommit(_ manifest: ManifestState) {
    (endedPaddingBytes, entryBytes, deadBytesMax, needsPlan) = (0, 0, 0, true)
    for segment in manifest.segments where manifest.needs(segment) {
      guard let density = segment.density else { continue }
      endedPaddingBytes += density.paddingBytes
      entryBytes += density.entryBytes
      deadBytesMax += segment.deadBytesMax
    }
    let previous = exchange(&lastEndedIndex, with: manifest.active?.previousIndex ?? 0)
    // After a truncation of a standalone log, a copy that has failed may fit.
    if lastEndedIndex < previous, limits.committed == .max { excluded = [] }
    let first = manifest.segments.dropLast().first
    let start = first?.firstIndex ?? .max < manifest.firstIndex ? manifest.firstIndex : nil
    if exchange(&innerStart, with: start) != start, let first { excluded.remove(first.uid) }
  }

  /// The time at which the log becomes idle or failed repacks are retried, if that matters.
  var deadline: Duration? {
    guard hasExcess else { return mayGain ? retryTime : nil }
    return .earlier(retryTime, isIdle ? nil : lastWriteTime.map { $0 + idleDelay })
  }

  /// Handles the deadline, and returns whether the log must now end its active segment.
  mutating func advance(to now: Duration) -> Bool {
    guard let lastWriteTime else {
      lastWriteTime = now
      return false
    }
    guard let deadline, now >= deadline else { return false }
    needsPlan = true
    if let time = retryTime, now >= time { (excluded, retryTime) = ([], nil) }
    guard !isIdle, now >= lastWriteTime + idleDelay else { return false }
    isIdle = true
    return activePaddingBytes > paddingBytesMax
  }

  // MARK: Planning

  /// Returns the ended segments whose dead bytes may be worth a copy. Only that shows their amount.
  ///
  /// They are an oversized segment in which the log starts, and the segments that a truncation or a
  /// crash has cut, once those may waste more than two regular segments. A standalone log adds its
  /// oversized sparse segments, so that appends wait for them instead of failing.
  func segmentsToShrink(_ manifest: ManifestState, segmentBytes: Int) -> [SegmentRecord] {
    let shrinksEnds = limits.shrinksEnds && deadBytesMax > max(2 * segmentBytes, paddingBytesMax)
    let shrinksStart = limits.shrinksStart && innerStart != nil && paddingBytesMax < .max
    let shrinksPadding = limits.committed == .max && hasExcess
    return manifest.segments.prefix(shrinksEnds || shrinksPadding ? .max : 1).filter {
      guard let end = $0.end, end.index <= limits.committed, manifest.needs($0),
        !excluded.contains($0.uid)
      else { return false }
      if shrinksEnds, $0.deadBytesMax > 0 { return true }
      guard end.offset / 2 > segmentBytes else { return false }
      return shrinksStart && $0.uid == manifest.segments[0].uid
        || shrinksPadding && $0.density?.isSparse == true
    }
  }

  /// Returns the adjacent segments to repack next, or `nil` if there are none.
  ///
  /// - Parameters:
  ///   - manifest: The durable manifest.
  ///   - compacted: The last index that has been or is being compacted.
  ///   - segmentBytes: The current size limit of a segment.
  mutating func plan(_ manifest: ManifestState, compacted: LogIndex, segmentBytes: Int)
    -> [SegmentRecord]?
  {
    needsPlan = false
    let segments = manifest.segments
    if let segment = segmentsToShrink(manifest, segmentBytes: segmentBytes).first(where: \.isFinal),
      limits.freeBytes > 2 * segmentBytes
    {
      return [segment]
    }
    guard hasExcess else { return nil }
    // `nil` stands for a segment that must be left alone.
    var densities: [SegmentDensity?] = []
    for segment in segments {
      let isReady =
        segment.isFinal && manifest.needs(segment)
        && segment.end?.index ?? .max <= limits.committed && !excluded.contains(segment.uid)
      let isStaying = isIdle || segment.firstIndex > max(compacted, limits.released)
      densities.append(isReady && isStaying ? segment.density : nil)
    }
    let bytesMax = min(segmentBytes, Self.mergedBytesMax)
    for i in segments.indices where densities[i]?.isSparse == true {
      var (run, oldBytes, newBytes) = (
        i..<i + 1, densities[i]!.fileBytes, densities[i]!.packedBytes
      )
      // Bound the work of one repack, for which `close` waits. The last segment is active.
      while let next = densities[run.upperBound], next.isSparse,
        newBytes + next.packedBytes <= bytesMax,
        oldBytes + next.fileBytes <= 4 * Self.mergedBytesMax
      {
        run = i..<run.upperBound + 1
        (oldBytes, newBytes) = (oldBytes + next.fileBytes, newBytes + next.packedBytes)
      }
      // Merge only with results of similar size, so that an entry is rewritten only a few times.
      while run.lowerBound > 0, segments[run.lowerBound - 1].purpose == .repacked,
        let bytes = densities[run.lowerBound - 1]?.fileBytes,
        bytes <= min(2 * (newBytes + Self.overheadBytes), bytesMax - newBytes)
      {
        run = run.lowerBound - 1..<run.upperBound
        (oldBytes, newBytes) = (oldBytes + bytes, newBytes + bytes)
      }
      if newBytes + Self.overheadBytes < min(oldBytes, limits.freeBytes) {
        return Array(segments[run])
      }
    }
    return nil
  }

  // MARK: Running

  mutating func begin(_ repack: SegmentRepack) { self.repack = repack }

  func nextTask() -> BackgroundTask? {
    repack.map { BackgroundTask(work: .repack($0), steps: $0.nextSteps()) }
  }

  /// Handles the end of a job of the current repack, and returns whether its file must be deleted.
  mutating func didRun(succeeded: Bool, at now: Duration) -> Bool {
    let job = repack!
    switch job.outcome {
    case nil
    where succeeded && (job.bytes <= limits.freeBytes || job.sources.last!.density!.isSparse):
      return false
    case .verified(let segment):
      repack = nil
      finished = SegmentReplacement(
        replaced: job.sources.map(\.uid), segment: segment, stage: .approved)
      return false
    case .damaged(let source):
      damaged = source
      postpone([source.uid], at: now)
    case nil, .noGain: postpone(job.sources.map(\.uid), at: now)
    }
    return cancel() != nil
  }

  /// Leaves the segments alone for a time that doubles with each round of failures.
  mutating func postpone(_ segments: [UID], at now: Duration) {
    excluded.formUnion(segments)
    guard retryTime == nil else { return }
    retryTime = now + retryDelay
    retryDelay = min(retryDelay * 2, .seconds(3600))
  }

  /// Stops the current repack, and returns the name of its file.
  mutating func cancel() -> String? {
    needsPlan = true
    return repack.take()?.temporaryName
  }

  mutating func takeReplacement() -> SegmentReplacement? { finished.take() }
}

extension SegmentRecord {
  /// Whether the file no longer changes.
  var isFinal: Bool { seal != nil || hasDiscardedTail }

  /// An upper bound on the space that truncated entries and a discarded tail take.
  var deadBytesMax: Int {
    guard let end else { return 0 }
    let tail = hasDiscardedTail && seal == nil ? max(capacity - end.offset, 0) : 0
    // Only a forged manifest reaches the limit, which keeps sums from overflowing.
    return min(tail + (end.isTruncated(from: firstIndex) ? end.offset : 0), 1 << 40)
  }
}
