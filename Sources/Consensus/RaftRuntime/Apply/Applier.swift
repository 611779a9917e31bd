import LogBuffers
package import LogFormat
package import LogStorage
import Raft
package import RaftNode

/// An `Applier` whose state machine type is erased. Call it only on the state machine's lane.
package protocol AnyApplier: AnyObject, Sendable {
  /// Restores the snapshot at startup, if it is newer than the state machine's own state.
  ///
  /// - Returns: The index of the last applied entry.
  func open(_ snapshot: SnapshotFile?) throws -> LogIndex
  /// Applies the entries that have not been applied yet, and returns the new applied index.
  func apply(_ batches: [StoredBatch]) throws -> LogIndex
  func restore(_ snapshot: SnapshotFile) throws
  /// Registers proposers whose entries are committed. Each proposer receives the state machine's
  /// output when its entry is applied, or fails with `unknownOutput` if the entry was already
  /// applied.
  ///
  /// - Parameter proposers: Each must be a `ProposalWaiter<Machine.Output>`. This is not checked.
  @unsafe func register(_ proposers: [AnyProposalWaiter], since time: Duration)
  /// Completes the readers once the entry at `index` has been applied.
  ///
  /// - Parameter readers: Each must be a `ReadWaiter<Machine>`. This is not checked.
  @unsafe func read(_ readers: [AnyReadWaiter], at index: LogIndex, since time: Duration)
  /// Captures the state and its applied index for a snapshot.
  ///
  /// - Parameter isRequested: True for an explicit request, which the state machine cannot decline.
  /// - Returns: Nil if the state machine declines an automatic snapshot.
  func capture(isRequested: Bool) throws -> (LogIndex, StateCapture)?
  /// Fails each waiter whose entry comes after `index`, if its wait began at or before `time`.
  func expireWaiters(after index: LogIndex, since time: Duration)
  /// Fails all pending and future requests.
  func shutdown()
}

