import LogFormat
import LogStorage
import Raft

/// Schedules the scrubbing and repair of a node's segments.
///
/// A segment is queued after a failed read, on request, and once per scrub cycle. The periodic
/// scrub finds corruption in data that is otherwise never read.
///
/// Invariant: only one segment is scrubbed or repaired at a time. Fetched entries therefore occupy
/// at most three segments' worth of memory, or one and `fetchedBytesMax`.
struct SegmentScrubber: ~Copyable {
  /// The limit for the fetched entries of the segments that cannot be rebuilt yet.
  private static let fetchedBytesMax = 64 << 20

  /// The queued segments. If a segment is being processed, it is the first element.
  private(set) var suspects: [SuspectSegment] = []
  /// The period in which every segment is scrubbed once, or `nil` to disable periodic scrubs.
  private let cycle: Duration?
  private var nextScrubTime: Duration?
  /// The manifest edit with which all queued segments were last compared, or `nil` if a segment has
  /// been queued since.
  var checkedManifestEdit: UInt64?
  /// The segment that the periodic scrub queued most recently.
  private var lastScheduled: (firstIndex: LogIndex, sequence: UInt64)?
  /// A random value that selects the segment at which periodic scrubbing starts. If scrubbing
  /// always started at the first segment, a node that restarts often might never reach the later
  /// ones.
  private let seed: UInt64

  init(cycle: Duration?, seed: UInt64) {
    self.cycle = cycle
    self.seed = seed
  }

  /// The segment that is being scrubbed or repaired, if any.
  var current: SuspectSegment? { suspects.first.flatMap { $0.isIdle ? nil : $0 } }

  func contains(_ segment: UID) -> Bool { suspects.contains { $0.segment == segment } }

  /// Moves the current segment, if there is one, to another stage of its repair.
  mutating func advance(to stage: SuspectSegment.Stage) {
    if current != nil { suspects[0].stage = stage }
  }

  /// Records which entries of the current segment are unreadable.
  ///
  /// - Returns: The segment, or `nil` if there is no current segment or its corruption has already
  ///   been reported.
  mutating func recordCorruption(missing: [ClosedRange<LogIndex>]) -> SuspectSegment? {
    guard let previous = current else { return nil }
    suspects[0].missing = missing
    return previous.missing == nil ? suspects[0] : nil
  }

  /// Keeps the entries that peers have supplied for the current segment. Beyond the limit, the other
  /// segments lose theirs until their next attempt, except for the one that is `needed`.
  mutating func keep(_ fetched: [StoredBatch], needed: UID?) {
    suspects[0].fetched = fetched
    let bytes = suspects.lazy.flatMap(\.fetched).reduce(0) { $0 + $1.batch.bytes.count }
    guard bytes > Self.fetchedBytesMax else { return }
    for i in suspects.indices.dropFirst() where suspects[i].segment != needed {
      suspects[i].fetched = []
    }
  }

  /// Queues a segment for a scrub, unless it is already queued.
  ///
  /// `requiredIndex` identifies an entry that the state machine cannot continue without.
  mutating func enqueue(_ segment: SegmentRecord, requiredIndex: LogIndex? = nil) {
    if let i = suspects.firstIndex(where: { $0.segment == segment.uid }) {
      suspects[i].requiredIndex = requiredIndex ?? suspects[i].requiredIndex
    } else {
      checkedManifestEdit = nil
      suspects.append(
        SuspectSegment(segment: segment.uid, file: segment.fileName, requiredIndex: requiredIndex))
    }
  }

  /// Makes each queued segment be read again as soon as its turn comes, without any backoff.
  mutating func restartAll() {
    if current != nil { suspects[0].isReadOutdated = true }
    for i in suspects.indices where suspects[i].isIdle {
      suspects[i].stage = .waiting(until: nil)
      suspects[i].timeout = SuspectSegment.timeoutMin
      suspects[i].wasAttempted = false
    }
  }

  /// Ends the delay of the segments that are backing off, because a peer has become available.
  mutating func retryNow() {
    for i in suspects.indices {
      guard case .backingOff = suspects[i].stage else { continue }
      suspects[i].stage = .waiting(until: nil)
    }
  }

  /// Makes the idle segment at position `i` the current segment.
  mutating func beginScrub(at i: Int) {
    suspects.insert(suspects.remove(at: i), at: 0)
    (suspects[0].stage, suspects[0].isReadOutdated) = (.scrubbing, false)
  }

  /// Records that the segment at position `i` is not ready to be read.
  ///
  /// The first call starts a timeout. If the segment is still not ready when the timeout expires,
  /// this method sets `wasAttempted`, so that a scrub requested by a client does not wait for the
  /// segment indefinitely.
  mutating func markNotReady(_ i: Int, at now: Duration) {
    // Giving up without a verdict fails the request, so allow for a slow sync.
    let patience = suspects[i].missing == nil ? .seconds(10) : suspects[i].timeout
    switch suspects[i].stage {
    case .waiting(let time?) where time <= now:
      suspects[i].wasAttempted = true
      suspects[i].stage = .waiting(until: nil)
    case .backingOff: suspects[i].stage = .waiting(until: now + patience)
    case .waiting(nil) where !suspects[i].wasAttempted:
      suspects[i].stage = .waiting(until: now + patience)
    default: break
    }
  }

