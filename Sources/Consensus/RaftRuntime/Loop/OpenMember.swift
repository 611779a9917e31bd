import DequeModule
import LogFormat
import RaftNode

/// The `Node`, together with the runtime state that exists only while its log is open.
///
/// One thread at a time accesses it: first the lane that opens the log, then the event loop.
final class OpenMember: @unchecked Sendable {
  /// The state that each event modifies. One exclusivity check covers all of it.
  private struct Stepper: ~Copyable {
    var node: Node
    var postponed = Deque<NodeEvent>()
    /// Reused by every step to avoid allocations.
    var effects: [NodeEffect] = []

    mutating func step(_ event: consuming NodeEvent, at now: Duration) -> [NodeEffect] {
      effects.removeAll(keepingCapacity: true)
      node.step(event, at: now, into: &effects)
      return effects
    }
  }

  private var stepper: Stepper
  var node: Node { _read { yield stepper.node } }
  let applyScheduler: ApplyScheduler
  let snapshots: SnapshotCoordinator
  let membership: MembershipCoordinator
  let retention: RetentionEnforcer
  let comparisons: ComparisonCoordinator
  let digester: ReplicaDigester
  let versions: VersionCoordinator
  let archiver: Archiver?
  /// Set if the node runs on a `SharedHost`.
  var sleep: SleepCoordinator?
  /// The capacity of the disk at the start, which limits requests until the first periodic measurement.
  var openingCapacity: Int?
  /// The control entries that become `Node.openingPayload` when the node starts to run.
  var openingEntries: [ControlEntry] = []
  var scrubs = ScrubRequests()
  var damage = DamageTracker()
  /// The timer for `Node.deadline`.
  var timer = TimerCoalescer()
  /// Whether a timer will call `releaseWriter`.
  var isReleaseScheduled = false
  /// True while the effects of an event are being dispatched.
  var isStepping = false
  /// True once the node has left the `member` stage. This is cheaper to check than the stage.
  var isStopped = false

  init(
    _ node: consuming Node, applyScheduler: ApplyScheduler, snapshots: SnapshotCoordinator,
    membership: MembershipCoordinator, retention: RetentionEnforcer,
    comparisons: ComparisonCoordinator, digester: ReplicaDigester, versions: VersionCoordinator,
    archiver: Archiver?
  ) {
    stepper = Stepper(node: node)
    self.applyScheduler = applyScheduler
    self.snapshots = snapshots
    self.membership = membership
    self.retention = retention
    self.comparisons = comparisons
    self.digester = digester
    self.versions = versions
    self.archiver = archiver
  }

  /// The node's storage status, completed with the state that only the runtime has.
  var storage: StorageStatus {
    var storage = node.storage
    storage.damagedFiles = damage.listedFiles
    storage.unrepairedFileCount = damage.unrepaired.count
    if applyScheduler.unreadableIndex > node.applied { storage.isBlockedOnRepair = true }
    storage.epochs = applyScheduler.applier.epochs
    storage.archive = archiver?.currentStatus(of: self)
    return storage
  }

  /// See `Node.firstPinned`.
  var firstPinned: LogIndex {
    get { node.firstPinned }
    set { stepper.node.firstPinned = newValue }
  }

  /// See `Node.archiveHold`.
  var archiveHold: ArchiveHold {
    get { node.archiveHold }
    set { stepper.node.archiveHold = newValue }
  }

  /// See `Node.unindexedSegment`.
  func record(_ batches: [BatchLocation], of segment: UID) {
    stepper.node.record(batches, of: segment)
  }

  /// See `Node.heldBatchBytesMin`.
  func holdWriter(fromBatchBytes bytes: Int) { stepper.node.heldBatchBytesMin = bytes }

  /// See `Node.isWriterHeld`.
  func releaseWriter() { (stepper.node.isWriterHeld, isReleaseScheduled) = (false, false) }

  /// See `Node.clock`.
  var clock: LogClock {
    get { node.clock }
    set { stepper.node.clock = newValue }
  }

  /// See `Node.openingPayload`.
  var openingPayload: Bytes? {
    get { node.openingPayload }
    set { stepper.node.openingPayload = newValue }
  }

  /// Handles a comparison message from a member, which may be this node.
  func receive(_ message: ComparisonMessage, from sender: NodeID) {
    switch message {
    case .request(let id, let index):
      digester.answer(sender, about: id, index: index, applied: node.applied)
    case .answer(let id, let answer): comparisons.record(answer, about: id, from: sender)
    case .verdict(let index, let differing):
      comparisons.recordVerdict(at: index, differing: differing)
    }
  }

  /// Passes an event to the node and returns its effects.
  func step(_ event: consuming NodeEvent, at now: Duration) -> [NodeEffect] {
    stepper.step(event, at: now)
  }

  /// Queues an event that arrives while `isStepping` is true.
  func postpone(_ event: consuming NodeEvent) { stepper.postponed.append(event) }

  /// Passes the oldest postponed event to the node, if there is one, and returns its effects.
  func stepPostponed(at now: @autoclosure () -> Duration) -> [NodeEffect]? {
    stepper.postponed.popFirst().map { step($0, at: now()) }
  }
}
