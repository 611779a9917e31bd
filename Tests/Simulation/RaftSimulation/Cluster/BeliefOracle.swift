import LogFormat
import Raft
import RaftNode

/// Compares each node's `Beliefs` with the true state after every step.
///
/// A false belief reaches a client only if further faults follow at the right moment, so these
/// checks find a bug in fewer runs. The oracle validates each acknowledgement when it is sent and
/// keeps it as evidence. A later data loss therefore does not count against the leader.
///
/// - Acknowledgement: the follower's log is durable through that index, and matches the log of that
///   term's leader.
/// - Match index: the boot that the leader knows acknowledged that index in this term, after the
///   follower was last added to the configuration.
/// - Follower's verified index: its log matches the leader's through that index.
/// - Follower's commit index: a leader has committed that entry.
/// - Counted vote or pre-vote: the voter's configured incarnation granted it to this candidate for
///   this term. A new leader has the votes of a quorum.
/// - Confirmed read: the leader holds a lease, or a quorum has answered a heartbeat round that
///   started in this term after the read arrived.
/// - Lease: no voter that granted it would vote or campaign before it ends, even after a restart.
///   The leader has not sent TimeoutNow, and no later term has a leader. Leases are compared in
///   simulation time, so the check covers clock drift.
final class BeliefOracle {
  /// The history of one term's leader. It outlives the leader, whose messages may be in flight.
  private final class Leadership {
    let member: SimulatedMember
    let boot: Int
    let term: Term
    var log: TermTable
    var configurationIndex: LogIndex?
    var quorum: Quorum
    /// The evidence from each current member. Removing a member discards its evidence.
    var followers: [NodeID: Evidence] = [:]
    /// The highest index at which each node's log was seen to match the leader's.
    var verified: [NodeID: LogIndex] = [:]
    var sentRound: UInt64 = 0
    /// The value of `sentRound` when each read first arrived. Only a later round can confirm it.
    var reads: [ReadRequest: UInt64] = [:]
    var hasSentTimeoutNow = false
    /// The simulation time at which the leader assumes that each follower's vote lease ends.
    var voteLeases: [(id: NodeID, end: UInt64)] = []
    /// The simulation time until which the leader would serve lease reads.
    var leaseEnd: UInt64 = 0

    init(_ member: SimulatedMember) {
      self.member = member
      boot = member.boot
      term = member.observation.term
      log = member.node.coreTerms
      quorum = member.status.configuration.configuration.quorum
    }
  }

  /// What one follower really did in one term, since it was last added to the configuration.
  private struct Evidence {
    let incarnation: UID
    /// The highest index that each boot has stored and acknowledged.
    var acknowledged: [Boot: LogIndex] = [:]
    /// The highest round that reached the follower.
    var receivedRound: UInt64 = 0
    /// The highest such round whose reply reached the leader.
    var confirmedRound: UInt64 = 0
  }

  private struct Vote: Hashable {
    let voter: UID
    let candidate: NodeID
    let term: Term
    let isPreVote: Bool
  }

  private unowned let cluster: Cluster
  private var leaderships: [Term: Leadership] = [:]
  /// The leaderships of the nodes that were leaders after their last step.
  private var active: [Leadership] = []
  private var latestElectedTerm: Term = 0
  private var highestLeaderCommit: LogIndex = 0
  private var grantedVotes: Set<Vote> = []

  init(_ cluster: Cluster) { self.cluster = cluster }

  /// Records an event that `member` is about to handle.
  func record(_ event: NodeEvent, on member: SimulatedMember) {
    switch event {
    case .read(let id): recordRead(ReadRequest(id: id, boot: member.node.boot), on: member)
    case .received(let packet, let incarnation):
      let envelope = packet.envelope
      switch envelope.message {
      case .read(let request): recordRead(request, on: member)
      case .append(let request) where envelope.term >= member.observation.term:
        updateEvidence(of: member.id, member.incarnation, in: envelope.term) {
          $0.receivedRound = max($0.receivedRound, request.round)
        }
      case .appendReply(let reply):
        updateEvidence(of: envelope.from, incarnation, in: envelope.term) {
          $0.confirmedRound = max($0.confirmedRound, min(reply.round, $0.receivedRound))
        }
      default: break
      }
    default: break
    }
  }

  /// Checks the state of `member` after a step, and the effects of that step.
  func check(_ member: SimulatedMember, _ effects: [NodeEffect]) {
    let (beliefs, state) = (member.node.beliefs, member.observation)
    active.removeAll { $0.boot != $0.member.boot }
    checkVotes(beliefs.votes, of: member)
    if state.role == .leader, leadership(of: member) == nil { checkElection(of: member) }
    // A leader can commit entries and confirm reads in the step in which it steps down.
    if let leader = leadership(of: member) {
      let (previousQuorum, evidence) = (leader.quorum, leader.followers)
      if state.term == leader.term { update(leader, beliefs) }
      checkProgress(beliefs.peers, of: leader)
      checkEffects(effects, of: leader, previousQuorum, evidence)
      if state.role != .leader { active.removeAll { $0 === leader } }
    }
    checkIndices(of: member, verified: beliefs.verified)
    for case .send(let packet) in effects { checkReply(packet.envelope, from: member) }
    for leader in active where cluster.time < leader.leaseEnd { checkLease(of: leader) }
  }

