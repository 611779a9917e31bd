import LogBuffers
import LogFormat
import LogIO
import LogStorage
import Raft
import RaftNode
import SimulatedIO

/// A simulated host with its own disk, clock and state machine, running one production `Node`.
///
/// The member outlives its node, so it can compare the node's state before and after a crash. A
/// process crash loses only memory. A power loss may also lose unsynced writes.
final class SimulatedMember {
  let id: NodeID
  var incarnation = UID(high: 0, low: 0)
  var disk = SimulatedDisk()
  var machine = SimulatedMachine()
  private(set) var lanes = MemberLanes()
  /// The encoded state machine. It is set only during the step in which the node may request a
  /// snapshot of it.
  var captured: Bytes?
  /// The ID and file size of the snapshot being written.
  private var saving: (uid: UID, bytes: Int)?
  private var box: NodeBox?
  /// Incremented whenever the process stops, which invalidates its scheduled events.
  private(set) var life = 0
  /// The durable state when the process last stopped.
  private(set) var lastDurable = DurableLog()
  /// The durable state before the first data loss. A leader may have legitimately counted these
  /// entries toward a quorum.
  private(set) var lost: DurableLog?
  var isHalted = false
  /// Whether a clean shutdown is in progress.
  var isClosing = false
  /// Whether a durable sector was corrupted and the node has not yet fully recovered.
  var hasRotted = false
  private var badSector: BadSector?
  /// Whether the node has encountered the corrupt sector during this boot.
  var hasReadRot = false
  /// Whether the disk has ever been replaced.
  private(set) var wasWiped = false
  /// The members that this node has seen joining but not yet seen promoted.
  var joining: Set<NodeID> = []
  /// The term of the last joint configuration, or `nil` once the node has left it.
  var jointTerm: Term?
  /// The file ID and end offset of the last chunk sent to each peer.
  var sentFiles: [NodeID: (uid: UID, end: Int)] = [:]
  /// Whether injected corruption or garbage from a power loss justifies a loss record. Cleared once
  /// the node has fully recovered.
  var hasLossRecord = false
  /// The fault that persists through the liveness phase, if any.
  var absence: Absence?
  /// Whether a read has completed since the liveness check last reset this flag.
  var hasRead = false
  var pausedUntil: UInt64 = 0
  var slowUntil: UInt64 = 0
  /// The simulation time at which the node's timer fires.
  var wakeAt: UInt64?
  var wakeNumber = 0
  /// Whether clock drift has shifted the pending timer by at least 1 ms.
  var isWakeMoved = false
  var applyTarget: LogIndex = 0
  var isApplying = false
  /// The log's last position, term table and durable index as of the previous step.
  var seen = SimulatedMember.unseen
  var configurationSeen: LogIndex = 0
  /// The highest term in any message that a peer has received from this incarnation.
  var heardTerm: Term = 0
  private var lastRequest: UInt64 = 0
  var openRequests: Set<UInt64> = []
  /// The clock speed in thousandths, where 1000 means no drift.
  let rate: UInt64
  private var offset: UInt64 = 0

  private struct BadSector {
    var name: String
    var range: Range<Int>
    var bytes: [UInt8]
    /// The contents before the corruption.
    var original: [UInt8]
    var wasNoticed = false
  }

  static let unseen = (
    last: LogPosition(), terms: TermTable(firstIndex: 1, previousTerm: 0), durable: LogIndex(0)
  )

  enum Absence {
    /// The node stops and never restarts.
    case down
    /// The node sends messages but receives none.
    case deaf
    /// The node continues to suffer random faults.
    case restless
  }

