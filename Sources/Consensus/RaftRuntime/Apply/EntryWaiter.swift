package import LogFormat
import Synchronization

/// A request that waits until the state machine has applied an entry. It completes exactly once.
///
/// Queues and tables hold the non-generic subclasses `AnyProposalWaiter` and `AnyReadWaiter`. A
/// collection that is generic over the state machine would look up type metadata on every access,
/// which can take longer than applying a command.
///
/// A waiter needs no lock, because one thread at a time owns it. Ownership passes from the caller
/// to the state machine's lane, usually by way of the event loop. The exception is completion: the
/// event loop fails the waiters of a blocked lane, so only the first completion has an effect.
package class EntryWaiter: @unchecked Sendable {
  /// The index of the awaited entry.
  package final var index: LogIndex = 0
  /// The time at which the wait began.
  final var waitingSince = Duration.zero

  private let isClaimed = Atomic(false)

  fileprivate init() {}

  final var isCompleted: Bool { isClaimed.load(ordering: .relaxed) }

  /// Returns true for the first caller, who must complete the waiter.
  fileprivate final func claim() -> Bool { !isClaimed.exchange(true, ordering: .relaxed) }

  package func fail(_ error: ReplicatedLogError) {
    preconditionFailure("subclasses must override fail(_:)")
  }
}

/// A `ProposalWaiter` whose output type is erased.
package class AnyProposalWaiter: EntryWaiter, @unchecked Sendable {
  /// The index at which the command was applied, if the entry only repeats its idempotency key.
  final var originalIndex: LogIndex?
  /// The index at which the command took effect. Read it only after the waiter has succeeded.
  package final var commandIndex: LogIndex { originalIndex ?? index }

  /// Completes the waiter, which must be a `ProposalWaiter<Output>`.
  ///
  /// This method is never inlined, so that entries without a proposer do not pay for the lookup of
  /// that type's metadata.
  @unsafe @inline(never) final func succeed<Output>(unchecked output: Output) {
    unsafe unsafeDowncast(self, to: ProposalWaiter<Output>.self).succeed(output)
  }
}

/// A `ReadWaiter` whose state machine type is erased.
package class AnyReadWaiter: EntryWaiter, @unchecked Sendable {
  /// Completes the waiter, which must be a `ReadWaiter<Machine>`.
  @unsafe final func succeed<Machine>(unchecked machine: Machine) {
    unsafe unsafeDowncast(self, to: ReadWaiter<Machine>.self).succeed(machine)
  }
}

/// Waits for the applied index and the retained range of any kind of state.
final class SummaryWaiter: AnyReadWaiter, @unchecked Sendable {
  private let reply: Reply<AppliedState>
  /// See `AppliedState.record`.
  let key: Bytes?

  init(_ reply: Reply<AppliedState>, key: Bytes? = nil) { (self.reply, self.key) = (reply, key) }

  func succeed(_ state: AppliedState) { if claim() { reply.succeed(state) } }
  override func fail(_ error: ReplicatedLogError) { if claim() { reply.fail(error) } }
}

/// Waits for the state machine's output for a proposed entry.
package final class ProposalWaiter<Output>: AnyProposalWaiter, @unchecked Sendable {
  /// Nil after completion, because `LaneWaiters` would otherwise keep the result in memory.
  private var reply: (@Sendable (Result<Output, ReplicatedLogError>) -> Void)?

  package init(_ reply: consuming @escaping @Sendable (Result<Output, ReplicatedLogError>) -> Void)
  {
    self.reply = reply
  }

  func succeed(_ output: Output) { complete(.success(output)) }
  package override func fail(_ error: ReplicatedLogError) { complete(.failure(error)) }

  private func complete(_ result: Result<Output, ReplicatedLogError>) {
    guard claim() else { return }
    reply?(result)
    reply = nil
  }
}

/// Waits for read access to the state machine.
package final class ReadWaiter<Machine>: AnyReadWaiter, @unchecked Sendable {
  /// Nil after completion, because `LaneWaiters` would otherwise keep the result in memory.
  private var reply: (@Sendable (Result<Machine, ReplicatedLogError>) -> Void)?

  package init(_ reply: consuming @escaping @Sendable (Result<Machine, ReplicatedLogError>) -> Void)
  {
    self.reply = reply
  }

  func succeed(_ machine: Machine) { complete(.success(machine)) }
  package override func fail(_ error: ReplicatedLogError) { complete(.failure(error)) }

  private func complete(_ result: Result<Machine, ReplicatedLogError>) {
    guard claim() else { return }
    reply?(result)
    reply = nil
  }
}
