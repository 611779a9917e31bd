// StateMachineDispatcher: those who want something of a node's state machine, on their way to it. Those who come together go
// together: the leader is asked once for all who read, and the machine's thread is woken once.
//
// What must always hold: order is kept; the machine is told who waits for an entry before it is given that entry.

import LogBuffers
import LogFormat
import Raft

final class StateMachineDispatcher: Sendable {
  private let node: NodeLoop
  /// Their entries are committed.
  private let proposers = Mailbox<AnyProposalWaiter>()
  private let readers = Mailbox<AnyReadWaiter>()

  init(_ node: NodeLoop) { self.node = node }

  /// Appends an entry, and has the machine tell `proposer` what it makes of it.
  func perform(_ command: Bytes, fence: Term?, for proposer: AnyProposalWaiter) {
    node.submit(
      ProposalQueue.Item(payloads: [command], fence: fence) { [self] outcome in
        switch outcome.result {
        case .success(let position): expect(proposer, at: position.index)
        case .failure(let error): proposer.fail(error)
        }
      })
  }

  /// On the loop.
  private func expect(_ proposer: AnyProposalWaiter, at index: LogIndex) {
    proposer.index = index
    node.awaitsApplied(index)
    guard proposers.add(proposer) else { return }
    let isAsked = node.host.execute(on: .machine) { [self] in
      unsafe node.machine.expect(proposers.takeAll(), since: node.host.now)
    }
    guard !isAsked else { return }
    for proposer in proposers.takeAll() { proposer.fail(.outputUnknown(at: proposer.index)) }
  }

  /// Has `reader` look at the machine once that has everything that was done when this was called.
  func read(_ reader: AnyReadWaiter) {
    guard readers.add(reader) else { return }
    let isAsked = node.host.execute { [self] in readTogether(readers.takeAll()) }
    if !isAsked { Self.refuse(readers.takeAll()) }
  }

  /// An index that is found after all of them have come is right for each of them.
  private func readTogether(_ readers: [AnyReadWaiter]) {
    node.read { [node] index in
      switch index {
      case .success(let index):
        node.awaitsApplied(index)
        let isAsked = node.host.execute(on: .machine) {
          unsafe node.machine.read(readers, at: index, since: node.host.now)
        }
        if !isAsked { Self.refuse(readers) }
      case .failure(let error): for reader in readers { reader.fail(error) }
      }
    }
  }

  /// Has `reader` look at the machine as it is now.
  func readLocally(_ reader: AnyReadWaiter) {
    let isAsked = node.host.execute(on: .machine) { [node] in
      unsafe node.machine.read([reader], at: 0, since: .zero)
    }
    if !isAsked { Self.refuse([reader]) }
  }

  private static func refuse(_ readers: [AnyReadWaiter]) {
    for reader in readers { reader.fail(.stopped) }
  }
}
