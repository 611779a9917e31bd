// SimulatedMember: a node of a simulated group: the real node on a simulated disk, with a clock of its own.
//
// What must always hold: what a crash takes is the process, or the process and what was not synced, and
// nothing else; a life of the process has a number, and nothing of an earlier one reaches it.

import LogBuffers
import LogFormat
import LogIO
import LogStorage
import Raft
import RaftNode
import SimulatedIO

final class SimulatedMember {
  let id: NodeID
  var incarnation = UID(high: 0, low: 0)
  var disk = SimulatedDisk()
  var machine = SimulatedMachine()
  private(set) var lanes = MemberLanes()
  /// A state that is written if its node says so in this step.
  var captured: Bytes?
  /// What is being written, and its bytes on the disk.
  private var saving: (uid: UID, bytes: Int)?
  private var box: NodeBox?
  /// Counts the lives of the process.
  private(set) var life = 0
  /// What it had on its disk when it was last seen.
  private(set) var lastDurable = DurableLog()
  /// What was on the disk before it was wiped, or went bad: it counted when it was counted.
  private(set) var lost: DurableLog?
  var isHalted = false
  /// True while it closes its log.
  var isClosing = false
  /// True from a durable sector that went bad until it is read no more, and its node knows that it lacks
  /// nothing.
  var hasRotted = false
  private var badSector: BadSector?
  /// True once this life of its node has read that.
  var hasReadRot = false
  /// True once it got a new disk.
  private(set) var wasWiped = false
  /// Those that were joining when it looked last.
  var joining: Set<NodeID> = []
  /// The term of the joint configuration that it saw last, until it was left.
  var jointTerm: Term?
  /// How far it has sent a file to each of the others.
  var sentFiles: [NodeID: (uid: UID, end: Int)] = [:]
  /// True from a crash that left garbage until its node knows that it lacks nothing.
  var hasLossRecord = false
  /// How it is of no use to the others any more; nil while they count on it.
  var absence: Absence?
  /// True once a read was answered since it was set to false.
  var hasRead = false
  var pausedUntil: UInt64 = 0
  var slowUntil: UInt64 = 0
  /// The time that its next wake-up is set to.
  var wakeAt: UInt64?
  var wakeNumber = 0
  /// True if a clock that drifts has moved it.
  var isWakeMoved = false
  var applyTarget: LogIndex = 0
  var isApplying = false
  /// Its last entry, the terms of all, the last one on its disk, and the entry of its configuration, when it was last
  /// looked at.
  var seen = SimulatedMember.unseen
  var configurationSeen: LogIndex = 0
  /// The latest term in which others have heard this directory.
  var heardTerm: Term = 0
  private var lastRequest: UInt64 = 0
  var openRequests: Set<UInt64> = []
  // Its clock.
  let rate: UInt64
  private var offset: UInt64 = 0

  private struct BadSector {
    var name: String
    var range: Range<Int>
    var bytes: [UInt8]
    /// What was there before.
    var original: [UInt8]
    var wasNoticed = false
  }

  static let unseen = (
    last: LogPosition(), terms: TermTable(firstIndex: 1, previousTerm: 0), durable: LogIndex(0)
  )

  enum Absence {
    /// It never comes back.
    case down
    /// It speaks, and hears nobody.
    case deaf
    /// Faults never end for it.
    case restless
  }

  struct DurableLog {
    var terms = TermTable(firstIndex: 1, previousTerm: 0)
    var durable: LogIndex = 0
    var hardState = HardState()
    var mark: LossRecord?

    init() {}

    init(of node: borrowing Node) {
      terms = node.terms
      durable = node.durableIndex
      hardState = node.durableState
      // One that is being lifted may be gone already.
      mark = node.mark == nil ? nil : node.durableMark
    }

