public import LogFormat
import Synchronization

/// A node's view of which member leads the cluster.
///
/// The view can be stale: a partitioned leader takes up to one election timeout to step down, and a
/// paused process takes longer. Use `term` as a fencing token for actions that only one node may
/// take.
public struct Leadership: Hashable, Sendable {
  /// The current Raft term. At most one node is the leader in each term.
  public internal(set) var term: Term = 0
  /// The ID of the leader, or `nil` if this node knows of none.
  public internal(set) var leader: NodeID?
  /// Whether this node is the leader and has applied all entries of earlier terms.
  public internal(set) var isLeader = false
}

/// Publishes the latest `Leadership` of a node to any number of tasks.
package final class LeadershipPublisher: Sendable {
  private struct State {
    var value = Leadership()
    /// Completed at the next change, or `nil` once the node has stopped.
    var change: Promise<Void, Never>? = Promise()
  }

  private let state = Mutex(State())

  package init() {}

  package var current: Leadership { state.withLock { $0.value } }

  func publish(_ value: Leadership) {
    state.withLock { exchange(&$0, with: State(value: value)) }.change?.succeed(())
  }

  /// Publishes that there is no leader, as the final value.
  package func finish() {
    let final = State(value: Leadership(term: current.term), change: nil)
    state.withLock { exchange(&$0, with: final) }.change?.succeed(())
  }

  /// Waits for a value that differs from `previous`. Returns `nil` if there will be none, or if the
  /// task is cancelled.
  package func next(after previous: Leadership?) async -> Leadership? {
    while !Task.isCancelled {
      let state = state.withLock { $0 }
      if state.value != previous { return state.value }
      guard await state.change?.resultUnlessCancelled() != nil else { break }
    }
    return nil
  }
}
