import LogFormat

// Leader election (Raft sections 5.2 and 5.4.1) and pre-vote (Raft dissertation 9.6).
//
// Invariants:
// - A pre-vote request never changes a node's term or vote.
// - A vote is neither sent nor counted until it is durable.
// - A node votes only for a candidate whose log is at least as up-to-date as its own.
extension RaftCore {
  // MARK: Campaigning

  /// Handles an election timeout by starting a campaign if this node is eligible.
  mutating func campaignIfPossible() {
    // If this node knew a leader until now, keep waiting for replies to forwarded proposals,
    // because the leader may just be slow. If no leader is known at the next timeout, resolve the
    // proposals as `unknown`. Most term changes also resolve them.
    if role.leader == nil { server.abandonForwardedProposals() }
    guard server.mayCampaign, !server.isInstallingSnapshot, server.hasSpace || server.isSoleVoter,
      !server.isSavingVote
    else {
      becomeFollower(server.term)
      resetElectionTimer()
      return
    }
    if server.options.preVote { preCampaign() } else { campaign(isTransfer: false) }
  }

  private mutating func preCampaign() {
    var campaign = Campaign(term: server.term + 1)
    campaign.deadline = server.nextElectionDeadline()
    campaign.election = role.election
    beginCampaign(.preCandidate(campaign))
    Campaign.requestVotes(term: server.term + 1, &server) { .preVote($0) }
    recordPreVote(server.id, isGranted: true)
  }

  mutating func campaign(isTransfer: Bool) {
    server.advance(to: server.term + 1, awaitsReplies: isTransfer)
    server.vote(for: server.id)
    beginCampaign(.candidate(Campaign(term: server.term, ownVoteWrite: server.hardStateWrite())))
    Campaign.requestVotes(term: server.term, isTransfer: isTransfer, &server) { .vote($0) }
  }

  /// Counts the candidate's own vote if `write` made it durable.
  ///
  /// The election timer starts only at this point, so that a slow disk does not cause repeated
  /// elections. It also allows for the voters' writes, on the assumption that their disks are like
  /// this node's. Otherwise rival candidates would start the next term before any vote arrived.
  mutating func countOwnVote(_ write: WriteID) {
    var isDurable = false
    _ = role.withCampaign { campaign in
      guard let voteWrite = campaign.ownVoteWrite, voteWrite <= write else { return nil }
      campaign.ownVoteWrite = nil
      campaign.election = Campaign.Election(start: server.now)
      campaign.deadline = server.nextElectionDeadline(
        allowing: server.writes.latency(at: server.now) * 2)
      isDurable = true
      return nil
    }
    if isDurable { recordVote(server.id, isGranted: true) }
  }

  private mutating func recordPreVote(_ voter: NodeID, isGranted: Bool) {
    let quorum = server.configuration.quorum
    switch role.withCampaign({ $0.preVotes.record(voter, isGranted: isGranted, in: quorum) }) {
    case .won: campaign(isTransfer: false)
    case .lost: concedeElection()
    case .pending, nil: break
    }
  }

  /// Records a vote in the current term and changes role if it decides the election.
  private mutating func recordVote(_ voter: NodeID, isGranted: Bool) {
    guard let start = role.election?.start else { return }
    let quorum = server.configuration.quorum
    let result = role.withCampaign {
      $0.election?.tally.record(voter, isGranted: isGranted, in: quorum)
    }
    switch result {
    case .won: becomeLeader(electionTime: server.now - start)
    case .lost: if isCandidate { concedeElection() }
    case .pending, nil: break
    }
  }

  private var isCandidate: Bool { role.kind == .candidate }

  private mutating func concedeElection() {
    if isCandidate { server.failedElections += 1 }
    becomeFollower(server.term)
  }

  private mutating func becomeLeader(electionTime: Duration) {
    server.failedElections = 0
    server.effects.append(.roleChanged(.leader, server.term, leader: server.id))
    role = .leader(
      Leader(&server, electionTime: min(electionTime, server.options.electionTimeoutMax)))
  }

