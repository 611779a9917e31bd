// SegmentScrubber: the segments of a node's log that may be damaged. Each has its turn now and then, for what nobody reads rots
// unseen.
//
// What must always hold: one segment at a time is looked at or mended; what others have kept of it is in memory until it
// is made anew, and is no more than the segment.

import LogFormat
import LogStorage
import Raft

struct SegmentScrubber {
  private(set) var doubts: [SuspectSegment] = []
  /// The snapshot that was found whole since the last damage was: entries that it holds may go.
  private(set) var assured: UID?
  /// In this time each segment has its turn; nil for never.
  private let cycle: Duration?
  private var nextTurn: Duration?
  /// Whose turn it was last; a node that is restarted every day begins somewhere else each time.
  private var lastInTurn: (firstIndex: LogIndex, sequence: UInt64)?
  private let start: UInt64

  init(cycle: Duration?, start: UInt64) {
    self.cycle = cycle
    self.start = start
  }

  /// What is being done now; nil if there is nothing to do, or all of it rests.
  var current: SuspectSegment? { doubts.first.flatMap { $0.isIdle ? nil : $0 } }

  /// Moves the current segment, if there is one, to another stage of its repair.
  mutating func advance(to work: SuspectSegment.Work) {
    if current != nil { doubts[0].work = work }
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

  /// - Parameter wanted: an entry that this node cannot go on without.
  mutating func doubt(_ segment: SegmentRecord, wanted: LogIndex? = nil) {
    if let i = doubts.firstIndex(where: { $0.segment == segment.uid }) {
      doubts[i].wanted = wanted ?? doubts[i].wanted
    } else {
      doubts.append(SuspectSegment(segment: segment.uid, file: segment.fileName, wanted: wanted))
    }
  }

  /// Somebody wants to know now: what rests is tried again at once.
  mutating func wake() {
    for i in doubts.indices where doubts[i].isIdle {
      doubts[i].work = .waiting(until: nil)
      doubts[i].patience = SuspectSegment.patienceMin
      doubts[i].wasTried = false
    }
  }

  /// Begins with one that was idle.
  mutating func begin(with i: Int) {
    doubts.insert(doubts.remove(at: i), at: 0)
    doubts[0].work = .reading
  }

  /// It cannot be read yet: something will happen when it can.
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

  /// What did not succeed is tried again later, and others have their turn.
  mutating func rest(at now: Duration) {
    var doubt = doubts.removeFirst()
    doubt.work = .resting(until: now + doubt.patience)
    doubt.wasTried = true
    doubt.patience = min(doubt.patience * 2, SuspectSegment.patienceMax)
    doubts.append(doubt)
  }

  /// When there is something to do even if nothing happens; nil for never.
  var deadline: Duration? {
    // The others have to wait for this one anyway.
    if let current { return .earlier(nextTurn, current.deadline) }
    return doubts.reduce(nextTurn) { Duration.earlier($0, $1.deadline) }
  }

  /// Whose turn it is comes last.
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
  /// The earlier one of two points in time, either of which may be never.
  static func earlier(_ a: Duration?, _ b: Duration?) -> Duration? {
    guard let a, let b else { return a ?? b }
    return min(a, b)
  }
}

/// A segment that may be damaged, and what is being done about it.
struct SuspectSegment {
  enum Work {
    /// It did not succeed, and is begun anew.
    case resting(until: Duration)
    /// It is read as soon as that can be done: it may be written to, or get its footer. Nobody waits for it longer than
    /// this.
    case waiting(until: Duration?)
    /// Each byte is read.
    case reading
    /// Others are asked for entries that it lacks.
    case searching(RepairFetch)
    /// It is put together anew.
    case making
    /// That is on its way to the disk, or into the manifest.
    case replacing
    /// What has arrived on the disk is read back.
    case readingBack
  }

  static let patienceMin = Duration.seconds(1)
  static let patienceMax = Duration.seconds(64)

  let segment: UID
  /// For people.
  let file: String
  /// An entry that this node cannot go on without.
  var wanted: LogIndex?
  var work = Work.waiting(until: nil)
  /// The entries that cannot be read; nil as long as nobody was told that it is damaged.
  var lacking: [ClosedRange<LogIndex>]?
  /// True once there was an attempt to mend it, or to read it at least.
  var wasTried = false
  /// How long a member has to answer, and what did not succeed rests.
  var patience = Self.patienceMin

  /// True while nothing is done about it.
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
    case .searching(let search): search.deadline
    case .reading, .making, .replacing, .readingBack: nil
    }
  }
}

/// Entries that are lacking, and who was asked for them.
struct RepairFetch {
  /// What is still lacking.
  private(set) var lacking: [ClosedRange<LogIndex>]
  private(set) var found: [StoredBatch] = []
  /// Members that were asked for the first of these ranges.
  private(set) var asked: [NodeID] = []
  /// Those of them that do not have it, and never had.
  private(set) var denials: Set<NodeID> = []
  /// Those that have it in snapshots alone, and up to where.
  private(set) var compactions: [NodeID: LogIndex] = [:]
  private(set) var deadline = Duration.zero
  /// Who had the last ones.
  private var giver: NodeID?

  init(lacking: [ClosedRange<LogIndex>]) { self.lacking = lacking }

  /// Whom to ask next; nil if there is nobody left.
  func next(of members: [NodeID]) -> NodeID? {
    if let giver, members.contains(giver), !asked.contains(giver) { return giver }
    return members.first { !asked.contains($0) }
  }

  mutating func ask(_ peer: NodeID, until deadline: Duration) {
    asked.append(peer)
    self.deadline = deadline
  }

  /// Takes in what holds the first entries that are lacking.
  mutating func add(_ batch: StoredBatch, from peer: NodeID? = nil) {
    found.append(batch)
    let range = lacking.removeFirst()
    if batch.indices.upperBound < range.upperBound {
      lacking.insert(batch.indices.upperBound + 1...range.upperBound, at: 0)
    }
    giver = peer ?? giver
    (asked, denials, compactions) = ([], [], [:])
  }

  /// A member has nothing to give.
  mutating func deny(_ peer: NodeID, compacted index: LogIndex) {
    if index >= lacking[0].lowerBound { compactions[peer] = index } else { denials.insert(peer) }
  }
}