    /// What no disk may do to term and vote; nil if `other`, which a crash left of this, has them.
    func stateLoss(in other: DurableLog) -> String? {
      let (before, after) = (hardState, other.hardState)
      if after.term < before.term
        || (after.term == before.term && before.vote != nil && after != before)
      {
        return "\(before) was durable, and it comes back with \(after)"
      }
      if mark != nil, other.mark == nil {
        return "it may have forgotten something, and does not know that any more"
      }
      return nil
    }

    /// What `other`, which a crash left of this, lacks of the entries; nil if nothing.
    func loss(in other: DurableLog) -> String? {
      // A snapshot that had arrived may take the place of a log that contradicts it.
      let start = other.terms.firstIndex - 1
      if let term = terms.term(at: start), term != other.terms.previousTerm { return nil }
      if other.durable < durable {
        return "entry \(durable) was durable, and it comes back with \(other.durable)"
      }
      if durable > start, let term = terms.term(at: durable), other.terms.term(at: durable) != term
      {
        return "entry \(durable) was durable in term \(term), and it comes back with another"
      }
      return nil
    }

    func holds(_ index: LogIndex, of term: Term) -> Bool {
      index < terms.firstIndex || (index <= durable && terms.term(at: index) == term)
    }
  }

  init(_ id: NodeID, rate: UInt64) {
    self.id = id
    self.rate = rate
  }

  var isUp: Bool { box != nil }
  /// The node; there must be one.
  var node: Node {
    _read { yield box!.node }
    _modify { yield &box!.node }
  }

  var status: Status { node.status }

  /// How its node stood after its last step. The node itself is large, and looking at it costs.
  private(set) var glance = NodeObservation()

  /// The mark with which its node was opened, for as long as it has that.
  private(set) var openedMark: LossRecord?

  func look() {
    glance = NodeObservation(node)
    if openedMark != glance.mark { openedMark = nil }
  }

  // MARK: Time

  func local(_ time: UInt64) -> Duration { .nanoseconds(Int64(offset + time * rate / 1000)) }

  /// The time of the world at which its clock shows `deadline`.
  func world(_ deadline: Duration) -> UInt64 {
    let (seconds, attoseconds) = deadline.components
    let local = UInt64(seconds) * 1_000_000_000 + UInt64(attoseconds) / 1_000_000_000
    return local <= offset ? 0 : ((local - offset) * 1000 + rate - 1) / rate + 1
  }

  /// True if its clock, which drifts, shows `deadline` a millisecond or more early or late.
  func isMoved(_ deadline: Duration, from time: UInt64) -> Bool {
    guard rate != 1000 else { return false }
    let (seconds, attoseconds) = (deadline - local(time)).components
    let straight = time + UInt64(clamping: seconds * 1_000_000_000 + attoseconds / 1_000_000_000)
    let moved = world(deadline)
    return max(moved, straight) - min(moved, straight) >= 1_000_000
  }

  func jump(_ time: UInt64) { offset += time }

  /// Its clock goes back, as far as it can.
  ///
  /// - Returns: how far that was.
  func jumpBack(_ time: UInt64) -> UInt64 {
    let distance = min(offset, time)
    offset -= distance
    return distance
  }

  // MARK: Life

  func newRequest() -> RequestID {
    lastRequest += 1
    openRequests.insert(lastRequest)
    return RequestID(rawValue: lastRequest)
  }

  /// What it has on its disk now.
  var durable: DurableLog {
    guard let box else { return lastDurable }
    return DurableLog(of: box.node)
  }

  func begin(_ node: consuming Node) {
    box = NodeBox(node)
    openedMark = self.node.mark
    seen = SimulatedMember.unseen
    hasReadRot = false
    isHalted = false
    isClosing = false
  }

  /// The process is gone.
  func stop() {
    lastDurable = durable
    box = nil
    life += 1
    wakeAt = nil
    // In production the next life counts from 1 again. At worst its first requests are named like those that
    // the last one left without an answer, and answers to those are still on their way.
    lastRequest = (openRequests.min() ?? 1) - 1
    openRequests = []
    isApplying = false
    applyTarget = 0
    pausedUntil = 0
    lanes = MemberLanes()
  }

