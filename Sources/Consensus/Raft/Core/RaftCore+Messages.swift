// Messages: who may say what to whom, and in which term.
//
// What must always hold: a later term is taken over before anything else is done with its message, from
// requests and from answers alike (Raft section 5.1), except from a pre-vote, and from a vote that would
// disturb a leader who is there; whoever leads in an earlier term gets to know.

import LogFormat

extension RaftCore {
  mutating func receive(_ envelope: Envelope) {
    guard !isHalted, envelope.to == server.id else { return }
    do {
      try envelope.validate()
    } catch {
      server.effects.append(.misbehaved(envelope.from, error))
      return
    }
    if envelope.term > server.term {
      guard raisesTerm(envelope.message) else {
        if case .preVote(let request) = envelope.message {
          answer(preVote: request, from: envelope.from)
        }
        return
      }
      becomeFollower(envelope.term)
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
    case .vote(let request): request.isTransfer || !holdsToLeader
    default: true
    }
  }

  /// Something was said in an earlier term: it counts for nothing, and a sender that acts on being in
  /// that term is told of this one.
  private mutating func receiveStale(_ envelope: Envelope) {
    switch envelope.message {
    case .preVote(let request): answer(preVote: request, from: envelope.from)
    case .vote(let request): answer(vote: request, from: envelope.from)
    case .append(let request): tellTerm(to: envelope.from, request.session)
    case .chunk(let chunk): tellTerm(to: envelope.from, chunk.session)
    // Who grants a pre-vote stays in its own term, which may be an earlier one.
    case .preVoteReply(let reply): count(reply, from: envelope.from, isReal: false)
    case .propose(let request): disown(request, from: envelope.from, in: envelope.term)
    case .timeoutNow, .read, .voteReply, .appendReply, .chunkReply, .readReply, .proposeReply,
      .lookUp, .lookUpReply:
      break
    }
  }

  private mutating func tellTerm(to peer: NodeID, _ session: ReplicationEpoch) {
    let session = ReplicationEpoch(addedAt: session.addedAt, boot: server.boot)
    server.send(.appendReply(AppendReply(.earlierTerm, session: session)), to: peer)
  }

  private mutating func receiveCurrent(_ envelope: Envelope) {
    let peer = envelope.from
    switch envelope.message {
    case .preVote(let request): answer(preVote: request, from: peer)
    case .preVoteReply(let reply): count(reply, from: peer, isReal: false)
    case .vote(let request): answer(vote: request, from: peer)
    case .voteReply(let reply): count(reply, from: peer, isReal: true)
    case .append(let request):
      guard hears(peer) else { return }
      follow { follower, server in follower.receive(request, from: peer, &server) }
    case .appendReply(let reply):
      lead { leader, server in leader.receive(reply, from: peer, &server) }
    case .chunk(let chunk): if hears(peer) { receive(chunk, from: peer) }
    case .chunkReply(let reply):
      lead { leader, server in
        leader.receive(reply, from: peer, &server)
        return nil
      }
    case .timeoutNow: timeoutNow(from: peer)
    case .read(let request): receive(request, from: peer)
    case .readReply(let reply):
      follow { follower, server in
        follower.receive(reply, from: peer, &server)
        return nil
      }
    case .propose(let request): receive(request, from: peer)
    case .proposeReply(let reply): server.receive(reply, from: peer)
    // Whoever has the log answers, and takes what it gets.
    case .lookUp, .lookUpReply: break
    }
  }

  /// Follows the leader of this term, who said something.
  ///
  /// - Returns: false if there cannot be such a leader: then this node has halted.
  private mutating func hears(_ leader: NodeID) -> Bool {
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
    follow { follower, server in
      follower.heard(leader, &server)
      return nil
    }
    return !isHalted
  }
}

extension Envelope {
  /// Rejects messages that no correct node sends, whatever the state of the recipient.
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
    guard shipment.last.term <= term, shipment.last.index < Layout.indexMax, shipment.isOrdered
    else {
      throw ProtocolViolation(
        .invalidChunk, "invalid file with entries up to \(shipment.last) in term \(term)")
    }
    guard offset >= 0, bytes > 0, offset < shipment.bytes, bytes <= shipment.bytes - offset
    else {
      throw ProtocolViolation(
        .invalidChunk,
        "invalid chunk of \(bytes) bytes at offset \(offset) of a \(shipment.bytes)-byte file")
    }
  }
}

extension TransferFile {
  /// False for what no log can hold.
  fileprivate var isOrdered: Bool {
    switch self {
    case .snapshot(let info):
      info.position.index >= 1 && info.configuration.index <= info.position.index
    case .segment(let info):
      info.last.index > info.previous.index && info.last.term >= info.previous.term
        && (info.previous.index == 0) == (info.previous == LogPosition())
    }
  }
}
