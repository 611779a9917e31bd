// Invariants: what holds after every step of every node, in every build.
//
// A broken one is a defect of this program: the node halts, and says which. It costs a few comparisons
// a step, and a look at each of its effects.

import LogFormat

/// Ends the program unless a rule holds, and says which one that was, in an optimized build too. It is for what must hold
/// before anything is changed: there is no state with which a node could halt.
func require(
  _ holds: Bool, _ rule: @autoclosure () -> String, file: StaticString = #fileID,
  line: UInt = #line
) {
  if !holds { fatalError(rule(), file: file, line: line) }
}

/// What a step may only move forward.
struct MonotonicState {
  let hardState: HardState
  let commit: LogIndex
  let applied: LogIndex
  let compacted: LogIndex
  let isLeader: Bool

  init(_ core: borrowing RaftCore) {
    hardState = core.server.hardState
    commit = core.server.log.commit
    applied = core.server.log.applied
    compacted = core.server.log.compacted
    isLeader = core.role.kind == .leader
  }
}

extension RaftCore {
  /// The rule that the last step broke; nil if it broke none.
  func violation(since before: MonotonicState) -> String? {
    brokenOrder ?? brokenDirection(since: before) ?? brokenLeadership
  }

  private var brokenOrder: String? {
    let log = server.log
    let snapshot = log.snapshot?.position.index ?? log.compacted
    guard log.compacted <= snapshot, snapshot <= log.applied, log.applied <= log.commit,
      log.commit <= log.last.index
    else {
      let order = [log.compacted, snapshot, log.applied, log.commit, log.last.index]
      return "compacted <= snapshot <= applied <= commit <= last, but these are \(order)"
    }
    if log.applied > log.durable {
      return "applied \(log.applied), of which \(log.durable) durable"
    }
    if log.durable > log.last.index { return "durable \(log.durable) behind the last \(log.last)" }
    if log.tail.lastIndex != log.last.index {
      return "sizes are known up to \(log.tail.lastIndex), and the log ends at \(log.last)"
    }
    return nil
  }

  /// Something that this step should not do: a vote or an acknowledgement that may leave before what it says is durable, or
  /// a leader that cuts its own log.
  func brokenPromise(since before: MonotonicState, from first: Int) -> String? {
    let leads = before.isLeader && role.kind == .leader && before.hardState.term == server.term
    for effect in server.effects[first...] {
      if case .append(_, let append) = effect, append.truncates, leads {
        return "a leader truncated its own log behind \(append.entries.first - 1)"
      }
      guard case .send(let envelope, let write) = effect else { continue }
      switch envelope.message {
      case .appendReply(let reply):
        guard case .matched(let index) = reply.result, index > server.log.durable else { continue }
        guard let write, let needed = server.writes.write(covering: index), needed <= write else {
          return "entry \(index) is acknowledged before it is durable"
        }
      case .voteReply(let reply) where reply.isGranted:
        guard let needed = server.writes.hardState else { continue }
        guard let write, needed <= write else { return "a vote is given before it is durable" }
      default: continue
      }
    }
    return nil
  }

  private func brokenDirection(since before: MonotonicState) -> String? {
    let now = server.hardState
    if now.term < before.hardState.term {
      return "the term went back from \(before.hardState.term)"
    }
    if now.term == before.hardState.term, let vote = before.hardState.vote, now.vote != vote {
      return "the vote for \(vote) in term \(now.term) was changed"
    }
    if server.log.commit < before.commit { return "the commit index went back" }
    if server.log.applied < before.applied { return "the applied index went back" }
    if server.log.compacted < before.compacted { return "the log grew at its front" }
    return nil
  }

  private var brokenLeadership: String? {
    switch role {
    case .leader(let leader): brokenLeadership(leader)
    default: nil
    }
  }

  private func brokenLeadership(_ leader: borrowing Leader) -> String? {
    if leader.term != server.term { return "a leader of term \(leader.term) in \(server.term)" }
    if leader.uncommittedBytes < 0 { return "fewer than no bytes are uncommitted" }
    return brokenConfiguration(leader) ?? brokenProgress(leader)
  }

  private func brokenConfiguration(_ leader: borrowing Leader) -> String? {
    let entries = server.log.configurations.entries
    // Before that it does not know how much of its log was committed long ago.
    if leader.isEstablished(server), entries.count > 1,
      entries[entries.count - 2].index > server.log.commit
    {
      return "two configurations are uncommitted"
    }
    if leader.configuration.index != server.log.configurations.latest.index {
      return "the leader's configuration is not the last one of its log"
    }
    return nil
  }

  private func brokenProgress(_ leader: borrowing Leader) -> String? {
    for peer in leader.peers {
      if peer.match >= peer.next { return "match \(peer.match) >= next \(peer.next) of \(peer.id)" }
      if peer.next > server.log.last.index + 1 { return "\(peer.id) is ahead of its leader" }
      if !peer.inflights.isEmpty, peer.state != .replicating {
        return "messages are on their way to \(peer.id), which is not replicating"
      }
      if peer.inflights.exceeds(server.options) {
        return "more is on its way to \(peer.id) than may be"
      }
    }
    return nil
  }
}
