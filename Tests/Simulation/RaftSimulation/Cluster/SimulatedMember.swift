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
  var stateMachine = SimulatedStateMachine()
  private(set) var lanes = MemberLanes()
  /// The encoded state machine for `beginSnapshot` to write. It is set only while the node handles
  /// a `snapshotCaptured` event.
  var capturedState: Bytes?
  /// The ID and file size of the snapshot being written.
  private var pendingSnapshot: (uid: UID, bytes: Int)?
  private var box: NodeBox?
  /// Incremented whenever the process stops, which invalidates its scheduled events.
  private(set) var boot = 0
  /// The durable state when the process last stopped.
  private(set) var lastDurable = DurableLog()
  /// The durable state before each data loss. A leader may have legitimately counted these
  /// entries toward a quorum.
  private(set) var statesBeforeLoss: [DurableLog] = []
  /// The configuration when the process last stopped.
  private var lastConfiguration = Configuration()
  var isHalted = false
  /// Whether a clean shutdown is in progress.
  var isClosing = false
  /// The injected damage from which the node has not fully recovered.
  var damage: DamageAssessment?
  /// The boot during or after which the disk was last damaged.
  var damagedBoot: Int?
  /// The damage to inject when the clean shutdown in progress has finished.
  var damageAtExit: Cluster.DamageScope?
  /// Recent states of the disk, which supply the contents of stale blocks and files.
  private(set) var earlierDisks: [DiskState] = []
  /// Whether the node has ever been the only voter in its configuration.
  var wasSoleVoter = false
  /// Whether the disk has ever been replaced.
  private(set) var wasWiped = false
  /// The nodes that were joining members in one of this node's configurations, and whose promotion
  /// this node has not yet seen.
  var joining: Set<NodeID> = []
  /// The term of the last joint configuration, or `nil` once the node has left it.
  var jointTerm: Term?
  /// The file ID and end offset of the last chunk sent to each peer.
  var sentFiles: [NodeID: (uid: UID, end: Int)] = [:]
  /// The fault that persists through the liveness phase, if any.
  var permanentFault: PermanentFault?
  /// Whether a read has completed since the liveness check last reset this flag.
  var hasServedRead = false
  var pausedUntil: UInt64 = 0
  var slowUntil: UInt64 = 0
  /// The simulation time at which the node's timer fires.
  var timerDeadline: UInt64?
  var timerGeneration = 0
  /// Whether clock drift has shifted the pending timer by at least 1 ms.
  var isTimerShifted = false
  var applyTarget: LogIndex = 0
  var isApplying = false
  /// The log's last position, term table and durable index as of the previous step.
  var previousLog = SimulatedMember.emptyLog
  var checkedConfigurationIndex: LogIndex = 0
  /// The highest term in any message that a peer has received from this incarnation.
  var termSeenByPeers: Term = 0
  private var lastRequestID: UInt64 = 0
  var pendingRequests: Set<UInt64> = []
  /// The clock speed in thousandths, where 1000 means no drift.
  let clockRate: UInt64
  private var clockOffset: UInt64 = 0

  static let emptyLog = (
    last: LogPosition(), terms: TermTable(firstIndex: 1, previousTerm: 0), durable: LogIndex(0)
  )

  enum PermanentFault {
    /// The node stops and never restarts.
    case down
    /// The node sends messages but receives none.
    case sendOnly
    /// The node continues to suffer random faults.
    case flaky
  }

  /// The state that a node reports as durable.
  struct DurableLog {
    var terms = TermTable(firstIndex: 1, previousTerm: 0)
    var durableIndex: LogIndex = 0
    var hardState = HardState()
    var lossRecord: LossRecord?

    init() {}

    init(of node: borrowing Node) {
      terms = node.engineTerms
      durableIndex = node.durableIndex
      hardState = node.durableState
      // Ignore a loss record that is being cleared, because it may already be gone from the disk.
      lossRecord = node.lossRecord == nil ? nil : node.durableLossRecord
    }

    /// Describes the term, vote or loss record missing from `recovered`, or returns `nil` if all of
    /// them survived.
    func hardStateLoss(in recovered: DurableLog) -> String? {
      let (before, after) = (hardState, recovered.hardState)
      if after.term < before.term
        || (after.term == before.term && before.vote != nil && after != before)
      {
        return "hard state \(before) was durable, but \(after) was recovered"
      }
      if lossRecord != nil, recovered.lossRecord == nil {
        return "a durable loss record is missing after recovery"
      }
      if let before = lossRecord, let after = recovered.lossRecord, !after.covers(before) {
        return "recovery narrowed the loss record from \(before) to \(after)"
      }
      return nil
    }

    /// Describes the durable entries missing from `recovered`, or returns `nil` if all of them
    /// survived.
    func entryLoss(in recovered: DurableLog) -> String? {
      // Recovery may discard the log in favor of a received snapshot that conflicts with the log.
      // This does not count as a loss.
      let start = recovered.terms.firstIndex - 1
      if let term = terms.term(at: start), term != recovered.terms.previousTerm { return nil }
      if recovered.durableIndex < durableIndex {
        return
          "entry \(durableIndex) was durable, but the recovered log ends at \(recovered.durableIndex)"
      }
      if durableIndex > start, let term = terms.term(at: durableIndex),
        recovered.terms.term(at: durableIndex) != term
      {
        return "entry \(durableIndex) was durable with term \(term), but its recovered term differs"
      }
      return nil
    }

    /// Returns whether the entry is in the log, even if it is not yet known to be durable.
    func stores(_ entry: LogPosition) -> Bool {
      entry.index >= terms.firstIndex && terms.term(at: entry.index) == entry.term
    }

    func contains(_ index: LogIndex, term: Term) -> Bool {
      index < terms.firstIndex || (index <= durableIndex && terms.term(at: index) == term)
    }
  }

  init(_ id: NodeID, clockRate: UInt64) {
    self.id = id
    self.clockRate = clockRate
  }

  var isUp: Bool { box != nil }
  /// The running node. Accessing it while the member is down traps.
  var node: Node {
    _read { yield box!.node }
    _modify { yield &box!.node }
  }

  var status: Status { node.status }
  /// The active configuration, or the last known one if the node is down.
  var configuration: Configuration { isUp ? status.configuration.configuration : lastConfiguration }

  /// The node's state after its last step, cached because `Node` is large and costly to access.
  private(set) var observation = NodeObservation()

  /// The loss record that the node started with, or `nil` once the node has changed or cleared it.
  private(set) var startupLossRecord: LossRecord?

  func updateObservation() {
    observation = NodeObservation(node)
    if startupLossRecord != observation.lossRecord { startupLossRecord = nil }
  }

  // MARK: Time

  func localTime(_ time: UInt64) -> Duration {
    .nanoseconds(Int64(clockOffset + time * clockRate / 1000))
  }

  /// Returns the simulation time at which the local clock reaches `deadline`.
  func simulationTime(_ deadline: Duration) -> UInt64 {
    let (seconds, attoseconds) = deadline.components
    let local = UInt64(seconds) * 1_000_000_000 + UInt64(attoseconds) / 1_000_000_000
    return local <= clockOffset ? 0 : ((local - clockOffset) * 1000 + clockRate - 1) / clockRate + 1
  }

  /// Returns whether clock drift makes `deadline` expire at least 1 ms early or late.
  func isShiftedByDrift(_ deadline: Duration, from time: UInt64) -> Bool {
    guard clockRate != 1000 else { return false }
    let (seconds, attoseconds) = (deadline - localTime(time)).components
    let withoutDrift =
      time + UInt64(clamping: seconds * 1_000_000_000 + attoseconds / 1_000_000_000)
    let withDrift = simulationTime(deadline)
    return max(withDrift, withoutDrift) - min(withDrift, withoutDrift) >= 1_000_000
  }

  func jumpClockForward(_ nanoseconds: UInt64) { clockOffset += nanoseconds }

  /// Sets the clock back, by no more than it has previously jumped forward.
  ///
  /// - Returns: The size of the jump in nanoseconds.
  func jumpClockBack(_ nanoseconds: UInt64) -> UInt64 {
    let distance = min(clockOffset, nanoseconds)
    clockOffset -= distance
    return distance
  }

  // MARK: Lifecycle

  func nextRequestID() -> RequestID {
    lastRequestID += 1
    pendingRequests.insert(lastRequestID)
    return RequestID(rawValue: lastRequestID)
  }

  /// The current durable state, or the last known one if the node is down.
  var durableLog: DurableLog {
    guard let box else { return lastDurable }
    return DurableLog(of: box.node)
  }

  func start(_ node: consuming Node) {
    box = NodeBox(node)
    startupLossRecord = self.node.lossRecord
    previousLog = SimulatedMember.emptyLog
    damageAtExit = nil
    isHalted = false
    isClosing = false
  }

  /// Terminates the process, abandoning its pending requests and disk jobs.
  func stop() {
    lastDurable = durableLog
    lastConfiguration = configuration
    box = nil
    boot += 1
    timerDeadline = nil
    // In production, request IDs restart at 1 on each boot. Simulate the worst case by reusing the
    // IDs of pending requests, whose replies may still be in flight.
    lastRequestID = (pendingRequests.min() ?? 1) - 1
    pendingRequests = []
    isApplying = false
    applyTarget = 0
    pausedUntil = 0
    lanes = MemberLanes()
  }

  /// Records that durable data was lost, so later recoveries are not expected to find it.
  func recordDataLoss() {
    statesBeforeLoss.append(lastDurable)
    lastDurable = DurableLog()
  }

  /// Whether injected damage or garbage from a power loss justifies a loss record.
  var mayHaveLossRecord: Bool { (damage?.loss ?? .nothing) > .nothing }

  /// A suffix for failure reports that describes the outstanding damage, if any.
  var damageSummary: String { damage.map { " (damage: \($0.changes), may lose \($0.loss))" } ?? "" }

  func rememberDisk() { earlierDisks = earlierDisks.suffix(5) + [disk.state] }

  /// Stops the node and replaces its disk with an empty one.
  func wipe() {
    stop()
    recordDataLoss()
    wasWiped = true
    damage = nil
    earlierDisks = []
    disk = SimulatedDisk()
    stateMachine = SimulatedStateMachine()
  }

  func beginJob(_ lane: NodeLane, _ job: DiskJob) { lanes.begin(lane, job, disk) }

  /// Starts writing `capturedState` to a snapshot file.
  func beginSnapshot(_ header: SnapshotHeader) {
    guard let state = capturedState.take() else { preconditionFailure("no state was captured") }
    var writer = SnapshotWriter()
    var steps = writer.begin(header)
    for start in stride(from: 0, to: state.count, by: 1000) {
      steps += writer.add(state[start..<min(start + 1000, state.count)])
    }
    steps += writer.finish()
    pendingSnapshot = (header.uid, writer.bytes)
    beginJob(.capture, DiskJob(id: JobID(0), steps: steps))
  }

  /// Returns the event that reports the result of the snapshot write to the node.
  func finishSnapshot(_ error: StorageError?) -> NodeEvent {
    guard let (uid, bytes) = pendingSnapshot.take() else {
      preconditionFailure("no pending snapshot")
    }
    return .snapshotSaved(uid, error.map { .failure($0) } ?? .success(bytes))
  }

  /// Executes the next step of the lane's job.
  ///
  /// - Returns: The job's ID and any failure if the job has ended, or `nil` otherwise.
  func stepDisk(_ lane: NodeLane) -> (JobID, StepFailure?)? { lanes.step(lane) }
}

