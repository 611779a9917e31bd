import LogFormat

// Validation, term checks and dispatch of incoming messages.
extension RaftCore {
  /// Handles a message from a peer.
  ///
  /// If a request or reply has a higher term, the node adopts that term first (Raft section 5.1).
  /// The exceptions are pre-vote requests and vote requests that would disrupt an active leader.
  mutating func receive(_ envelope: Envelope) {
    guard !isHalted, envelope.to == server.id else { return }
    do {
      try envelope.validate()
    } catch {
      server.effects.append(.protocolViolation(envelope.from, error))
      return
    }
    if envelope.term > server.term {
      guard raisesTerm(envelope.message) else {
        if case .preVote(let request) = envelope.message {
          handle(preVote: request, from: envelope.from)
        }
        return
      }
      becomeFollower(envelope.term, awaitsReplies: showsPreviousLeaderIsRunning(envelope))
    }
    if envelope.term < server.term {
      receiveStale(envelope)
    } else {
      receiveCurrent(envelope)
    }
  }

  private func raisesTerm(_ message: Message) -> Bool {
    switch message {
    case .preVote: false
    case .vote(let request): request.isTransfer || !isInVoteLease
    default: true
    }
  }

  private func showsPreviousLeaderIsRunning(_ envelope: Envelope) -> Bool {
    if case .vote(let request) = envelope.message, request.isTransfer { return true }
    // This node may have missed the vote request of a transfer, but still have heard from the
    // previous leader within the last election timeout.
    return server.forwardedProposals.wereSent(to: envelope.from)
      || server.now < server.voteLeaseDeadline
  }

  /// Handles a message from an earlier term. Stale leaders and candidates receive a reply with the
  /// current term, which makes them step down.
  private mutating func receiveStale(_ envelope: Envelope) {
    switch envelope.message {
    case .preVote(let request): handle(preVote: request, from: envelope.from)
    case .vote(let request): handle(vote: request, from: envelope.from)
    case .append(let request): sendStaleTermReply(to: envelope.from, request.epoch)
    case .chunk(let chunk): sendStaleTermReply(to: envelope.from, chunk.epoch)
    // A voter does not advance its term when it grants a pre-vote, so its term can be lower than
    // this node's. Count the reply anyway.
    case .preVoteReply(let reply): handle(preVoteReply: reply, from: envelope.from)
    case .propose(let request): replyAsNonLeader(request, from: envelope.from, in: envelope.term)
    case .proposeReply(let reply): server.receive(reply, from: envelope.from)
    case .timeoutNow, .read, .voteReply, .appendReply, .chunkReply, .readReply, .repair,
      .repairReply, .runtime:
      break
    }
  }

  private mutating func sendStaleTermReply(to peer: NodeID, _ epoch: ReplicationEpoch) {
    let epoch = ReplicationEpoch(addedAt: epoch.addedAt, boot: server.boot)
    server.send(.appendReply(AppendReply(.staleTerm, epoch: epoch)), to: peer)
  }

  private mutating func receiveCurrent(_ envelope: Envelope) {
    let peer = envelope.from
    switch envelope.message {
    case .preVote(let request): handle(preVote: request, from: peer)
    case .preVoteReply(let reply): handle(preVoteReply: reply, from: peer)
    case .vote(let request): handle(vote: request, from: peer)
    case .voteReply(let reply): handle(voteReply: reply, from: peer)
    case .append(let request):
      server.adoptElectionTimeout(.milliseconds(request.electionTimeoutMilliseconds))
      guard acceptLeader(peer) else { return }
      withFollower { follower, server in follower.receive(request, from: peer, &server) }
    case .appendReply(let reply):
      withLeader { leader, server in leader.receive(reply, from: peer, &server) }
    case .chunk(let chunk): if acceptLeader(peer) { receive(chunk, from: peer) }
    case .chunkReply(let reply):
      withLeader { leader, server in
        leader.receive(reply, from: peer, &server)
        return nil
      }
    case .timeoutNow: handleTimeoutNow(from: peer)
    case .read(let request): receive(request, from: peer)
    case .readReply(let reply):
      withFollower { follower, server in
        follower.receive(reply, from: peer, &server)
        return nil
      }
    case .propose(let request): receive(request, from: peer)
    case .proposeReply(let reply): server.receive(reply, from: peer)
    // These messages are handled outside the core, which has no access to payloads or states.
    case .repair, .repairReply, .runtime: break
    }
  }

