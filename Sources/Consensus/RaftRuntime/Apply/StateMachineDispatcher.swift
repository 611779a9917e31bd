import LogBuffers
import LogFormat
import Raft
import RaftNode

/// Dispatches commands and reads to the state machine, from any thread. Concurrent reads share one
/// ReadIndex request and one wake-up of the state machine's lane.
///
/// Invariants:
/// - Commands are proposed in submission order. Linearizable reads request their read index in
///   submission order. Reads are not ordered relative to commands that are still pending.
/// - When a proposal is reported as committed, its proposer is passed to the applier before any
///   further entries, so that the proposer can receive its entry's output.
final class StateMachineDispatcher: Sendable {
  private let loop: NodeDriver
  /// The same object as `loop.proposals`. Storing it here saves a retain for every proposal.
  private let proposals: ProposalPipeline
  private let host: any NodeHost
  private let applier: Applier
  private let waiters: LaneWaiters
  /// Readers that need a read index.
  private let readers = Mailbox<AnyReadWaiter>()

  init(_ loop: NodeDriver, host: any NodeHost, applier: Applier) {
    self.loop = loop
    proposals = loop.proposals
    waiters = loop.waiters
    self.host = host
    self.applier = applier
  }

  /// Proposes a command and completes `proposer` with the state machine's output.
  func perform(_ command: Bytes, options: ProposalOptions, for proposer: AnyProposalWaiter) {
    let item = ProposalQueue.Item(payloads: [command], options: options) {
      [self] outcome in
      switch outcome.result {
      case .success(let position): register(proposer, at: position.index)
      case .failure(let error): proposer.fail(error)
      }
    }
    proposals.submit(item, context: loop)
  }

  /// Passes `proposer` to the applier to wait for the entry at `index`. Runs on the event loop.
  private func register(_ proposer: AnyProposalWaiter, at index: LogIndex) {
    proposer.index = index
    loop.stage.member?.applyScheduler.expedite(through: index)
    guard waiters.newProposers.add(proposer) else { return }
    let isScheduled = host.execute(on: .stateMachine) { [self] in
      unsafe applier.register(waiters.takeNewProposers(), since: host.now)
    }
    guard !isScheduled else { return }
    for proposer in waiters.takeNewProposers() { proposer.fail(.outputUnknown(at: proposer.index)) }
  }

  /// Completes `reader` once every entry that was committed before this call has been applied.
  func read(_ reader: AnyReadWaiter) {
    guard readers.add(reader) else { return }
    let isScheduled = host.execute { [self] in read(batch: readers.takeAll()) }
    if !isScheduled { Self.fail(readers.takeAll(), .stopped) }
  }

  /// Requests one read index for the whole batch. This is linearizable because every read in the
  /// batch began before the request.
  private func read(batch: [AnyReadWaiter]) {
    proposals.requestReadIndex(context: loop) { [self] result in
      switch result {
      case .success(let index): complete(batch, at: index)
      case .failure(let error): Self.fail(batch, error)
      }
    }
  }

  /// Completes `reader` once this node has applied the entries that it knows to be committed. Fails
  /// it with `notLeader` if the log is not open yet.
  func readCommitted(_ reader: AnyReadWaiter) {
    let isScheduled = host.execute { [self] in
      guard let member = loop.stage.member else {
        return reader.fail(loop.stage.isStopped ? .stopped : .starting)
      }
      complete([reader], at: member.applyScheduler.target)
      member.applyScheduler.applyPendingEntries(of: member)
    }
    if !isScheduled { reader.fail(.stopped) }
  }

  private func complete(_ readers: [AnyReadWaiter], at index: LogIndex) {
    guard waiters.admit(readers, areLocal: false) else { return }
    // The applier may make a read wait for entry 1. The wait must end if that entry cannot arrive.
    loop.stage.member?.applyScheduler.expedite(through: max(index, 1))
    let isScheduled = host.execute(on: .stateMachine) { [self] in
      unsafe applier.read(readers, at: index, since: host.now)
    }
    if !isScheduled { Self.fail(readers, .stopped) }
  }

  /// Completes `reader` with the current state, even if the log has not been replayed yet.
  func readLocally(_ reader: AnyReadWaiter) {
    let readers = [reader]
    guard waiters.admit(readers, areLocal: true) else { return }
    let isScheduled = host.execute(on: .stateMachine) { [applier] in
      unsafe applier.read(readers, at: 0, since: .zero)
    }
    if !isScheduled { reader.fail(.stopped) }
  }

  private static func fail(_ readers: [AnyReadWaiter], _ error: ReplicatedLogError) {
    for reader in readers { reader.fail(error) }
  }
}