/// Owns a state machine, applies committed entries and completes the requests that wait for them.
///
/// Invariants:
/// - All mutable state is confined to the state machine's lane.
/// - Each entry is applied once, in log order, and each waiter completes exactly once.
/// - A state machine that throws during a mutation is discarded, because its state is unknown.
package final class Applier<Machine: StateMachine>: AnyApplier, @unchecked Sendable {
  /// Nil once the state machine has failed.
  private var machine: Machine?
  private var applied: LogIndex = 0
  private var proposers: [LogIndex: AnyProposalWaiter] = [:]
  /// The highest index for which a proposer has been registered. Entries after this index have no
  /// proposer, so they are applied without a lookup in `proposers`.
  private var lastAwaitedIndex: LogIndex = 0
  private var readers: [AnyReadWaiter] = []
  private var isShutDown = false

  package init(_ machine: sending Machine) { self.machine = machine }

  package func open(_ snapshot: SnapshotFile?) throws -> LogIndex {
    applied = machine?.appliedIndex ?? 0
    if let snapshot, snapshot.info.position.index > applied { try restore(snapshot) }
    return applied
  }

  package func apply(_ batches: [StoredBatch]) throws -> LogIndex {
    try mutate { machine in
      let previouslyApplied = applied
      for stored in batches {
        var reader = try stored.batch.reader(in: stored.indices)
        while let entry = try reader.next() {
          let index = entry.index
          guard index > applied else { continue }
          precondition(index == applied + 1, "entries must be applied without gaps")
          try apply(entry, to: &machine)
          applied = index
        }
      }
      if applied > previouslyApplied { try machine.didApplyBatch(at: applied) }
    }
    completeReadyReaders()
    // A state machine that persists its state can be ahead of a log that is still catching up.
    return min(applied, batches.last?.indices.upperBound ?? 0)
  }

  private func apply(_ entry: consuming Entry, to machine: inout Machine) throws {
    guard entry.kind == .data else { return }
    if entry.index <= lastAwaitedIndex, try applyAwaited(entry, to: &machine) { return }
    _ = try machine.apply(entry.committed(isAwaited: false))
  }

  /// Applies an entry that a local proposer waits for, and passes the output to the proposer.
  ///
  /// This method looks up the type metadata of the output, which can take longer than applying the
  /// command. It is never inlined, so that the common case, an entry without a proposer, does not
  /// pay for the lookup.
  ///
  /// - Returns: False, without applying the entry, if it has no proposer.
  @inline(never)
  private func applyAwaited(_ entry: Entry, to machine: inout Machine) throws -> Bool {
    guard let proposer = proposers.removeValue(forKey: entry.index) else { return false }
    let output: Machine.Output
    do {
      output = try machine.apply(entry.committed(isAwaited: true))
    } catch {
      // Keep the proposer registered, so that `shutdown` fails it.
      proposers[entry.index] = proposer
      throw error
    }
    unsafe unsafeDowncast(proposer, to: ProposalWaiter<Machine.Output>.self).succeed(output)
    return true
  }

  package func restore(_ snapshot: SnapshotFile) throws {
    let index = snapshot.info.position.index
    // Ignore a snapshot that is not ahead of the state machine. This can happen if the node
    // requested the snapshot because an entry was unreadable, but has since been able to apply that
    // entry.
    guard index > applied else { return }
    try mutate { machine in
      var state = StateReader(snapshot.stateReader)
      try machine.restore(&state)
      try machine.didApplyBatch(at: index)
    }
    applied = index
    // Fail the proposers whose entries the snapshot covers. This node did not apply those entries,
    // so it has no outputs for them.
    failProposers { $0.index <= applied }
    completeReadyReaders()
  }

  package func capture(isRequested: Bool) throws -> (LogIndex, StateCapture)? {
    guard let machine else { throw StateMachineUnavailable() }
    guard isRequested || machine.allowsAutomaticSnapshots else { return nil }
    return (applied, try machine.capture())
  }

  /// Mutates the state machine, and discards it if `body` throws.
  private func mutate(_ body: (inout Machine) throws -> Void) throws {
    guard var current = machine.take() else { throw StateMachineUnavailable() }
    try body(&current)
    machine = current
  }

  // MARK: Waiters

  @unsafe package func register(_ waiters: [AnyProposalWaiter], since time: Duration) {
    for proposer in waiters {
      let index = proposer.index
      // The commit notification may arrive after the entry was applied or the node stopped.
      guard index > applied, !isShutDown else {
        proposer.fail(.outputUnknown(at: index))
        continue
      }
      proposer.waitingSince = time
      lastAwaitedIndex = max(lastAwaitedIndex, index)
      proposers[index] = proposer
    }
  }

  @unsafe package func read(
    _ waiters: [AnyReadWaiter], at index: LogIndex, since time: Duration
  ) {
    guard !isShutDown, let machine else {
      for reader in waiters { reader.fail(.stopped) }
      return
    }
    guard index > applied else { return completeReaders(waiters, machine) }
    for reader in waiters { (reader.index, reader.waitingSince) = (index, time) }
    readers += waiters
  }

  private func completeReaders(_ ready: [AnyReadWaiter], _ machine: Machine) {
    for reader in ready {
      unsafe unsafeDowncast(reader, to: ReadWaiter<Machine>.self).succeed(machine)
    }
  }

  private func completeReadyReaders() {
    guard !readers.isEmpty, let machine else { return }
    let ready = readers.filter { $0.index <= applied }
    readers.removeAll { $0.index <= applied }
    completeReaders(ready, machine)
  }

  private func failReaders(
    _ error: ReplicatedLogError, where shouldFail: (AnyReadWaiter) -> Bool
  ) {
    let failed = readers.filter(shouldFail)
    readers.removeAll(where: shouldFail)
    for reader in failed { reader.fail(error) }
  }

  package func expireWaiters(after index: LogIndex, since time: Duration) {
    let shouldFail = { (waiter: EntryWaiter) in waiter.index > index && waiter.waitingSince <= time
    }
    failProposers(where: shouldFail)
    failReaders(.notReplicating, where: shouldFail)
  }

  package func shutdown() {
    isShutDown = true
    failProposers { _ in true }
    failReaders(.stopped) { _ in true }
  }

  private func failProposers(where shouldFail: (AnyProposalWaiter) -> Bool) {
    // Use log order, because the order of a dictionary would make simulations irreproducible.
    for index in proposers.filter({ shouldFail($0.value) }).keys.sorted() {
      proposers.removeValue(forKey: index)?.fail(.outputUnknown(at: index))
    }
  }
}

extension Entry {
  fileprivate consuming func committed(isAwaited: Bool) -> CommittedEntry {
    CommittedEntry(index: index, term: term, payload: payload, isAwaited: isAwaited)
  }
}

private struct StateMachineUnavailable: Error, CustomStringConvertible {
  var description: String { "the state machine is unavailable after an earlier failure" }
}