  mutating func remove(_ i: Int) -> SuspectSegment { suspects.remove(at: i) }

  /// Moves the current segment to the end of the queue.
  mutating func requeueCurrent() {
    suspects[0].stage = .waiting(until: nil)
    suspects.append(suspects.removeFirst())
  }

  /// Moves the current segment to the end of the queue, to be retried with exponential backoff.
  mutating func postponeCurrent(at now: Duration) {
    var suspect = suspects.removeFirst()
    // A node that cannot apply its log must soon notice that a peer can help.
    let isRequired = suspect.requiredIndex.map(suspect.isMissing) ?? false
    suspect.stage = .backingOff(until: now + min(suspect.timeout, .seconds(isRequired ? 4 : 64)))
    suspect.wasAttempted = true
    suspect.timeout = min(suspect.timeout * 2, SuspectSegment.timeoutMax)
    suspects.append(suspect)
  }

  /// The time of the next periodic scrub, retry or timeout, if any.
  var deadline: Duration? {
    // Ignore the other segments, which cannot start before the current one has finished.
    if let current { return .earlier(nextScrubTime, current.deadline) }
    return suspects.reduce(nextScrubTime) { Duration.earlier($0, $1.deadline) }
  }

  /// Queues the next segment in round-robin order if its periodic scrub is due, or skips that turn.
  mutating func enqueueNextIfDue(from engine: borrowing LogEngine, at now: Duration, skips: Bool) {
    guard let cycle, nextScrubTime.map({ $0 <= now }) ?? true else { return }
    let segments = engine.manifest.segments
    defer { nextScrubTime = now + cycle / segments.count }
    guard nextScrubTime != nil, !skips else { return }
    let next =
      if let lastScheduled {
        segments.first { ($0.firstIndex, $0.sequence) > lastScheduled } ?? segments[0]
      } else {
        segments[Int(seed % UInt64(segments.count))]
      }
    lastScheduled = (next.firstIndex, next.sequence)
    enqueue(next)
  }
}

/// A segment that may be corrupt, and the progress of its scrub or repair.
struct SuspectSegment {
  enum Stage {
    /// An attempt failed. The next attempt starts no earlier than the given time.
    case backingOff(until: Duration)
    /// The segment is waiting for its turn, or waiting to be synced or sealed. `until` is the
    /// deadline after which a client's scrub request may complete without this segment.
    case waiting(until: Duration?)
    /// The entire segment is being read and verified.
    case scrubbing
    /// The unreadable entries are being fetched from peers.
    case fetching(RepairFetch)
    /// A replacement segment is being built.
    case rebuilding
    /// The replacement is being written to disk or recorded in the manifest.
    case replacing
    /// The replacement is being read back from disk and verified.
    case verifyingReplacement
  }

  static let timeoutMin = Duration.seconds(1)
  static let timeoutMax = Duration.seconds(64)

  let segment: UID
  /// The file name, for diagnostics.
  let file: String
  /// The index of an entry that the state machine cannot continue without.
  var requiredIndex: LogIndex?
  var stage = Stage.waiting(until: nil)
  /// The unreadable entries, or `nil` if the segment has not been reported as corrupt.
  var missing: [ClosedRange<LogIndex>]?
  /// The available entries of the unreadable batches, in index order. Those that are also `missing`
  /// are the committed part of an incomplete batch.
  var fetched: [StoredBatch] = []
  /// Whether an attempt to scrub or repair the segment has failed or timed out.
  var wasAttempted = false
  /// Whether a scrub has been requested since this one began, which may have missed newer damage.
  var isReadOutdated = false
  /// The timeout for a peer's reply, which is also the delay before a retry.
  var timeout = Self.timeoutMin

  /// Whether no operation on the segment is in flight.
  var isIdle: Bool {
    switch stage {
    case .backingOff, .waiting: true
    default: false
    }
  }

  func isMissing(_ index: LogIndex) -> Bool { missing?.contains { $0.contains(index) } ?? false }

  /// Returns the last of the consecutive entries from `index` that cannot be served, if it is one.
  func endOfGap(at index: LogIndex) -> LogIndex? {
    guard let last = missing?.first(where: { $0.contains(index) })?.upperBound else { return nil }
    let i = fetched.partitioningIndex { $0.indices.upperBound >= index }
    let end = i < fetched.count ? min(last, fetched[i].indices.lowerBound - 1) : last
    return end >= index ? end : nil
  }