  /// The state that a node reports as durable.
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
      // Ignore a loss record that is being cleared, because it may already be gone from the disk.
      mark = node.mark == nil ? nil : node.durableMark
    }

    /// Describes the term, vote or loss record missing from `recovered`, or returns `nil` if all of
    /// them survived.
    func stateLoss(in recovered: DurableLog) -> String? {
      let (before, after) = (hardState, recovered.hardState)
      if after.term < before.term
        || (after.term == before.term && before.vote != nil && after != before)
      {
        return "hard state \(before) was durable, but \(after) was recovered"
      }
      if mark != nil, recovered.mark == nil {
        return "a durable loss record is missing after recovery"
      }
      return nil
    }

    /// Describes the durable entries missing from `recovered`, or returns `nil` if all of them
    /// survived.
    func loss(in recovered: DurableLog) -> String? {
      // Recovery may replace the log with a received snapshot that conflicts with it.
      let start = recovered.terms.firstIndex - 1
      if let term = terms.term(at: start), term != recovered.terms.previousTerm { return nil }
      if recovered.durable < durable {
        return "entry \(durable) was durable, but the recovered log ends at \(recovered.durable)"
      }
      if durable > start, let term = terms.term(at: durable), recovered.terms.term(at: durable) != term
      {
        return "entry \(durable) was durable with term \(term), but its recovered term differs"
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
  /// The running node. Accessing it while the member is down traps.
  var node: Node {
    _read { yield box!.node }
    _modify { yield &box!.node }
  }

  var status: Status { node.status }

  /// The node's state after its last step, cached because `Node` is large and costly to access.
  private(set) var glance = NodeObservation()

  /// The loss record that the node started with, or `nil` once the node has changed or cleared it.
  private(set) var openedMark: LossRecord?

  func look() {
    glance = NodeObservation(node)
    if openedMark != glance.mark { openedMark = nil }
  }

  // MARK: Time

  func local(_ time: UInt64) -> Duration { .nanoseconds(Int64(offset + time * rate / 1000)) }

  /// Returns the simulation time at which the local clock reaches `deadline`.
  func world(_ deadline: Duration) -> UInt64 {
    let (seconds, attoseconds) = deadline.components
    let local = UInt64(seconds) * 1_000_000_000 + UInt64(attoseconds) / 1_000_000_000
    return local <= offset ? 0 : ((local - offset) * 1000 + rate - 1) / rate + 1
  }

  /// Returns whether clock drift makes `deadline` expire at least 1 ms early or late.
  func isMoved(_ deadline: Duration, from time: UInt64) -> Bool {
    guard rate != 1000 else { return false }
    let (seconds, attoseconds) = (deadline - local(time)).components
    let withoutDrift = time + UInt64(clamping: seconds * 1_000_000_000 + attoseconds / 1_000_000_000)
    let withDrift = world(deadline)
    return max(withDrift, withoutDrift) - min(withDrift, withoutDrift) >= 1_000_000
  }

  func jump(_ nanoseconds: UInt64) { offset += nanoseconds }

  /// Sets the clock back, by no more than it has previously jumped forward.
  ///
  /// - Returns: The size of the jump in nanoseconds.
  func jumpBack(_ nanoseconds: UInt64) -> UInt64 {
    let distance = min(offset, nanoseconds)
    offset -= distance
    return distance
  }

  // MARK: Lifecycle

  func newRequest() -> RequestID {
    lastRequest += 1
    openRequests.insert(lastRequest)
    return RequestID(rawValue: lastRequest)
  }

  /// The current durable state, or the last known one if the node is down.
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

  /// Terminates the process, abandoning its pending requests and disk jobs.
  func stop() {
    lastDurable = durable
    box = nil
    life += 1
    wakeAt = nil
    // In production, request IDs restart at 1 on each boot. Simulate the worst case by reusing the
    // IDs of pending requests, whose replies may still be in flight.
    lastRequest = (openRequests.min() ?? 1) - 1
    openRequests = []
    isApplying = false
    applyTarget = 0
    pausedUntil = 0
    lanes = MemberLanes()
  }

  /// Records that durable data was lost, so later recoveries are not expected to find it.
  func forget() {
    lost = lost ?? lastDurable
    lastDurable = DurableLog()
  }

  /// Corrupts one durable sector, usually at the end of the log or in the newest snapshot.
  ///
  /// If the node is running, the file's last page is excluded because it may still be written to.
  ///
  /// - Returns: Whether a sector was changed.
  func rot(_ bits: UInt64) -> Bool {
    let names = disk.state.entries.keys.filter { !$0.isInSubdirectory }.sorted()
    let segments = names.filter { $0.hasSuffix(".wal") }
    let name: String? =
      switch bits % 8 {
      case 0: isUp ? segments.first : names[Int(bits >> 8) % names.count]
      case 1 where isUp: segments.first
      case 1, 2: names.compactMap(SnapshotName.init).max()?.description
      default: segments.last
      }
    guard let name, let inode = disk.state.entries[name] else { return false }
    let content = disk.state.inodes[inode].content
    let sectorsInPage = Layout.page / DiskState.sector
    var candidates = DiskState.writtenSectors(content)[...]
    if isUp { candidates = candidates.dropLast(sectorsInPage) }
    if bits % 8 > 2 {
      // Prefer the first sector of the last page. The frame starts there, and the other sectors are
      // mostly padding.
      candidates = candidates.dropFirst().suffix(sectorsInPage)
      if bits >> 24 & 3 > 0 { candidates = candidates.prefix(1) }
    }
    guard !candidates.isEmpty else { return false }
    let sector = candidates[candidates.startIndex + Int(bits >> 16) % candidates.count]
    let range = DiskState.range(sector, content.count)
    let bytes = wrongBytes(range.count, bits)
    guard !content[range].elementsEqual(bytes) else { return false }
    disk.state.inodes[inode].content.replaceSubrange(range, with: bytes)
    disk.state.inodes[inode].durable.replaceSubrange(range, with: bytes)
    badSector = BadSector(
      name: name, range: range, bytes: bytes, original: Array(content[range]))
    return true
  }

  /// Returns random bytes, or occasionally a copy of a written sector to simulate a misdirected
  /// write.
  private func wrongBytes(_ count: Int, _ bits: UInt64) -> [UInt8] {
    var random = SplitMix64(seed: bits)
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

  /// Marks the corrupt sector as detected, and returns `true` on the first detection.
  func noticeRot() -> Bool {
    guard badSector?.wasNoticed == false else { return false }
    badSector?.wasNoticed = true
    return true
  }

  /// Returns a copy of the disk without its unsynced writes.
  ///
  /// Injected corruption is undone in the copy so that it cannot mask a durability bug.
  func diskAfterPowerCut() -> SimulatedDisk {
    let copy = disk.afterPowerCut()
    guard hasBadSector, let badSector, let inode = copy.state.entries[badSector.name],
      badSector.range.upperBound <= copy.state.inodes[inode].content.count
    else { return copy }
    copy.state.inodes[inode].content.replaceSubrange(badSector.range, with: badSector.original)
    copy.state.inodes[inode].durable.replaceSubrange(badSector.range, with: badSector.original)
    return copy
  }

  /// Whether the injected corruption is still present in its file.
  var hasBadSector: Bool {
    guard let badSector, let inode = disk.state.entries[badSector.name] else { return false }
    let content = disk.state.inodes[inode].content
    return badSector.range.upperBound <= content.count
      && content[badSector.range].elementsEqual(badSector.bytes)
  }

  /// Stops the node and replaces its disk with an empty one.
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

  /// Starts writing `capturedState` to a snapshot file.
  func save(_ header: SnapshotHeader) {
    guard let state = captured.take() else { preconditionFailure("no state was captured") }
    var writer = SnapshotWriter()
    var steps = writer.begin(header)
    for start in stride(from: 0, to: state.count, by: 1000) {
      steps += writer.add(state[start..<min(start + 1000, state.count)])
    }
    steps += writer.finish()
    saving = (header.uid, writer.bytes)
    beginJob(.capture, DiskJob(id: JobID(0), steps: steps))
  }

  /// Returns the event that reports the result of the snapshot write to the node.
  func saved(_ error: StorageError?) -> NodeEvent {
    guard let (uid, bytes) = saving.take() else { preconditionFailure("no pending snapshot") }
    return .saved(uid, error.map { .failure($0) } ?? .success(bytes))
  }

  /// Executes the next step of the lane's job.
  ///
  /// - Returns: The job's ID and any failure if the job has ended, or `nil` otherwise.
  func stepDisk(_ lane: NodeLane) -> (JobID, StepFailure?)? { lanes.step(lane) }
}

/// The node state that the simulator samples after each step.
struct NodeObservation {
  var role = RoleKind.follower
  var term: Term = 0
  var last = LogPosition()
  var commit: LogIndex = 0
  var durable: LogIndex = 0
  var configurationIndex: LogIndex = 0
  var mark: LossRecord?
  /// Whether the disk holds a loss record. This stays `true` until the record's removal is durable.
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

/// Boxes the noncopyable `Node` so that it is easy to store in an optional.
private final class NodeBox {
  var node: Node
  init(_ node: consuming Node) { self.node = node }
}

/// Runs a node's disk jobs one step at a time, so that a crash can occur between any two steps.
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

  /// Whether a batch, manifest edit or vote is being written.
  var isWriting: Bool { isBusy(.writer) }

  mutating func begin(_ lane: NodeLane, _ job: DiskJob, _ disk: SimulatedDisk) {
    let state = lanes[lane.rawValue] ?? Lane(disk)
    precondition(state.job == nil, "the lane already has a running job")
    state.job = job
    state.next = 0
    lanes[lane.rawValue] = state
  }

  func isBusy(_ lane: NodeLane) -> Bool { lanes[lane.rawValue]?.job != nil }

  func step(_ lane: NodeLane) -> (JobID, StepFailure?)? { lanes[lane.rawValue]?.step() }

  /// Returns the lane's next step without executing it, or `nil` if there is none.
  func next(_ lane: NodeLane) -> DiskStep? {
    guard let state = lanes[lane.rawValue], let job = state.job, state.next < job.steps.count
    else { return nil }
    return job.steps[state.next]
  }
}