  /// What was on its disk is not all there any more.
  func forget() {
    lost = lost ?? lastDurable
    lastDurable = DurableLog()
  }

  /// One sector reads differently: mostly where the log ends, or in the newest snapshot. Under a node that runs it is one
  /// of the log, and not of the last page, which is still written to.
  ///
  /// - Returns: false if there is none.
  func rot(_ number: UInt64) -> Bool {
    let names = disk.state.entries.keys.filter { !$0.isInSubdirectory }.sorted()
    let segments = names.filter { $0.hasSuffix(".wal") }
    let name: String? =
      switch number % 8 {
      case 0: isUp ? segments.first : names[Int(number >> 8) % names.count]
      case 1 where isUp: segments.first
      case 1, 2: names.compactMap(SnapshotName.init).max()?.description
      default: segments.last
      }
    guard let name, let inode = disk.state.entries[name] else { return false }
    let content = disk.state.inodes[inode].content
    let sectorsInPage = Layout.page / DiskState.sector
    var candidates = DiskState.writtenSectors(content)[...]
    if isUp { candidates = candidates.dropLast(sectorsInPage) }
    if number % 8 > 2 {
      // Of the last page mostly the sector in which its frame begins: most of the others are filler.
      candidates = candidates.dropFirst().suffix(sectorsInPage)
      if number >> 24 & 3 > 0 { candidates = candidates.prefix(1) }
    }
    guard !candidates.isEmpty else { return false }
    let sector = candidates[candidates.startIndex + Int(number >> 16) % candidates.count]
    let range = DiskState.range(sector, content.count)
    let bytes = wrongBytes(range.count, number)
    guard !content[range].elementsEqual(bytes) else { return false }
    disk.state.inodes[inode].content.replaceSubrange(range, with: bytes)
    disk.state.inodes[inode].durable.replaceSubrange(range, with: bytes)
    badSector = BadSector(
      name: name, range: range, bytes: bytes, original: Array(content[range]))
    return true
  }

  /// What nobody wrote; or, now and then, what belongs elsewhere: a write that went astray.
  private func wrongBytes(_ count: Int, _ number: UInt64) -> [UInt8] {
    var random = SplitMix64(seed: number)
    if random.next() % 3 == 0 {
      let names = disk.state.entries.keys.sorted()
      let name = names[Int(random.next() % UInt64(names.count))]
      let content = disk.state.inodes[disk.state.entries[name]!].content
      let sectors = DiskState.writtenSectors(content)
      if !sectors.isEmpty {
        let sector = sectors[Int(random.next() % UInt64(sectors.count))]
        let bytes = content[DiskState.range(sector, content.count)]
        if bytes.count >= count { return Array(bytes.prefix(count)) }
      }
    }
    return (0..<count).map { _ in UInt8(truncatingIfNeeded: random.next()) | 1 }
  }

  /// - Returns: true if its bad sector was missed for the first time.
  func noticeRot() -> Bool {
    guard badSector?.wasNoticed == false else { return false }
    badSector?.wasNoticed = true
    return true
  }

  /// Its disk if the power failed now and nothing arrived that was not synced; with what a bad sector held before, so that
  /// nothing else hides behind that.
  func diskAfterPowerCut() -> SimulatedDisk {
    let copy = disk.afterPowerCut()
    guard hasBadSector, let badSector, let inode = copy.state.entries[badSector.name],
      badSector.range.upperBound <= copy.state.inodes[inode].content.count
    else { return copy }
    copy.state.inodes[inode].content.replaceSubrange(badSector.range, with: badSector.original)
    copy.state.inodes[inode].durable.replaceSubrange(badSector.range, with: badSector.original)
    return copy
  }

  /// True while a file of the log has the sector that went bad: whoever reads it finds out.
  var hasBadSector: Bool {
    guard let badSector, let inode = disk.state.entries[badSector.name] else { return false }
    let content = disk.state.inodes[inode].content
    return badSector.range.upperBound <= content.count
      && content[badSector.range].elementsEqual(badSector.bytes)
  }