  /// Recognizes `leader` as the leader of the current term.
  ///
  /// - Returns: False if the term already has a different leader, in which case this node halts.
  private mutating func acceptLeader(_ leader: NodeID) -> Bool {
    switch role.kind {
    case .leader:
      halt(.twoLeaders(server.term, server.id, leader))
      return false
    case .preCandidate, .candidate: becomeFollower(server.term)
    case .follower, .halted: break
    }
    if let known = role.leader, known != leader {
      halt(.twoLeaders(server.term, known, leader))
      return false
    }
    withFollower { follower, server in
      follower.recordLeaderContact(leader, &server)
      return nil
    }
    return !isHalted
  }
}

extension Envelope {
  /// Throws if no correct node could have sent this message. The checks depend only on the message,
  /// not on the state of the recipient.
  fileprivate func validate() throws(ProtocolViolation) {
    guard from != 0, from != to else {
      throw ProtocolViolation(.invalidSender, "invalid sender \(from) of a message to node \(to)")
    }
    guard term < Layout.indexMax else {
      throw ProtocolViolation(.invalidTerm, "term \(term) is out of range")
    }
    switch message {
    case .preVote(let request) where request.term != term + 1:
      throw ProtocolViolation(
        .invalidTerm, "pre-vote for term \(request.term) requested in term \(term)")
    case .vote(let request) where request.term != term:
      throw ProtocolViolation(
        .invalidTerm, "vote for term \(request.term) requested in term \(term)")
    case .preVote(let request), .vote(let request):
      guard request.last.term <= term else {
        throw ProtocolViolation(
          .invalidTerm, "log of a candidate in term \(term) ends at \(request.last)")
      }
    case .append(let request): try request.validate(in: term)
    case .chunk(let chunk): try chunk.validate(in: term)
    default: break
    }
  }
}

extension AppendRequest {
  fileprivate func validate(in term: Term) throws(ProtocolViolation) {
    guard previous.term <= term, previous.index < Layout.indexMax,
      (previous.index == 0) == (previous == LogPosition())
    else {
      throw ProtocolViolation(
        .invalidEntries, "invalid previous position \(previous) in term \(term)")
    }
    guard let entries else { return }
    guard entries.first == previous.index + 1, entries.last < Layout.indexMax,
      entries.runs[0].term >= previous.term, entries.lastPosition.term <= term
    else {
      throw ProtocolViolation(
        .invalidEntries, "entries \(entries.indices) cannot follow \(previous) in term \(term)")
    }
  }
}

extension FileChunk {
  fileprivate func validate(in term: Term) throws(ProtocolViolation) {
    guard file.last.term <= term, file.last.index < Layout.indexMax, file.isOrdered
    else {
      throw ProtocolViolation(
        .invalidChunk, "invalid file with entries up to \(file.last) in term \(term)")
    }
    guard offset >= 0, bytes > 0, offset < file.bytes, bytes <= file.bytes - offset
    else {
      throw ProtocolViolation(
        .invalidChunk,
        "invalid chunk of \(bytes) bytes at offset \(offset) of a \(file.bytes)-byte file")
    }
  }
}

extension TransferFile {
  /// Whether the file's indices and terms could occur in a valid log.
  fileprivate var isOrdered: Bool {
    switch self {
    case .snapshot(let info):
      info.position.index >= 1 && info.configuration.index <= info.position.index
        && (info.boundary == info.position
          || info.boundary.index < info.position.index && info.boundary.term <= info.position.term
            && (info.boundary.index == 0) == (info.boundary.term == 0))
    case .segment(let info):
      info.last.index > info.previous.index && info.last.term >= info.previous.term
        && (info.previous.index == 0) == (info.previous == LogPosition())
    }
  }
}
