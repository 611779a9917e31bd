import DequeModule
import LogFormat
import RaftNode

/// The `Node`, together with the runtime state that exists only while its log is open.
///
/// One thread at a time accesses it: first the lane that opens the log, then the event loop.
final class MemberNode: @unchecked Sendable {
  private(set) var node: Node
  let applyScheduler: ApplyScheduler
  let snapshots: SnapshotCoordinator
  let membership: MembershipCoordinator
  let retention: RetentionEnforcer
  let archiver: Archiver?
  var scrubs = ScrubRequests()
  var damage = DamageTracker()
  /// The timer for `Node.deadline`.
  var timer = TimerCoalescer()
  private var events = Deque<NodeEvent>()
  private var isStepping = false
  /// Reused by every step to avoid allocations.
  private var effects: [NodeEffect] = []

  init(
    _ node: consuming Node, applyScheduler: ApplyScheduler, snapshots: SnapshotCoordinator,
    membership: MembershipCoordinator, retention: RetentionEnforcer, archiver: Archiver?
  ) {
    self.node = node
    self.applyScheduler = applyScheduler
    self.snapshots = snapshots
    self.membership = membership
    self.retention = retention
    self.archiver = archiver
  }

  /// The node's storage status, completed with the state that only the runtime has.
  var storage: StorageStatus {
    var storage = node.storage
    storage.damagedFiles = damage.listedFiles
    storage.unrepairedFileCount = damage.unrepaired.count
    if applyScheduler.unreadableIndex > node.applied { storage.isBlockedOnRepair = true }
    storage.archive = archiver?.currentStatus(of: self)
    return storage
  }

  /// See `Node.firstPinned`.
  var firstPinned: LogIndex {
    get { node.firstPinned }
    set { node.firstPinned = newValue }
  }

  /// See `Node.archiveHold`.
  var archiveHold: ArchiveHold {
    get { node.archiveHold }
    set { node.archiveHold = newValue }
  }

  /// Queues an event.
  ///
  /// - Returns: True if the caller must now drain the queue with `nextEvent`, or false if a caller
  ///   further up the stack is already doing so.
  func enqueue(_ event: consuming NodeEvent) -> Bool {
    events.append(event)
    return !exchange(&isStepping, with: true)
  }

  /// Removes and returns the oldest queued event. If the queue is empty, returns nil, and the next
  /// caller of `enqueue` becomes responsible for draining the queue.
  func nextEvent() -> NodeEvent? {
    if let event = events.popFirst() { return event }
    isStepping = false
    return nil
  }

  func step(_ event: consuming NodeEvent, at now: Duration) -> [NodeEffect] {
    effects.removeAll(keepingCapacity: true)
    node.step(event, at: now, into: &effects)
    return effects
  }
}