  private func fail(_ member: SimulatedMember, _ message: String) {
    cluster.oracle.recordViolation("node \(member.id) \(message)")
  }

  private func leadership(of member: SimulatedMember) -> Leadership? {
    active.first { $0.member === member }
  }

  private func updateEvidence(
    of id: NodeID, _ incarnation: UID, in term: Term, _ body: (inout Evidence) -> Void
  ) {
    guard let leader = active.first(where: { $0.term == term }),
      let i = leader.followers.index(forKey: id),
      leader.followers.values[i].incarnation == incarnation
    else { return }
    body(&leader.followers.values[i])
  }

  /// Records the leader's log, commit index, configuration and lease.
  private func update(_ leader: Leadership, _ beliefs: Beliefs) {
    let member = leader.member
    if member.observation.last.index > leader.log.lastIndex {
      leader.log.append(through: member.observation.last.index, term: leader.term)
    }
    highestLeaderCommit = max(highestLeaderCommit, member.observation.commit)
    if leader.configurationIndex != member.observation.configurationIndex {
      leader.configurationIndex = member.observation.configurationIndex
      let configuration = member.status.configuration.configuration
      leader.quorum = configuration.quorum
      leader.followers = leader.followers.filter {
        configuration[$0]?.incarnation == $1.incarnation
      }
      for added in configuration.members where leader.followers[added.id] == nil {
        leader.followers[added.id] = Evidence(incarnation: added.incarnation)
      }
    }
    leader.leaseEnd = 0
    guard beliefs.hasLease else { return }
    leader.voteLeases = beliefs.peers.map { ($0.id, member.simulationTime($0.voteLeaseDeadline)) }
    let end = leader.quorum.agreedIndex { id in
      id == member.id ? .max : leader.voteLeases.first { $0.id == id }?.end ?? 0
    }
    leader.leaseEnd = end ?? 0
  }

  // MARK: Votes

  private func checkVotes(_ voters: [NodeID], of member: SimulatedMember) {
    // A vote from outside the configuration has no effect on the result.
    for id in voters where member.node.incarnation(of: id) != nil && !hasVote(of: id, member) {
      fail(member, "counts a vote that node \(id) did not grant")
    }
  }

  private func checkElection(of member: SimulatedMember) {
    let leader = Leadership(member)
    if leader.quorum.voteResult({ hasVote(of: $0, member) }) != .won {
      fail(member, "leads term \(leader.term) without the votes of a quorum")
    }
    leaderships[leader.term] = leader
    active.append(leader)
    latestElectedTerm = max(latestElectedTerm, leader.term)
  }

  /// Returns whether the configured incarnation of `voter` granted the vote or pre-vote that
  /// `candidate` needs in its current role. The candidate's own vote must be durable.
  private func hasVote(of voter: NodeID, _ candidate: SimulatedMember) -> Bool {
    let isPreVote = candidate.observation.role == .preCandidate
    let term = candidate.observation.term + (isPreVote ? 1 : 0)
    if voter == candidate.id {
      return isPreVote || candidate.node.durableState == HardState(term: term, vote: voter)
    }
    guard let incarnation = candidate.node.incarnation(of: voter) else { return false }
    return grantedVotes.contains(
      Vote(voter: incarnation, candidate: candidate.id, term: term, isPreVote: isPreVote))
  }

  // MARK: Replication

  /// Returns whether `log` equals the leader's log through `index`. Given Log Matching, it is
  /// enough to compare one term. A compacted entry has the term with which it was committed.
  private func matches(_ log: TermTable, _ leader: Leadership, through index: LogIndex) -> Bool {
    func term(in log: TermTable) -> Term? {
      log.term(at: index)
        ?? (index <= min(log.lastIndex, cluster.oracle.commit)
          ? cluster.oracle.committedTerms[Int(index) - 1] : nil)
    }
    return term(in: log).map { $0 == term(in: leader.log) } ?? false
  }

  private func checkIndices(of member: SimulatedMember, verified: LogIndex) {
    if member.observation.commit > highestLeaderCommit {
      fail(member, "committed entry \(member.observation.commit) before any leader did")
    }
    guard verified > 0 else { return }
    guard let leader = leaderships[member.observation.term],
      matches(member.node.coreTerms, leader, through: verified)
    else { return fail(member, "wrongly assumes that entry \(verified) matches the leader's") }
    leader.verified[member.id] = max(leader.verified[member.id] ?? 0, verified)
  }

