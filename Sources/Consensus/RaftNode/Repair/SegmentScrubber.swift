import LogFormat
import LogStorage
import Raft

/// Schedules the scrubbing and repair of a node's segments.
///
/// A segment is queued after a failed read, on request, and once per scrub cycle. The periodic
/// scrub finds corruption in data that is otherwise never read.
///
/// Invariant: only one segment is scrubbed or repaired at a time. The entries fetched for a repair
/// therefore occupy at most one segment's worth of memory.
struct SegmentScrubber {
  /// The queued segments. If a segment is being processed, it is the first element.
  private(set) var doubts: [SuspectSegment] = []
  /// A snapshot that has been verified since the latest corruption was found.
  private(set) var assured: UID?
  /// The period in which every segment is scrubbed once, or `nil` to disable periodic scrubs.
  private let cycle: Duration?
  private var nextTurn: Duration?
  /// The segment that the periodic scrub queued most recently.
  private var lastInTurn: (firstIndex: LogIndex, sequence: UInt64)?
  /// Selects a random first segment, so that frequent restarts do not leave some never scrubbed.
  private let start: UInt64

  init(cycle: Duration?, start: UInt64) {
    self.cycle = cycle
    self.start = start
  }

  /// The segment that is being scrubbed or repaired, if any.
  var current: SuspectSegment? { doubts.first.flatMap { $0.isIdle ? nil : $0 } }

  /// Moves the current segment, if there is one, to another stage of its repair.
  mutating func advance(to stage: SuspectSegment.Work) {
    if current != nil { doubts[0].work = stage }
  }

  /// Records which entries of the current segment are unreadable.
  ///
  /// - Returns: The segment if it was not yet known to be corrupt, so that it is reported once.
  mutating func recordCorruption(missing: [ClosedRange<LogIndex>]) -> SuspectSegment? {
    guard let previous = current else { return nil }
    doubts[0].lacking = missing
    guard previous.lacking == nil else { return nil }
    assured = nil
    return doubts[0]
  }

  /// Records that a snapshot is intact, so that corrupt entries which it covers may be compacted.
  mutating func didVerifySnapshot(_ uid: UID) { assured = uid }

  /// Queues a segment for a scrub, unless it is already queued.
  ///
  /// `requiredIndex` identifies an entry that the state machine cannot continue without.
  mutating func doubt(_ segment: SegmentRecord, wanted: LogIndex? = nil) {
    if let i = doubts.firstIndex(where: { $0.segment == segment.uid }) {
      doubts[i].wanted = wanted ?? doubts[i].wanted
    } else {
      doubts.append(SuspectSegment(segment: segment.uid, file: segment.fileName, wanted: wanted))
    }
  }

  /// Resets the backoff of all idle segments, so that they are retried immediately.
  mutating func wake() {
    for i in doubts.indices where doubts[i].isIdle {
      doubts[i].work = .waiting(until: nil)
      doubts[i].patience = SuspectSegment.patienceMin
      doubts[i].wasTried = false
    }
  }

  /// Makes the idle segment at position `i` the current segment.
  mutating func begin(with i: Int) {
    doubts.insert(doubts.remove(at: i), at: 0)
    doubts[0].work = .reading
  }

  /// Records that the segment at position `i` is not ready to be read.
  ///
  /// After a timeout the segment counts as attempted, so that a requested scrub can finish.
  mutating func hold(_ i: Int, at now: Duration) {
    switch doubts[i].work {
    case .waiting(let time?) where time <= now:
      doubts[i].wasTried = true
      doubts[i].work = .waiting(until: nil)
    case .resting: doubts[i].work = .waiting(until: now + doubts[i].patience)
    case .waiting(nil) where !doubts[i].wasTried:
      doubts[i].work = .waiting(until: now + doubts[i].patience)
    default: break
    }
  }

  mutating func dismiss(_ i: Int) -> SuspectSegment { doubts.remove(at: i) }

  /// Moves the current segment to the end of the queue, to be retried with exponential backoff.
  mutating func rest(at now: Duration) {
    var suspect = doubts.removeFirst()
    suspect.work = .resting(until: now + suspect.patience)
    suspect.wasTried = true
    suspect.patience = min(suspect.patience * 2, SuspectSegment.patienceMax)
    doubts.append(suspect)
  }

  /// The time of the next periodic scrub, retry or timeout, if any.
  var deadline: Duration? {
    // Ignore the other segments, which cannot start before the current one has finished.
    if let current { return .earlier(nextTurn, current.deadline) }
    return doubts.reduce(nextTurn) { Duration.earlier($0, $1.deadline) }
  }

