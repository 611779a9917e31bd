// Requests: what this node's users ask of it. Whoever asks gets one answer.

public import LogFormat

extension RaftCore {
  /// Whom to ask instead, as far as this node knows.
  public var leaderHint: NodeID? {
    role.kind == .leader ? server.id : role.leader
  }

  /// Why a node that does not lead takes no request.
  private var refusal: RejectionReason {
    role.haltReason.map { .halted($0) } ?? .notLeader(hint: leaderHint)
  }

  mutating func propose(_ proposal: Proposal) {
    switch role.kind {
    case .leader:
      lead { leader, server in
        leader.propose(proposal, by: .local(proposal.id), &server)
        return nil
      }
    case .follower:
      follow { follower, server in
        follower.forward(proposal, &server)
        return nil
      }
    case .preCandidate, .candidate, .halted: server.resolve(proposal.id, .rejected(refusal))
    }
  }

  /// A follower asks on behalf of its users.
  mutating func receive(_ request: ProposeRequest, from peer: NodeID) {
    let isTaken = lead { leader, server in
      leader.receive(request, from: peer, &server)
      return nil
    }
    if !isTaken { disown(request, from: peer, in: server.term) }
  }

  /// This node does not lead. If it has led that term, the network may have brought the same proposal while
  /// it did: then nobody can say that it was not taken.
  mutating func disown(_ request: ProposeRequest, from peer: NodeID, in term: Term) {
    let mayHaveLed = term < server.term || server.hardState.vote == server.id
    let reply = ProposeReply(
      id: request.proposal.id, boot: request.boot,
      outcome: mayHaveLed ? .unknown : .rejected(.notLeader(hint: leaderHint)))
    server.send(.proposeReply(reply), to: peer)
  }

  mutating func change(_ id: RequestID, _ change: MembershipChange) {
    let isTaken = lead { leader, server in leader.change(id, change, &server) }
    if !isTaken { server.resolve(id, .rejected(refusal)) }
  }

  mutating func transfer(_ id: RequestID, to target: NodeID) {
    let isTaken = lead { leader, server in
      leader.transfer(id, to: target, &server)
      return nil
    }
    if !isTaken { server.resolve(id, .rejected(refusal)) }
  }

  mutating func read(_ id: RequestID) {
    switch role.kind {
    case .leader:
      lead { leader, server in
        leader.read(.local(id), &server)
        return nil
      }
    case .follower:
      follow { follower, server in
        follower.read(id, &server)
        return nil
      }
    case .preCandidate, .candidate, .halted: server.effects.append(.readFailed(id, refusal))
    }
  }

  /// A follower asks on behalf of its users.
  mutating func receive(_ request: ReadRequest, from peer: NodeID) {
    let isTaken = lead { leader, server in
      leader.read(.follower(peer, request), &server)
      return nil
    }
    guard !isTaken else { return }
    let reply = ReadReply(id: request.id, boot: request.boot, index: nil)
    server.send(.readReply(reply), to: peer)
  }
}
