import LogFormat
import Raft

/// A cluster of Raft cores whose writes and messages complete instantly.
final class InMemoryCluster {
  private var nodes: [InMemoryNode] = []
  private var inFlight: [Envelope] = []
  private var now = Duration.zero
  private var lastRequest: UInt64 = 0

  init(_ count: Int) {
    let members = (1...NodeID(count)).map { Member(id: $0, incarnation: UID(high: 0, low: $0)) }
    guard let configuration = try? Configuration(members) else {
      preconditionFailure("invalid configuration of \(count) members")
    }
    for member in members { nodes.append(InMemoryNode(member, configuration)) }
    now = nodes[0].deadline
    step(nodes[0], .deadline)
    deliver()
    precondition(nodes[0].isLeader, "node 1 did not win the initial election")
  }

  /// Commits at least `entries` entries, keeping up to `depth` batches in flight.
  ///
  /// - Returns: The number of entries committed.
  func commit(entries: Int, batch: Int, depth: Int) -> Int {
    let leader = nodes[0]
    let goal = leader.commitIndex + LogIndex(entries)
    let start = leader.commitIndex
    var proposed = leader.commitIndex
    while leader.commitIndex < goal {
      while proposed < min(goal, leader.commitIndex + LogIndex(depth * batch)) {
        lastRequest += 1
        let id = RequestID(rawValue: lastRequest)
        step(leader, .propose(Proposal(id: id, count: batch, bytes: batch * 128)))
        proposed += LogIndex(batch)
      }
      now += .microseconds(1)
      if now >= leader.deadline { step(leader, .deadline) }
      deliver()
    }
    return Int(leader.commitIndex - start)
  }

  private func deliver() {
    var next = 0
    while next < inFlight.count {
      let envelope = inFlight[next]
      next += 1
      step(nodes[Int(envelope.to) - 1], .received(envelope))
    }
    inFlight.removeAll(keepingCapacity: true)
  }

  private func step(_ node: InMemoryNode, _ event: Event) {
    node.step(event, at: now, &inFlight)
  }
}

/// Drives one `RaftCore` and executes its effects in order.
///
/// A message that depends on a write is held until that write is reported as durable.
final class InMemoryNode {
  private var core: RaftCore
  private var effects: [Effect] = []
  private var heldMessages: [Envelope] = []
  private var pendingWrite: WriteID?

  init(_ member: Member, _ configuration: Configuration) {
    core = RaftCore(
      RecoveredState(
        id: member.id, incarnation: member.incarnation, boot: Boot(counter: 1, random: member.id),
        base: ConfigurationEntry(index: 0, configuration: configuration)),
      seed: member.id, at: .zero)
  }

  var isLeader: Bool { core.roleKind == .leader }
  var commitIndex: LogIndex { core.commitIndex }
  var deadline: Duration { core.deadline ?? .seconds(1 << 40) }

  func step(_ event: consuming Event, at now: Duration, _ outbox: inout [Envelope]) {
    execute(event, at: now, &outbox)
    // One `durable` event covers all writes of a step.
    while let write = pendingWrite {
      pendingWrite = nil
      outbox += heldMessages
      heldMessages.removeAll(keepingCapacity: true)
      execute(.durable(write), at: now, &outbox)
    }
  }

  private func execute(_ event: consuming Event, at now: Duration, _ outbox: inout [Envelope]) {
    effects.removeAll(keepingCapacity: true)
    core.step(event, at: now, into: &effects)
    var commit: LogIndex?
    for effect in effects {
      switch effect {
      case .append(let write, _), .save(let write, _): pendingWrite = write
      case .send(let envelope, nil): outbox.append(envelope)
      case .send(let envelope, _): heldMessages.append(envelope)
      case .apply(let index): commit = index
      case .halt(let reason): preconditionFailure("\(reason)")
      default: break
      }
    }
    if let commit { execute(.applied(commit), at: now, &outbox) }
  }
}
