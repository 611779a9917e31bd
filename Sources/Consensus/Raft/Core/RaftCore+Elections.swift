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
    // Forwarded proposals survive the first timeout, because a slow leader may still reply. Abandon
    // them if there has been no leader since the previous timeout.
    if role.leader == nil { server.giveUpForwards() }
    guard server.mayCampaign, !server.isInstalling, server.hasSpace || server.isSoleVoter else {
      becomeFollower(server.term)
      restartTimer()
      return
    }
    if server.options.preVote { preCampaign() } else { campaign(isTransfer: false) }
  }

  private mutating func preCampaign() {
    var campaign = Campaign(term: server.term + 1)
    campaign.deadline = server.now + server.electionTimeout()
    begin(.preCandidate(campaign))
    Campaign.ask(term: server.term + 1, &server) { .preVote($0) }
    count(server.id, isGranted: true)
  }

  mutating func campaign(isTransfer: Bool) {
    server.advance(to: server.term + 1)
    server.vote(for: server.id)
    begin(.candidate(Campaign(term: server.term, ownVote: server.hardStateWrite())))
    Campaign.ask(term: server.term, isTransfer: isTransfer, &server) { .vote($0) }
  }

  /// Counts the candidate's own vote if `write` made it durable.
  ///
  /// The election timer starts only at this point, so that a slow disk does not cause repeated
  /// elections.
  mutating func countOwnVote(_ write: WriteID) {
    var isDurable = false
    _ = role.campaign { campaign in
      guard let voteWrite = campaign.ownVote, voteWrite <= write else { return nil }
      campaign.ownVote = nil
      campaign.deadline = server.now + server.electionTimeout()
      isDurable = true
      return nil
    }
    if isDurable { count(server.id, isGranted: true) }
  }

  /// Records a vote and changes role if it decides the campaign.
  private mutating func count(_ voter: NodeID, isGranted: Bool) {
    let quorum = server.configuration.quorum
    let result = role.campaign { campaign in
      campaign.count(voter, isGranted: isGranted)
      return campaign.result(quorum)
    }
    switch result {
    case .won: if isReal { win() } else { campaign(isTransfer: false) }
    case .lost: lose()
    case .pending, nil: break
    }
  }

  private var isReal: Bool { role.kind == .candidate }

  private mutating func lose() {
    if isReal { server.failedElections += 1 }
    becomeFollower(server.term)
  }

  private mutating func win() {
    server.failedElections = 0
    server.effects.append(.role(.leader, server.term, leader: server.id))
    role = .leader(Leader(&server))
  }

  /// Starts a new campaign if the current one has timed out.
  mutating func passCampaignTime() {
    guard let deadline = role.deadline, server.now >= deadline else { return }
    if isReal { server.failedElections += 1 }
    campaignIfPossible()
  }

  /// Starts an election for a leadership transfer (Raft dissertation 3.10). Ignores the request
  /// unless it comes from the current leader.
  mutating func timeoutNow(from leader: NodeID) {
    guard role.leader == leader, server.mayCampaign, server.hasSpace, !server.isInstalling
    else { return }
    campaign(isTransfer: true)
  }

  // MARK: Voting

  /// Whether this node denies votes because it believes a leader is active (Raft dissertation
  /// 4.2.3).
  var holdsToLeader: Bool {
    role.kind == .leader ? server.options.checkQuorum : server.now < server.voteLeaseDeadline
  }

  /// Returns whether the request is for this incarnation and the candidate's log is up-to-date.
  ///
  /// If this node has a loss record, the candidate's log must also reach the last position that
  /// this node may have held. This node's own suffrage is not checked, because it may not have
  /// received the entry that promoted it (Raft section 6).
  private func canVoteFor(_ request: VoteRequest) -> Bool {
    guard request.voter == server.incarnation, request.last >= server.log.last else { return false }
    guard let record = server.mark else { return true }
    return record.mayHaveHeld.map { request.last >= $0 } ?? false
  }

  mutating func answer(preVote request: VoteRequest, from candidate: NodeID) {
    let isGranted =
      request.term > server.term && !holdsToLeader && canVoteFor(request)
    server.send(
      .preVoteReply(VoteReply(term: request.term, isGranted: isGranted)), to: candidate)
  }

  /// Replies to a RequestVote request from the current term or an earlier one.
  mutating func answer(vote request: VoteRequest, from candidate: NodeID) {
    let isGranted = grants(request, to: candidate)
    if isGranted {
      if role.kind == .preCandidate { becomeFollower(server.term) }
      server.vote(for: candidate)
      // Only a granted vote restarts the election timer (Raft section 5.2).
      restartTimer()
    }
    server.send(.voteReply(VoteReply(term: request.term, isGranted: isGranted)), to: candidate)
  }

  private mutating func restartTimer() {
    follow { follower, server in
      follower.restartTimer(&server)
      return nil
    }
  }

  private func grants(_ request: VoteRequest, to candidate: NodeID) -> Bool {
    guard request.term == server.term, role.kind == .follower || role.kind == .preCandidate else {
      return false
    }
    guard role.leader == nil || role.leader == candidate, request.isTransfer || !holdsToLeader
    else { return false }
    guard server.hardState.vote == nil || server.hardState.vote == candidate else { return false }
    return canVoteFor(request)
  }

  mutating func count(_ reply: VoteReply, from voter: NodeID, isReal: Bool) {
    guard isReal == self.isReal, role.campaignTerm == reply.term else { return }
    count(voter, isGranted: reply.isGranted)
  }
}