extension LossRecord {
  /// Returns whether this record accounts for every entry that `other` accounts for.
  func covers(_ other: LossRecord) -> Bool {
    guard let upperBound else { return term >= other.term }
    return term >= other.term && other.upperBound.map { $0 <= upperBound } == true
  }
}

/// The node state that the simulator samples after each step.
struct NodeObservation {
  var role = RoleKind.follower
  var term: Term = 0
  var last = LogPosition()
  var commit: LogIndex = 0
  var durable: LogIndex = 0
  var configurationIndex: LogIndex = 0
  var lossRecord: LossRecord?
  /// Whether the disk holds a loss record. This stays `true` until the record's removal is durable.
  var hasDurableLossRecord = false
  var deadline: Duration?

  init() {}

  init(_ node: borrowing Node) {
    role = node.roleKind
    term = node.term
    last = node.lastPosition
    commit = node.commitIndex
    durable = node.durableIndex
    configurationIndex = node.configurationIndex
    lossRecord = node.lossRecord
    hasDurableLossRecord = node.durableLossRecord != nil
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
    var stepIndex = 0
    var executor: DiskExecutor

    init(_ disk: SimulatedDisk) { executor = DiskExecutor(directory: disk) }

    func step() -> (JobID, StepFailure?)? {
      guard let job else { return nil }
      if stepIndex < job.steps.count {
        if let failure = executor.execute([job.steps[stepIndex]]) {
          self.job = nil
          return (job.id, failure)
        }
        stepIndex += 1
      }
      guard stepIndex >= job.steps.count else { return nil }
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
    state.stepIndex = 0
    lanes[lane.rawValue] = state
  }

  func isBusy(_ lane: NodeLane) -> Bool { lanes[lane.rawValue]?.job != nil }

  func step(_ lane: NodeLane) -> (JobID, StepFailure?)? { lanes[lane.rawValue]?.step() }

  /// Returns the lane's next step without executing it, or `nil` if there is none.
  func nextStep(_ lane: NodeLane) -> DiskStep? {
    guard let state = lanes[lane.rawValue], let job = state.job, state.stepIndex < job.steps.count
    else { return nil }
    return job.steps[state.stepIndex]
  }
}
