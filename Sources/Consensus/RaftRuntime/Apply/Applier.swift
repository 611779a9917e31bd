// Applier: a state machine on its thread, and who waits for it.
//
// What must always hold: everything in here happens on the machine's lane; entries are applied once each, in order;
// whoever waits gets one answer; a machine that failed is not looked at again: nobody knows what it has.

import LogBuffers
package import LogFormat
package import LogStorage
import Raft
package import RaftNode

/// What a node does with its state machine, whatever that is; on its lane.
package protocol AnyApplier: AnyObject, Sendable {
  /// Begins with what the machine has by itself, or with the snapshot if that is further.
  ///
  /// - Returns: the last entry that it has.
  func open(_ snapshot: SnapshotFile?) throws -> LogIndex
  /// - Returns: the last entry that it has now.
  func apply(_ batches: [StoredBatch]) throws -> LogIndex
  func restore(_ snapshot: SnapshotFile) throws
  /// Entries of this node's users are committed: what do they give? They are told once that is known.
  ///
  /// - Parameter proposers: Each must be a `ProposalWaiter<Machine.Output>`. This is not checked.
  @unsafe func expect(_ proposers: [AnyProposalWaiter], since time: Duration)
  /// Lets somebody look as soon as the machine has everything up to `index`.
  ///
  /// - Parameter readers: Each must be a `ReadWaiter<Machine>`. This is not checked.
  @unsafe func read(_ readers: [AnyReadWaiter], at index: LogIndex, since time: Duration)
  /// - Parameter hasSentTimeoutNow: somebody wants one, whatever it leaves out.
  /// - Returns: nil where none is to be taken.
  func capture(isAsked: Bool) throws -> (LogIndex, StateCapture)?
  /// Who has waited since then for an entry behind `index` waits no longer: it does not come.
  func giveUp(behind index: LogIndex, since time: Duration)
  /// The node is over: nobody waits any longer.
  func end()
}

package final class Applier<Machine: StateMachine>: AnyApplier, @unchecked Sendable {
  /// Nil once it has failed.
  private var machine: Machine?
  private var applied: LogIndex = 0
  private var proposers: [LogIndex: AnyProposalWaiter] = [:]
  /// Behind this one nobody waits for what an entry gives.
  private var lastExpected: LogIndex = 0
  private var readers: [AnyReadWaiter] = []
  private var isOver = false

  package init(_ machine: sending Machine) { self.machine = machine }

  package func open(_ snapshot: SnapshotFile?) throws -> LogIndex {
    applied = machine?.appliedIndex ?? 0
    if let snapshot, snapshot.info.position.index > applied { try restore(snapshot) }
    return applied
  }

  package func apply(_ batches: [StoredBatch]) throws -> LogIndex {
    try change { machine in
      let before = applied
      for stored in batches {
        var reader = try stored.batch.reader(in: stored.indices)
        while let entry = try reader.next() {
          let index = entry.index
          guard index > applied else { continue }
          precondition(index == applied + 1, "an entry is missing")
          try apply(entry, to: &machine)
          applied = index
        }
      }
      if applied > before { try machine.didApplyBatch(at: applied) }
    }
    answerReaders()
    return applied
  }

  private func apply(_ entry: consuming Entry, to machine: inout Machine) throws {
    guard entry.kind == .data else { return }
    if entry.index <= lastExpected, try applyAwaited(entry, to: &machine) { return }
    _ = try machine.apply(entry.committed(isAwaited: false))
  }

  /// Applies an entry if somebody here waits for what it gives, and tells. Apart from the others: on most nodes nobody does,
  /// and to look up the type of what it gives takes longer than many a command.
  ///
  /// - Returns: false where nobody waits, and nothing was done.
  @inline(never)
  private func applyAwaited(_ entry: Entry, to machine: inout Machine) throws -> Bool {
    guard let proposer = proposers.removeValue(forKey: entry.index) else { return false }
    let output: Machine.Output
    do {
      output = try machine.apply(entry.committed(isAwaited: true))
    } catch {
      // It is told when the node has ended, like the others.
      proposers[entry.index] = proposer
      throw error
    }
    unsafe unsafeDowncast(proposer, to: ProposalWaiter<Machine.Output>.self).succeed(output)
    return true
  }

  package func restore(_ snapshot: SnapshotFile) throws {
    let index = snapshot.info.position.index
    // An entry for which it came could be read after all.
    guard index > applied else { return }
    try change { machine in
      var state = StateReader(snapshot.stateReader)
      try machine.restore(&state)
      try machine.didApplyBatch(at: index)
    }
    applied = index
    // What these entries gave another node knows.
    giveUpProposers { $0.index <= applied }
    answerReaders()
  }

  package func capture(isAsked: Bool) throws -> (LogIndex, StateCapture)? {
    guard let machine else { throw MachineFailed() }
    guard isAsked || machine.allowsAutomaticSnapshots else { return nil }
    return (applied, try machine.capture())
  }

  /// Lets the machine go on; one that throws is gone.
  private func change(_ body: (inout Machine) throws -> Void) throws {
    guard var changing = machine.take() else { throw MachineFailed() }
    try body(&changing)
    machine = changing
  }

  // MARK: Who waits

  @unsafe package func expect(_ awaited: [AnyProposalWaiter], since time: Duration) {
    for proposer in awaited {
      let index = proposer.index
      // A node that heard late of its own entry has applied it by now, or ended.
      guard index > applied, !isOver else {
        proposer.fail(.outputUnknown(at: index))
        continue
      }
      proposer.since = time
      lastExpected = max(lastExpected, index)
      proposers[index] = proposer
    }
  }

  @unsafe package func read(
    _ awaited: [AnyReadWaiter], at index: LogIndex, since time: Duration
  ) {
    guard !isOver, let machine else {
      for reader in awaited { reader.fail(.stopped) }
      return
    }
    guard index > applied else { return answer(awaited, machine) }
    for reader in awaited { (reader.index, reader.since) = (index, time) }
    readers += awaited
  }

  private func answer(_ ready: [AnyReadWaiter], _ machine: Machine) {
    for reader in ready {
      unsafe unsafeDowncast(reader, to: ReadWaiter<Machine>.self).succeed(machine)
    }
  }

  private func answerReaders() {
    guard !readers.isEmpty, let machine else { return }
    let ready = readers.filter { $0.index <= applied }
    readers.removeAll { $0.index <= applied }
    answer(ready, machine)
  }

  private func refuseReaders(
    _ error: ReplicatedLogError, where isLost: (AnyReadWaiter) -> Bool
  ) {
    let lost = readers.filter(isLost)
    readers.removeAll(where: isLost)
    for reader in lost { reader.fail(error) }
  }

  package func giveUp(behind index: LogIndex, since time: Duration) {
    let isLost = { (waiter: EntryWaiter) in waiter.index > index && waiter.since <= time }
    giveUpProposers(where: isLost)
    refuseReaders(.behind, where: isLost)
  }

  package func end() {
    isOver = true
    giveUpProposers { _ in true }
    refuseReaders(.stopped) { _ in true }
  }

  private func giveUpProposers(where isLost: (AnyProposalWaiter) -> Bool) {
    for (index, proposer) in proposers where isLost(proposer) {
      proposers[index] = nil
      proposer.fail(.outputUnknown(at: index))
    }
  }
}

extension Entry {
  fileprivate consuming func committed(isAwaited: Bool) -> CommittedEntry {
    CommittedEntry(index: index, term: term, payload: payload, isAwaited: isAwaited)
  }
}

private struct MachineFailed: Error, CustomStringConvertible {
  var description: String { "the state machine has failed before" }
}