  /// The disk is a new one.
  func wipe() {
    stop()
    forget()
    wasWiped = true
    hasRotted = false
    badSector = nil
    disk = SimulatedDisk()
    machine = SimulatedMachine()
  }

  func beginJob(_ lane: NodeLane, _ job: DiskJob) { lanes.begin(lane, job, disk) }

  /// Begins to write the state that was captured just now.
  func save(_ header: SnapshotHeader) {
    guard let state = captured.take() else { preconditionFailure("no state was captured") }
    var scribe = SnapshotWriter()
    var steps = scribe.begin(header)
    for start in stride(from: 0, to: state.count, by: 1000) {
      steps += scribe.add(state[start..<min(start + 1000, state.count)])
    }
    steps += scribe.finish()
    saving = (header.uid, scribe.bytes)
    beginJob(.capture, DiskJob(id: JobID(0), steps: steps))
  }

  /// What its node is told once that is over.
  func saved(_ error: StorageError?) -> NodeEvent {
    guard let (uid, bytes) = saving.take() else { preconditionFailure("nothing was written") }
    return .saved(uid, error.map { .failure($0) } ?? .success(bytes))
  }

  /// Carries out one step of a lane's job.
  ///
  /// - Returns: the job and its error once it is over; nil while it is not.
  func stepDisk(_ lane: NodeLane) -> (JobID, StepFailure?)? { lanes.step(lane) }
}

/// What is looked at after each step.
struct NodeObservation {
  var role = RoleKind.follower
  var term: Term = 0
  var last = LogPosition()
  var commit: LogIndex = 0
  var durable: LogIndex = 0
  var configurationIndex: LogIndex = 0
  var mark: LossRecord?
  /// False once the mark is lifted on the disk, too.
  var isMarkedOnDisk = false
  var deadline: Duration?

  init() {}

  init(_ node: borrowing Node) {
    role = node.roleKind
    term = node.term
    last = node.lastPosition
    commit = node.commitIndex
    durable = node.durableIndex
    configurationIndex = node.configurationIndex
    mark = node.mark
    isMarkedOnDisk = node.durableMark != nil
    deadline = node.deadline
  }
}

/// Holds a node, which is not copyable, so that it can be there or not.
private final class NodeBox {
  var node: Node
  init(_ node: consuming Node) { self.node = node }
}

/// The jobs of a node that are out, and how far they are.
struct MemberLanes {
  private final class Lane {
    var job: DiskJob?
    var next = 0
    var executor: DiskExecutor

    init(_ disk: SimulatedDisk) { executor = DiskExecutor(directory: disk) }

    func step() -> (JobID, StepFailure?)? {
      guard let job else { return nil }
      if next < job.steps.count {
        if let failure = executor.execute([job.steps[next]]) {
          self.job = nil
          return (job.id, failure)
        }
        next += 1
      }
      guard next >= job.steps.count else { return nil }
      self.job = nil
      return (job.id, nil)
    }
  }

  private var lanes = [Lane?](repeating: nil, count: NodeLane.allCases.count)

  /// True while a batch, an edit or a vote is being written.
  var isWriting: Bool { isBusy(.writer) }

  mutating func begin(_ lane: NodeLane, _ job: DiskJob, _ disk: SimulatedDisk) {
    let state = lanes[lane.rawValue] ?? Lane(disk)
    precondition(state.job == nil, "two jobs of a lane at once")
    state.job = job
    state.next = 0
    lanes[lane.rawValue] = state
  }

  func isBusy(_ lane: NodeLane) -> Bool { lanes[lane.rawValue]?.job != nil }

  func step(_ lane: NodeLane) -> (JobID, StepFailure?)? { lanes[lane.rawValue]?.step() }

  /// What the next step of a lane does; nil if there is none.
  func next(_ lane: NodeLane) -> DiskStep? {
    guard let state = lanes[lane.rawValue], let job = state.job, state.next < job.steps.count
    else { return nil }
    return job.steps[state.next]
  }
}