  /// Records a vote or acknowledgement. `ClusterOracle.checkDurability` checks that it is durable.
  private func checkReply(_ envelope: Envelope, from member: SimulatedMember) {
    func recordVote(_ term: Term, isPreVote: Bool) {
      grantedVotes.insert(
        Vote(voter: member.incarnation, candidate: envelope.to, term: term, isPreVote: isPreVote))
    }
    switch envelope.message {
    case .preVoteReply(let reply) where reply.isGranted: recordVote(reply.term, isPreVote: true)
    case .voteReply(let reply) where reply.isGranted: recordVote(reply.term, isPreVote: false)
    case .appendReply(let reply):
      guard case .matched(let index) = reply.result, index > 0 else { return }
      // While a reply waits for its write, a later leader may start to replace the entries.
      guard let leader = leaderships[envelope.term],
        matches(member.node.engineTerms, leader, through: index)
          || (envelope.term < member.observation.term && index <= leader.verified[member.id] ?? 0)
      else {
        return fail(
          member, "acknowledged an entry \(index) that the leader of term \(envelope.term) lacks")
      }
      let boot = member.node.boot
      updateEvidence(of: member.id, member.incarnation, in: envelope.term) {
        $0.acknowledged[boot] = max($0.acknowledged[boot] ?? 0, index)
      }
    default: break
    }
  }

  private func checkProgress(_ peers: [Beliefs.Peer], of leader: Leadership) {
    for peer in peers {
      let evidence = leader.followers[peer.id]
      let acknowledged = peer.boot.flatMap { evidence?.acknowledged[$0] } ?? 0
      if peer.match > acknowledged {
        fail(
          leader.member,
          "has match index \(peer.match) for node \(peer.id), "
            + "which acknowledged only index \(acknowledged) in this term and epoch")
      }
      if peer.confirmedRound > evidence?.confirmedRound ?? 0 {
        fail(
          leader.member,
          "counts read round \(peer.confirmedRound), which node \(peer.id) did not acknowledge")
      }
    }
  }

  // MARK: Reads and leases

  private func recordRead(_ read: ReadRequest, on member: SimulatedMember) {
    guard let leader = leadership(of: member), leader.reads[read] == nil else { return }
    leader.reads[read] = leader.sentRound
  }

  /// Checks that each completed read is covered by a lease or confirmed by a quorum. If the step
  /// changed the configuration, the read may have been confirmed under the previous one.
  private func checkEffects(
    _ effects: [NodeEffect], of leader: Leadership, _ previousQuorum: Quorum,
    _ evidence: [NodeID: Evidence]
  ) {
    func checkRead(_ id: RequestID, _ boot: Boot) {
      guard cluster.time >= leader.leaseEnd else { return }
      let round = leader.reads[ReadRequest(id: id, boot: boot)] ?? .max
      func hasConfirmed(_ voter: NodeID) -> Bool {
        voter == leader.member.id || evidence[voter]?.confirmedRound ?? 0 > round
      }
      let quorums = [previousQuorum, leader.quorum]
      if quorums.contains(where: { $0.voteResult(hasConfirmed) == .won }) { return }
      fail(leader.member, "confirmed read \(id.rawValue) without a lease or a later quorum round")
    }
    for effect in effects {
      if case .readReady(let id, _) = effect { checkRead(id, leader.member.node.boot) }
      guard case .send(let packet) = effect, packet.envelope.term == leader.term else { continue }
      switch packet.envelope.message {
      case .append(let request): leader.sentRound = max(leader.sentRound, request.round)
      case .readReply(let reply) where reply.index != nil: checkRead(reply.id, reply.boot)
      case .timeoutNow: leader.hasSentTimeoutNow = true
      default: break
      }
    }
  }

  /// Checks an unexpired lease in simulation time. A stopped voter is checked when it restarts.
  private func checkLease(of leader: Leadership) {
    if leader.hasSentTimeoutNow { fail(leader.member, "holds a lease after sending TimeoutNow") }
    if latestElectedTerm > leader.term {
      fail(leader.member, "holds a lease although term \(latestElectedTerm) has a leader")
    }
    for (id, end) in leader.voteLeases where cluster.time < end && leader.quorum.contains(id) {
      let voter = cluster.member(id)
      guard voter.isUp, voter.observation.role != .halted,
        voter.incarnation == leader.followers[id]?.incarnation
      else { continue }
      let hardState = voter.node.durableState
      let hasVoted = hardState.term > leader.term && hardState.vote != nil
      if hasVoted || voter.simulationTime(voter.node.beliefs.earliestVote) < end {
        fail(leader.member, "relies on a lease until \(end) ns, but node \(id) would vote earlier")
      }
    }
  }
}