  /// Starts a new campaign if the current one has timed out.
  mutating func handleCampaignDeadline() {
    guard let deadline = role.deadline, server.now >= deadline else { return }
    if isCandidate { server.failedElections += 1 }
    campaignIfPossible()
  }

  /// Starts an election for a leadership transfer (Raft dissertation 3.10). Ignores the request
  /// unless it comes from the current leader and this node is eligible to campaign.
  mutating func handleTimeoutNow(from leader: NodeID) {
    guard role.leader == leader, server.mayCampaign, server.hasSpace, !server.isInstallingSnapshot
    else { return }
    campaign(isTransfer: true)
  }

  // MARK: Voting

  /// Whether this node denies votes because it believes a leader is active (Raft dissertation
  /// 4.2.3).
  var isInVoteLease: Bool {
    role.kind == .leader ? server.options.checkQuorum : server.now < server.voteLeaseDeadline
  }

  /// Returns whether the request is addressed to this node's incarnation and the candidate's log is
  /// at least as up-to-date as this node's log.
  ///
  /// If this node has a loss record, the candidate's log must also reach the last position that
  /// this node may have held. If that position is unknown, this node votes for no candidate.
  ///
  /// This method does not check that the local configuration lists this node as a voter. The node
  /// may have been promoted by an entry that it has not received yet (Raft dissertation 4.1).
  private func canVoteFor(_ request: VoteRequest) -> Bool {
    guard request.voterIncarnation == server.incarnation, request.last >= server.log.last else {
      return false
    }
    // The snapshot's last entry is committed, even if the log has yet to reach it.
    guard request.last >= server.log.snapshotPosition else { return false }
    guard let record = server.lossRecord else { return true }
    return record.upperBound.map { request.last >= $0 } ?? false
  }

  mutating func handle(preVote request: VoteRequest, from candidate: NodeID) {
    // A vote that is still being saved may be about to elect another candidate.
    let isGranted =
      request.term > server.term && !isInVoteLease && !server.isSavingVote && canVoteFor(request)
    // Two nodes whose pre-votes cross would both become candidates and split the vote. The node
    // with the shorter log or the higher ID withdraws.
    if isGranted, role.kind == .preCandidate,
      request.last > server.log.last || candidate < server.id
    {
      becomeFollower(server.term)
      resetElectionTimer()
    }
    if isGranted { role.withFollower { $0.yieldTurn() } }
    server.send(
      .preVoteReply(VoteReply(term: request.term, isGranted: isGranted)), to: candidate)
  }

  /// Replies to a RequestVote request from the current term or an earlier one.
  mutating func handle(vote request: VoteRequest, from candidate: NodeID) {
    let isGranted = shouldGrant(request, to: candidate)
    if isGranted {
      if role.kind == .preCandidate { becomeFollower(server.term) }
      server.vote(for: candidate)
      // Granting a vote restarts the election timer, but denying a vote does not (Raft section
      // 5.2).
      resetElectionTimer()
    }
    server.send(.voteReply(VoteReply(term: request.term, isGranted: isGranted)), to: candidate)
  }

  private mutating func resetElectionTimer() {
    withFollower { follower, server in
      follower.resetElectionTimer(&server)
      return nil
    }
  }

  private func shouldGrant(_ request: VoteRequest, to candidate: NodeID) -> Bool {
    guard request.term == server.term, role.kind == .follower || role.kind == .preCandidate else {
      return false
    }
    guard role.leader == nil || role.leader == candidate, request.isTransfer || !isInVoteLease
    else { return false }
    guard server.hardState.vote == nil || server.hardState.vote == candidate else { return false }
    return canVoteFor(request)
  }

  mutating func handle(preVoteReply reply: VoteReply, from voter: NodeID) {
    guard role.kind == .preCandidate, role.campaignTerm == reply.term else { return }
    recordPreVote(voter, isGranted: reply.isGranted)
  }

  mutating func handle(voteReply reply: VoteReply, from voter: NodeID) {
    if reply.term == server.term { recordVote(voter, isGranted: reply.isGranted) }
  }
}