  /// Queues the next segment in round-robin order if its periodic scrub is due.
  mutating func takeTurn(of segments: [SegmentRecord], at now: Duration) {
    guard let cycle, nextTurn.map({ $0 <= now }) ?? true else { return }
    defer { nextTurn = now + cycle / segments.count }
    guard nextTurn != nil else { return }
    let next =
      if let lastInTurn {
        segments.first { ($0.firstIndex, $0.sequence) > lastInTurn } ?? segments[0]
      } else {
        segments[Int(start % UInt64(segments.count))]
      }
    lastInTurn = (next.firstIndex, next.sequence)
    doubt(next)
  }
}

extension Duration {
  /// Returns the earlier of two deadlines, where `nil` means no deadline.
  static func earlier(_ a: Duration?, _ b: Duration?) -> Duration? {
    guard let a, let b else { return a ?? b }
    return min(a, b)
  }
}

/// A segment that may be corrupt, and the progress of its scrub or repair.
struct SuspectSegment {
  enum Work {
    /// An attempt failed. The next one starts at the given time.
    case resting(until: Duration)
    /// The segment is queued, or is waiting for a sync or its footer. A requested scrub stops
    /// waiting for it at the given time.
    case waiting(until: Duration?)
    /// The entire segment is being read and verified.
    case reading
    /// The unreadable entries are being fetched from peers.
    case searching(RepairFetch)
    /// A replacement segment is being built.
    case making
    /// The replacement is being written to disk or recorded in the manifest.
    case replacing
    /// The replacement is being read back from disk and verified.
    case readingBack
  }

  static let patienceMin = Duration.seconds(1)
  static let patienceMax = Duration.seconds(64)

  let segment: UID
  /// The file name, for diagnostics.
  let file: String
  /// The index of an entry that the state machine cannot continue without.
  var wanted: LogIndex?
  var work = Work.waiting(until: nil)
  /// The unreadable entries, or `nil` if the segment has not been reported as corrupt.
  var lacking: [ClosedRange<LogIndex>]?
  /// Whether an attempt to scrub or repair the segment has failed or timed out.
  var wasTried = false
  /// The timeout for a peer's reply, which is also the delay before a retry.
  var patience = Self.patienceMin

  /// Whether no operation on the segment is in flight.
  var isIdle: Bool {
    switch work {
    case .resting, .waiting: true
    default: false
    }
  }

  func lacks(_ index: LogIndex) -> Bool { lacking?.contains { $0.contains(index) } ?? false }

  var deadline: Duration? {
    switch work {
    case .resting(let time): time
    case .waiting(let time): time
    case .searching(let fetch): fetch.deadline
    case .reading, .making, .replacing, .readingBack: nil
    }
  }
}

/// The progress of fetching a corrupt segment's unreadable entries from peers.
struct RepairFetch {
  /// The ranges that have not been fetched yet.
  private(set) var lacking: [ClosedRange<LogIndex>]
  private(set) var found: [StoredBatch] = []
  /// The peers that were sent a request for the first missing range, in order.
  private(set) var asked: [NodeID] = []
  /// The queried peers that neither have the entries nor have compacted them.
  private(set) var denials: Set<NodeID> = []
  /// The queried peers that have compacted the entries, with their last compacted index.
  private(set) var compactions: [NodeID: LogIndex] = [:]
  private(set) var deadline = Duration.zero
  /// The peer that most recently supplied entries. It is queried first for the next range.
  private var giver: NodeID?

  init(lacking: [ClosedRange<LogIndex>]) { self.lacking = lacking }

  /// Returns the next peer to query, or `nil` if all have been queried.
  func next(of members: [NodeID]) -> NodeID? {
    if let peer = giver, members.contains(peer), !asked.contains(peer) { return peer }
    return members.first { !asked.contains($0) }
  }

  mutating func ask(_ peer: NodeID, until deadline: Duration) {
    asked.append(peer)
    self.deadline = deadline
  }

  /// Adds a batch that starts at the first missing index.
  mutating func add(_ batch: StoredBatch, from peer: NodeID? = nil) {
    found.append(batch)
    let range = lacking.removeFirst()
    if batch.indices.upperBound < range.upperBound {
      lacking.insert(batch.indices.upperBound + 1...range.upperBound, at: 0)
    }
    giver = peer ?? giver
    (asked, denials, compactions) = ([], [], [:])
  }

  /// Records that a peer replied without usable entries.
  mutating func deny(_ peer: NodeID, compacted index: LogIndex) {
    if index >= lacking[0].lowerBound { compactions[peer] = index } else { denials.insert(peer) }
  }
}