  var deadline: Duration? {
    switch stage {
    case .backingOff(let time): time
    case .waiting(let time): time
    case .fetching(let fetch): fetch.deadline
    case .scrubbing, .rebuilding, .replacing, .verifyingReplacement: nil
    }
  }
}

/// The progress of fetching a corrupt segment's unreadable entries from peers.
struct RepairFetch {
  /// The ranges that have not been fetched yet.
  private(set) var missing: [ClosedRange<LogIndex>]
  private(set) var batches: [StoredBatch] = []
  /// Whether the fetch has passed over entries that no peer supplied.
  private(set) var hasSkipped = false
  /// The earliest end of a peer's corrupt entries that include the first missing one.
  private var corruptThrough: LogIndex?
  /// The peers that did not answer for skipped entries. Each would cost another timeout.
  private var silentPeers: Set<NodeID> = []
  /// The peers that were sent a request for the first missing range, in order.
  private(set) var queriedPeers: [NodeID] = []
  /// The term in which each peer replied that it lacks the first missing entry, keyed by
  /// incarnation. Peers that may have lost entries are excluded.
  private(set) var absenceTerms: [UID: Term] = [:]
  /// The queried peers that have replied without the first missing entry, for any reason, with their
  /// last applied index.
  private(set) var failedPeers: [NodeID: LogIndex] = [:]
  /// The corrupt batches whose intact entries are taken from the local file.
  private let partial: [ClosedRange<LogIndex>]
  /// The queried peers that have compacted the entries, with their last compacted index.
  private(set) var compactedIndexByPeer: [NodeID: LogIndex] = [:]
  private(set) var deadline = Duration.zero
  /// The peer that most recently supplied entries. It is queried first for the next range.
  private var preferredPeer: NodeID?

  init(missing: [ClosedRange<LogIndex>], partial: [PartialBatch]) {
    var needed = RangeSet(missing.map { Range($0) })
    for batch in partial { needed.subtract(batch.intact) }
    self.missing = needed.ranges.map { ClosedRange($0) }
    self.partial = partial.map(\.indices)
  }

  /// Returns the indices of the batch that contains `index`, if its entry table is intact.
  func partialBatch(containing index: LogIndex) -> ClosedRange<LogIndex>? {
    partial.first { $0.contains(index) }
  }

  /// Returns the next peer to query, or `nil` if all have been queried.
  func nextPeer(among members: [NodeID]) -> NodeID? {
    if let peer = preferredPeer, members.contains(peer), !queriedPeers.contains(peer) {
      return peer
    }
    return members.first { !queriedPeers.contains($0) && !silentPeers.contains($0) }
  }

  mutating func recordRequest(_ peer: NodeID, deadline: Duration) {
    queriedPeers.append(peer)
    self.deadline = deadline
  }

  /// Adds a batch that starts at the first missing index.
  mutating func add(_ batch: StoredBatch, from peer: NodeID? = nil) {
    batches.append(batch)
    preferredPeer = peer ?? preferredPeer
    advance(past: batch.indices.upperBound)
  }

  /// The first missing entries that are also corrupt on the peers, if any of them has said so.
  ///
  /// A peer may have some entries of a corrupt batch, so each partial batch gets its own request.
  var corruptOnPeers: ClosedRange<LogIndex>? {
    guard let range = missing.first, let corruptThrough else { return nil }
    let batch = partial.first { $0.upperBound >= range.lowerBound }
    let limit = batch.map { $0.contains(range.lowerBound) ? $0.upperBound : $0.lowerBound - 1 }
    return range.lowerBound...min(range.upperBound, corruptThrough, limit ?? .max)
  }

  /// The end of the first missing entries that the peers have lost or compacted, if any of them has
  /// said so. A peer may have the entry after it.
  var unavailableThrough: LogIndex? {
    ([corruptOnPeers?.upperBound].compactMap { $0 } + compactedIndexByPeer.values).min()
  }

  /// Gives up the first missing entries, through `last`, for this attempt.
  mutating func skip(through last: LogIndex) {
    hasSkipped = true
    silentPeers.formUnion(Set(queriedPeers).subtracting(failedPeers.keys))
    advance(past: last)
  }

  private mutating func advance(past last: LogIndex) {
    let range = missing.removeFirst()
    if last < range.upperBound { missing.insert(last + 1...range.upperBound, at: 0) }
    (queriedPeers, failedPeers, absenceTerms, compactedIndexByPeer) = ([], [:], [:], [:])
    corruptThrough = nil
  }

  mutating func recordFailure(of peer: NodeID, _ reply: RepairReply) {
    failedPeers[peer] = reply.applied
    guard reply.corruptThrough >= reply.first else { return }
    corruptThrough = min(corruptThrough ?? .max, reply.corruptThrough)
  }

  mutating func recordCompaction(by peer: NodeID, through index: LogIndex) {
    compactedIndexByPeer[peer] = index
  }

  mutating func recordAbsence(from incarnation: UID, in term: Term) {
    absenceTerms[incarnation] = term
  }
}
