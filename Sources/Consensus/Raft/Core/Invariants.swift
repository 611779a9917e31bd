import LogFormat

/// Traps if `condition` is false. Unlike `precondition`, prints the message in optimized builds.
///
/// Use this for checks in the middle of a mutation, where the state is too inconsistent for the
/// node to halt cleanly.
func require(
  _ condition: Bool, _ message: @autoclosure () -> String, file: StaticString = #fileID,
  line: UInt = #line
) {
  if !condition { fatalError(message(), file: file, line: line) }
}

/// Values captured before a step and compared with the state after it, for example to check that
/// the term and the commit index did not decrease.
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

// Invariant checks that run after every step, including in release builds. They cost a few
// comparisons, one pass over the step's effects and, on a leader, one pass over the peers. A
// violation indicates a bug and halts the node.
extension RaftCore {
  /// Checks the state after a step and the step's effects, which are `server.effects[first...]`.
  func checkInvariants(
    since before: MonotonicState, effectsFrom first: Int
  ) throws(InvariantViolation) {
    try checkIndexOrder()
    try checkMonotonicity(since: before)
    switch role {
    case .leader(let leader): try checkLeadership(leader)
    default: break
    }
    try checkEffects(since: before, from: first)
  }

  private func checkIndexOrder() throws(InvariantViolation) {
    // Read single fields, because copying the log would retain all of its arrays in every step.
    let (compacted, applied, commit) = (server.log.compacted, server.log.applied, server.log.commit)
    let (durable, last, tailEnd) = (server.log.durable, server.log.last, server.log.tail.lastIndex)
    let snapshot = server.log.snapshot?.position.index ?? compacted
    guard compacted <= snapshot, compacted <= applied, applied <= commit,
      commit <= last.index
    else {
      let order = [compacted, snapshot, applied, commit, last.index]
      throw InvariantViolation(
        "the compacted, snapshot, applied, commit and last indices are out of order: \(order)")
    }
    if applied < snapshot, applied != min(commit, durable) || role.kind == .leader {
      throw InvariantViolation("the committed log does not contain snapshot index \(snapshot)")
    }
    if applied > durable {
      throw InvariantViolation("applied index \(applied) exceeds durable index \(durable)")
    }
    if durable > last.index {
      throw InvariantViolation("durable index \(durable) exceeds the last entry \(last)")
    }
    if tailEnd != last.index {
      throw InvariantViolation(
        "tracked entry sizes end at index \(tailEnd), but the log ends at \(last)")
    }
  }

  /// Checks that a granted vote is not sent before it is durable, that entries are not acknowledged
  /// before they are durable, and that a leader does not truncate its own log.
  private func checkEffects(
    since before: MonotonicState, from first: Int
  ) throws(InvariantViolation) {
    let remainedLeader =
      before.isLeader && role.kind == .leader && before.hardState.term == server.term
    for effect in server.effects[first...] {
      if case .append(_, let append) = effect, append.truncates, remainedLeader {
        throw InvariantViolation(
          "the leader truncated its own log after index \(append.entries.first - 1)")
      }
      guard case .send(let envelope, let write) = effect else { continue }
      switch envelope.message {
      case .appendReply(let reply):
        guard case .matched(let index) = reply.result, index > server.log.durable else { continue }
        guard let write, let needed = server.writes.write(covering: index), needed <= write else {
          throw InvariantViolation("entry \(index) is acknowledged before it is durable")
        }
      case .voteReply(let reply) where reply.isGranted:
        guard let needed = server.writes.hardState else { continue }
        guard let write, needed <= write else {
          throw InvariantViolation("a vote is sent before it is durable")
        }
      default: continue
      }
    }
  }

  private func checkMonotonicity(since before: MonotonicState) throws(InvariantViolation) {
    let current = server.hardState
    if current.term < before.hardState.term {
      throw InvariantViolation("the term decreased from \(before.hardState.term)")
    }
    if current.term == before.hardState.term, let vote = before.hardState.vote, current.vote != vote
    {
      throw InvariantViolation("the vote for node \(vote) in term \(current.term) was changed")
    }
    if server.log.commit < before.commit { throw InvariantViolation("the commit index decreased") }
    if server.log.applied < before.applied {
      throw InvariantViolation("the applied index decreased")
    }
    if server.log.compacted < before.compacted {
      throw InvariantViolation("the compacted index decreased")
    }
  }

  private func checkLeadership(_ leader: borrowing Leader) throws(InvariantViolation) {
    if leader.term != server.term {
      throw InvariantViolation("the leader state has term \(leader.term), expected \(server.term)")
    }
    if leader.uncommittedBytes < 0 {
      throw InvariantViolation("the uncommitted byte count is negative")
    }
    try checkConfiguration(leader)
    try checkProgress(leader)
  }

  private func checkConfiguration(_ leader: borrowing Leader) throws(InvariantViolation) {
    let entries = server.log.configurations.entries
    // At most one configuration may be uncommitted. Skip this check until the leader has committed
    // an entry in its own term, because its commit index may be stale before then.
    if leader.hasCommittedInTerm(server), entries.count > 1,
      entries[entries.count - 2].index > server.log.commit
    {
      throw InvariantViolation("two configurations are uncommitted")
    }
    if leader.configuration.index != server.log.configurations.latest.index {
      throw InvariantViolation("the leader is not using the latest configuration in its log")
    }
  }

  private func checkProgress(_ leader: borrowing Leader) throws(InvariantViolation) {
    for peer in leader.peers {
      if peer.match >= peer.next {
        throw InvariantViolation(
          "match index \(peer.match) of node \(peer.id) is not below its next index \(peer.next)")
      }
      if peer.next > server.log.last.index + 1 {
        throw InvariantViolation("the next index of node \(peer.id) is past the leader's log")
      }
      if !peer.inflights.isEmpty, peer.state != .replicating {
        throw InvariantViolation(
          "messages are in flight to node \(peer.id), which is not replicating")
      }
      if peer.inflights.exceeds(server.options) {
        throw InvariantViolation("the in-flight limit for node \(peer.id) is exceeded")
      }
    }
  }
}
