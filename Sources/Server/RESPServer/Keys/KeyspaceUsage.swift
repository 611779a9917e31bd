import Synchronization

/// Publishes `Keyspace.usedBytes` from the state machine lane to other threads.
package final class KeyspaceUsage: Sendable {
  private let current = Atomic(0)
  private let peak = Atomic(0)
  private let limit = Atomic(Int.max)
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

  /// Call this only on the state machine lane.
  func publish(_ bytes: Int) {
    current.store(bytes, ordering: .relaxed)
    if bytes > peakBytes { peak.store(bytes, ordering: .relaxed) }
  }
}
