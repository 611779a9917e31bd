public import LogFormat

// Routing of client requests by role. Every request receives exactly one result.
extension RaftCore {
  /// The node believed to be the leader, or `nil` if the leader is unknown.
  public var leaderHint: NodeID? {
    role.kind == .leader ? server.id : role.leader
  }

  /// The rejection for a request that this node cannot handle in its current role.
  private var nonLeaderRejection: RejectionReason {
    role.haltReason.map { .halted($0) } ?? .notLeader(hint: leaderHint)
  }

  mutating func propose(_ proposal: Proposal) {
    // The previous leader may yet reject earlier proposals, whose retries must not be overtaken.
    if server.forwardedProposals.arePending(fromTermBefore: server.term) {
      return server.resolve(proposal.id, .rejected(nonLeaderRejection))
    }
    switch role.kind {
    case .leader:
      withLeader { leader, server in
        leader.propose(proposal, by: .local(proposal.id), &server)
        return nil
      }
    case .follower:
      withFollower { follower, server in
        follower.forward(proposal, &server)
        return nil
      }
    case .preCandidate, .candidate, .halted:
      server.resolve(proposal.id, .rejected(nonLeaderRejection))
    }
  }

  /// Handles a proposal forwarded by a follower.
  mutating func receive(_ request: ProposeRequest, from peer: NodeID) {
    let wasHandled = withLeader { leader, server in
      leader.receive(request, from: peer, &server)
      return nil
    }
    if !wasHandled { replyAsNonLeader(request, from: peer, in: server.term) }
  }

  /// Replies to a proposal that a follower forwarded in `term`, when this node is not the leader or
  /// has moved to a later term.
  ///
  /// The network can duplicate requests. If this node could have been the leader in `term`, it may
  /// have appended an earlier copy of the proposal. It then replies `unknown`, unless it still has
  /// the sequence numbers of that term. Otherwise it rejects the proposal.
  mutating func replyAsNonLeader(_ request: ProposeRequest, from peer: NodeID, in term: Term) {
    let mayHaveLed = term < server.term || server.hardState.vote == server.id
    let isNew = server.formerLeadership?.didNotReceive(request, from: peer, in: term) ?? false
    let reply = ProposeReply(
      id: request.proposal.id, boot: request.boot,
      outcome: mayHaveLed && !isNew ? .unknown : .rejected(.notLeader(hint: leaderHint)))
    server.send(.proposeReply(reply), to: peer)
  }

  mutating func changeMembers(_ id: RequestID, _ change: MembershipChange) {
    let wasHandled = withLeader { leader, server in leader.changeMembers(id, change, &server) }
    if !wasHandled { server.resolve(id, .rejected(nonLeaderRejection)) }
  }

  mutating func transferLeadership(_ id: RequestID, to target: NodeID) {
    let wasHandled = withLeader { leader, server in
      leader.transferLeadership(id, to: target, &server)
      return nil
    }
    if !wasHandled { server.resolve(id, .rejected(nonLeaderRejection)) }
  }

  mutating func read(_ id: RequestID) {
    switch role.kind {
    case .leader:
      withLeader { leader, server in
        leader.read(.local(id), &server)
        return nil
      }
    case .follower:
      withFollower { follower, server in
        follower.read(id, &server)
        return nil
      }
    case .preCandidate, .candidate, .halted:
      server.effects.append(.readFailed(id, nonLeaderRejection))
    }
  }

  /// Handles a follower's ReadIndex request.
  mutating func receive(_ request: ReadRequest, from peer: NodeID) {
    let wasHandled = withLeader { leader, server in
      leader.read(.follower(peer, request), &server)
      return nil
    }
    guard !wasHandled else { return }
    let reply = ReadReply(id: request.id, boot: request.boot, index: nil)
    server.send(.readReply(reply), to: peer)
  }
}
