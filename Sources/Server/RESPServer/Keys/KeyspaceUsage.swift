import RESPKeyspace
import Synchronization

/// Publishes the size and the next deadline of the keyspace from the state machine lane to other threads.
package final class KeyspaceUsage: Sendable {
  private let current = Atomic(0)
  private let peak = Atomic(0)
  private let limit = Atomic(Int.max)
  private let deadline = Atomic(Int64.max)
  private let deadlineObserver = Mutex<(@Sendable () -> Void)?>(nil)
  /// Whether a snapshot is keeping old values in memory in addition to `bytes`.
  let isWritingSnapshot = Atomic(false)

  package init() {}

  /// The memory of the keyspace after the latest applied entry.
  package var bytes: Int { current.load(ordering: .relaxed) }
  /// The size up to which the process has memory for the keyspace. The owner of the process may
  /// measure and set it. It limits the writes that this node proposes, and never influences apply.
  package var bytesMax: Int {
    get { limit.load(ordering: .relaxed) }
    set { limit.store(newValue, ordering: .relaxed) }
  }
  /// The highest value of `bytes` since the process started.
  var peakBytes: Int { peak.load(ordering: .relaxed) }

  /// `Keyspace.nextDeadline` after the latest applied entry.
  var nextDeadline: Int64? {
    let time = deadline.load(ordering: .relaxed)
    return time == .max ? nil : time
  }

  /// Calls `observer` now, and whenever `nextDeadline` becomes earlier.
  func onEarlierDeadline(_ observer: @escaping @Sendable () -> Void) {
    deadlineObserver.withLock { $0 = observer }
    observer()
  }

  /// Call this only on the state machine lane.
  func publish(_ keyspace: borrowing Keyspace) {
    let (bytes, time) = (keyspace.usedBytes, keyspace.nextDeadline ?? .max)
    current.store(bytes, ordering: .relaxed)
    if bytes > peakBytes { peak.store(bytes, ordering: .relaxed) }
    let previous = deadline.load(ordering: .relaxed)
    deadline.store(time, ordering: .relaxed)
    if time < previous { deadlineObserver.withLock { $0 }?() }
  }
}
