import DequeModule
import Synchronization

/// Tracks the waiters that were passed to the state machine's lane, so that the event loop can fail
/// them while that lane is blocked. Thread-safe.
final class LaneWaiters: Sendable {
  /// Batches of waiters that complete roughly in order.
  private struct Queue<Waiter: EntryWaiter> {
    var batches = Deque<[Waiter]>()

    mutating func add(_ batch: [Waiter]) {
      removeCompleted()
      batches.append(batch)
    }

    mutating func removeCompleted() {
      while batches.first?.allSatisfy({ $0.isCompleted }) == true { batches.removeFirst() }
    }

    mutating func removeAll() -> [Waiter] { exchange(&batches, with: []).flatMap { $0 } }
  }

  private struct State {
    var proposers = Queue<AnyProposalWaiter>()
    var readers = Queue<AnyReadWaiter>()
    /// Kept apart from `readers`, behind which they would accumulate.
    var localReaders = Queue<AnyReadWaiter>()
    var isLaneBlocked = false
  }

  /// The proposers whose entries are committed, and that the lane has not taken yet.
  let newProposers = Mailbox<AnyProposalWaiter>()
  private let state = Mutex(State())

  /// Removes and returns `newProposers`, and keeps tracking them.
  func takeNewProposers() -> [AnyProposalWaiter] {
    let batch = newProposers.takeAll()
    state.withLock { $0.proposers.add(batch) }
    return batch
  }

  /// Tracks readers and returns true. If the lane is blocked, fails them and returns false.
  func admit(_ readers: [AnyReadWaiter], areLocal: Bool) -> Bool {
    let isAdmitted = state.withLock { state in
      guard !state.isLaneBlocked else { return false }
      if areLocal { state.localReaders.add(readers) } else { state.readers.add(readers) }
      return true
    }
    if !isAdmitted { for reader in readers { reader.fail(.stateMachineStalled) } }
    return isAdmitted
  }

  /// Forgets the completed waiters, and fails the others if the lane is blocked.
  func update(isLaneBlocked: Bool) {
    let (proposers, readers) = state.withLock { state -> ([AnyProposalWaiter], [AnyReadWaiter]) in
      state.isLaneBlocked = isLaneBlocked
      state.proposers.removeCompleted()
      state.readers.removeCompleted()
      state.localReaders.removeCompleted()
      guard isLaneBlocked else { return ([], []) }
      return (
        state.proposers.removeAll() + newProposers.takeAll(),
        state.readers.removeAll() + state.localReaders.removeAll()
      )
    }
    for proposer in proposers { proposer.fail(.outputUnknown(at: proposer.index)) }
    for reader in readers { reader.fail(.stateMachineStalled) }
  }
}
