import LogFormat

// Linearizable reads (ReadIndex, Raft dissertation 6.4).
//
// The leader returns a read index only after committing an entry from its own term (etcd#7331).
// Unless it holds a lease, a quorum must also confirm its leadership after the read arrives.
extension Leader {
  mutating func read(_ reader: ReadRequester, _ server: inout ServerState) {
    if hasCommittedInTerm(server), hasLease(server) {
      return completeRead(reader, server.log.commit, &server)
    }
    guard !reads.contains(reader) else { return }
    // Each follower has its own quota, so that it cannot starve other followers or local reads.
    var limit = server.options.waitingReadsMax
    if case .follower = reader { limit = max(1, limit / max(1, peers.count)) }
    let count = reads.count(fromSameNodeAs: reader)
    guard count < limit else {
      rejectRead(reader, .overloaded(waiting: count, limit: limit, unit: .reads), &server)
      return
    }
    reads.add(reader, at: server.now)
    startReads(&server)
  }

  /// Starts a heartbeat round to confirm leadership for the queued reads, if there are any.
  ///
  /// The reads stay queued while an earlier batch of reads is being confirmed, and until the leader
  /// has committed an entry in its term.
  mutating func startReads(_ server: inout ServerState) {
    guard hasCommittedInTerm(server), reads.startBatch(commit: server.log.commit) else { return }
    for i in peers.indices { sendHeartbeat(i, &server) }
    finishReads(&server)
  }

  /// Returns whether the leader may serve a read without contacting a quorum.
  ///
  /// Lease reads must be enabled and not revoked, and a quorum of voters must have unexpired vote
  /// leases. In that case no other leader can have been elected (Raft dissertation 6.4.1).
  func hasLease(_ server: borrowing ServerState) -> Bool {
    guard server.options.clockDriftMax != nil, !isLeaseRevoked else { return false }
    let expiry = quorum.agreedIndex { id in
      id == server.id ? .max : UInt64((progress(of: id)?.voteLeaseDeadline ?? .zero).nanoseconds)
    }
    return UInt64(server.now.nanoseconds) < expiry ?? 0
  }

  /// Records when the vote lease that a follower reported expires on the leader's clock.
  ///
  /// The leader must not overestimate the lease. It therefore measures the lease from the time at
  /// which it sent the heartbeat, and shortens the lease to allow for the maximum clock drift.
  mutating func recordVoteLease(
    _ i: Int, _ timing: HeartbeatTiming, _ server: borrowing ServerState
  ) {
    guard let drift = server.options.clockDriftMax else { return }
    let (start, lease) = (timing.sentAt, min(timing.voteLease, ServerState.reportedLeaseMax))
    peers[i].voteLeaseDeadline = max(
      peers[i].voteLeaseDeadline, start + lease * 1000 / (1000 + drift))
  }

  mutating func recordReadAck(_ i: Int, round: UInt64, _ server: inout ServerState) {
    guard round > peers[i].confirmedRound, round <= reads.round else { return }
    peers[i].confirmedRound = round
    finishReads(&server)
  }

  /// Fails reads that have waited for an election timeout.
  ///
  /// Without this timeout, reads could wait indefinitely even with check-quorum. Followers with
  /// stalled disks still reply to heartbeats, so the leader does not step down. But they
  /// acknowledge no new entries, so a new leader cannot commit the no-op entry that reads must wait
  /// for.
  mutating func expireReads(_ server: inout ServerState) {
    guard let deadline = readDeadline(server), server.now >= deadline else { return }
    let expired = reads.removeAll(
      before: server.now - server.electionTimeout + .nanoseconds(1))
    for reader in expired { rejectRead(reader, .timedOut, &server) }
    startReads(&server)
  }

  func readDeadline(_ server: borrowing ServerState) -> Duration? {
    reads.oldestArrival.map { $0 + server.electionTimeout }
  }

  mutating func finishReads(_ server: inout ServerState) {
    let agreed = quorum.agreedIndex { id in
      id == server.id ? reads.round : progress(of: id)?.confirmedRound ?? 0
    }
    guard let agreed, let confirmed = reads.confirm(agreed) else { return }
    for reader in confirmed.readers { completeRead(reader, confirmed.index, &server) }
    startReads(&server)
  }

  private mutating func completeRead(
    _ reader: ReadRequester, _ index: LogIndex, _ server: inout ServerState
  ) {
    switch reader {
    case .local(let id): server.effects.append(.readReady(id, at: index))
    case .follower(let node, let request):
      // The follower needs the commit index in order to apply entries up to the read index.
      sendCommit(to: node, &server)
      let reply = ReadReply(id: request.id, boot: request.boot, index: index)
      server.send(.readReply(reply), to: node)
    }
  }

  func rejectRead(_ reader: ReadRequester, _ reason: RejectionReason, _ server: inout ServerState) {
    switch reader {
    case .local(let id): server.effects.append(.readFailed(id, reason))
    case .follower(let node, let request):
      let reply = ReadReply(id: request.id, boot: request.boot, index: nil)
      server.send(.readReply(reply), to: node)
    }
  }
}
