import LogFormat

/// The follower role, which replicates the leader's log and runs the election timer (Raft section
/// 5.2).
///
/// Invariant: the log matches the leader's up to `verified`. The follower never acknowledges an
/// entry, or treats it as committed, without first checking it against the leader's log
/// (scylladb#9965).
struct Follower: ~Copyable {
  /// A local read that is waiting for the leader's ReadIndex reply.
  struct PendingRead {
    var id: RequestID
    var deadline: Duration
  }

  private let passByAddress = PassByAddress()
  /// The leader of the current term, if known.
  private(set) var leader: NodeID? = nil
  private(set) var electionDeadline: Duration
  /// The deadline that `campaignEarly` has replaced.
  private var regularDeadline: Duration?
  /// The highest index at which the log is known to match the leader's.
  private(set) var verified: LogIndex = 0
  /// The epoch in the most recent request from the leader that carried this node's current boot.
  private(set) var epoch = ReplicationEpoch()
  /// The leader's last log index at the time it first heard from this node in the node's current
  /// boot.
  private(set) var firstContactIndex: LogIndex = 0
  /// The highest commit index that the leader has reported. May be past the end of the local log.
  private(set) var leaderCommit: LogIndex?
  /// Pending reads, in deadline order.
  private(set) var reads: [PendingRead] = []
  /// Whether proposals can be forwarded to the leader.
  ///
  /// This is false from a connection failure until the next message from the leader. During that
  /// time the leader may have exited, and another process may be using its address.
  var isLeaderReachable = true

  /// Creates a follower that campaigns at `deadline`, or after an election timeout if it is `nil`.
  init(campaignAt deadline: Duration?, _ server: inout ServerState) {
    electionDeadline = deadline ?? server.nextElectionDeadline()
  }

  var deadline: Duration {
    min(electionDeadline, reads.first?.deadline ?? electionDeadline)
  }

  mutating func resetElectionTimer(_ server: inout ServerState) {
    (electionDeadline, regularDeadline) = (server.nextElectionDeadline(), nil)
    if server.options.hasFailureDetector, leader != nil, isLeaderReachable {
      electionDeadline += server.patience
    }
  }

  /// Makes the follower campaign on the next `Event.deadline`.
  mutating func expireElectionTimer(at now: Duration) { electionDeadline = now }

  /// Stops waiting for a leader whose process seems to have exited.
  ///
  /// That may be wrong, but a quorum must agree in the pre-vote. The voters take turns by ID, so that
  /// the first has asked the others before their timers expire.
  mutating func campaignEarly(_ server: inout ServerState) {
    guard server.options.preVote, server.options.checkQuorum, regularDeadline == nil else { return }
    server.shortenVoteLease()
    let turn = server.configuration.members.count { [leader, id = server.id] in
      $0.suffrage.votes && $0.id != leader && $0.id <= id
    }
    let time = max(server.now, server.voteLeaseDeadline) + server.electionTimeout * turn / 32
    (regularDeadline, electionDeadline) = (electionDeadline, min(time, electionDeadline))
  }

  /// Leaves an early election to the candidate that has this node's pre-vote.
  mutating func yieldTurn() { electionDeadline = regularDeadline ?? electionDeadline }

  /// Records a message from the leader, renews the vote lease and restarts the election timer.
  mutating func recordLeaderContact(_ leader: NodeID, _ server: inout ServerState) {
    if self.leader != leader {
      self.leader = leader
      verified = 0
      leaderCommit = nil
      epoch = ReplicationEpoch()
      server.effects.append(.roleChanged(.follower, server.term, leader: leader))
    }
    server.extendVoteLease(by: server.electionTimeout)
    isLeaderReachable = true
    server.failedElections = 0
    resetElectionTimer(&server)
  }

  /// Treats a partially received message from the leader as a heartbeat.
  ///
  /// A large message delays the heartbeats queued after it. The `busy` reply shows the leader that
  /// this follower is still alive.
  mutating func receivedPartialMessage(_ peer: NodeID, _ server: inout ServerState) {
    guard peer == leader else { return }
    recordLeaderContact(peer, &server)
    server.send(.appendReply(AppendReply(.busy, epoch: replyEpoch(server))), to: peer)
  }

  // MARK: AppendEntries

  /// Handles an AppendEntries request from the current leader.
  ///
  /// - Returns: A reason to halt if the request conflicts with a committed entry.
  mutating func receive(
    _ request: AppendRequest, from leader: NodeID, _ server: inout ServerState
  ) -> HaltReason? {
    leaderCommit = max(leaderCommit ?? 0, request.commit)
    var reply = AppendReply(
      .bootMismatch, epoch: ReplicationEpoch(addedAt: request.epoch.addedAt, boot: server.boot),
      round: request.round)
    // While the hard state is being written, the reply is held and would overstate the round trip.
    if let sentAt = request.sentAt, server.writes.hardState == nil {
      reply.timing = HeartbeatTiming(
        sentAt: sentAt,
        voteLease: request.requestsLease ? server.promiseVoteLease() : .zero,
        writeLatency: server.writes.latency(at: server.now), applied: server.log.applied)
    }
    guard request.epoch.boot == server.boot else {
      server.send(.appendReply(reply), to: leader)
      return nil
    }
    // Record the epoch and `firstContactIndex` even if the request is rejected below.
    epoch = request.epoch
    firstContactIndex = request.firstContactIndex
    guard !server.isInstallingSnapshot else {
      reply.result = .busy
      server.send(.appendReply(reply), to: leader)
      return nil
    }
    if let reason = detectLostEntries(request, &server) { return reason }
    if let index = server.log.conflictBelowCommit(with: request) {
      return .conflictBelowCommit(index, commit: server.log.commit)
    }
    if let index = server.indexNeedingSnapshot(from: leader) {
      reply.result = .entryLost(index)
      server.send(.appendReply(reply), to: leader)
      return nil
    }
    guard request.previous.index >= server.log.commit else {
      return accept(request.droppingCommittedEntries(in: server.log), reply, from: leader, &server)
    }
    guard server.log.contains(request.previous) else {
      reply.result = .rejected(
        previous: request.previous.index, hint: server.log.rejectionHint(for: request.previous))
      server.send(.appendReply(reply), to: leader)
      return nil
    }
    return accept(request, reply, from: leader, &server)
  }

  /// Appends and acknowledges the entries of a request that passed the consistency check.
  private mutating func accept(
    _ request: AppendRequest, _ reply: AppendReply, from leader: NodeID,
    _ server: inout ServerState
  ) -> HaltReason? {
    if let entries = request.entries, let start = server.log.terms.findConflict(with: entries) {
      verified = min(verified, start - 1)
      server.append(entries.suffix(from: start), from: .received)
    }
    verified = max(verified, request.entries?.last ?? request.previous.index)
    server.commit(through: min(request.commit, verified))
    acknowledge(request, reply, to: leader, &server)
    clearLossRecord(&server)
    return nil
  }

  /// Acknowledges a request. If the request has entries, the reply is held until they are durable.
  /// The reply to a heartbeat acknowledges only entries that are already durable.
  private func acknowledge(
    _ request: AppendRequest, _ reply: AppendReply, to leader: NodeID,
    _ server: inout ServerState
  ) {
    var reply = reply
    let last = request.entries?.last ?? request.previous.index
    guard last > server.log.durable else {
      reply.result = .matched(last)
      server.send(.appendReply(reply), to: leader)
      return
    }
    if request.entries == nil {
      // Reply to heartbeats immediately, so that a slow disk does not look like a dead follower.
      reply.result = .matched(min(last, server.log.durable))
      server.send(.appendReply(reply), to: leader)
    } else {
      reply.result = .matched(last)
      guard let write = server.writes.write(covering: last) else {
        fatalError("entry \(last) is neither durable nor part of a pending write")
      }
      server.send(.appendReply(reply), to: leader, after: write)
    }
  }

  /// Sets a loss record if the log is missing an entry that this node acknowledged during an
  /// earlier boot. Later entries may have been lost too, so the record has no upper bound.
  private func detectLostEntries(_ request: AppendRequest, _ server: inout ServerState)
    -> HaltReason?
  {
    guard let acknowledged = request.acknowledged,
      acknowledged.index > server.log.commit, !server.log.contains(acknowledged)
    else { return nil }
    let wasSoleVoter = server.isSoleVoter
    server.recordUnboundedLoss()
    return wasSoleVoter ? .outdatedSoleVoter : nil
  }

  /// Clears the loss record if this node has caught up.
  ///
  /// The leader's term must be at least the record's term. The durable log must match the leader's
  /// through `firstContactIndex` and include an entry from the leader's term.
  mutating func clearLossRecord(_ server: inout ServerState) {
    // `firstContactIndex` is valid only after a request has arrived that carries this node's
    // current boot.
    guard let record = server.lossRecord, leader != nil, epoch.boot == server.boot,
      server.term >= record.term
    else { return }
    let matched = min(verified, server.log.durable)
    guard matched >= firstContactIndex, server.log.terms.term(at: matched) == server.term else {
      return
    }
    server.lossRecord = nil
    server.effects.append(.saveLossRecord(nil))
  }

  /// Acknowledges a snapshot that has been installed.
  mutating func snapshotInstalled(_ server: inout ServerState) {
    // Installation may have discarded entries up to `verified`. Fall back to the commit index,
    // because committed entries are known to match the leader's log.
    verified = server.log.commit
    guard let leader else { return }
    let matched = min(server.log.commit, server.log.durable)
    let reply = AppendReply(.matched(matched), epoch: replyEpoch(server))
    server.send(.appendReply(reply), to: leader)
    clearLossRecord(&server)
  }

  /// Appends all entries of a received and verified segment.
  ///
  /// The segment is declined unless the entry that precedes it is durable in the local log, and its
  /// first entry is either missing locally or replaces a conflicting, uncommitted entry.
  mutating func adopt(
    _ segment: SegmentInfo, _ entries: LogSlice, _ server: inout ServerState
  ) {
    guard let leader else { return }
    // The log may have changed during the transfer, because AppendEntries can deliver some of the
    // same entries. The entries before the segment must be durable, because appending a segment
    // clears the cache, and they must then be read from disk.
    guard entries.first > server.log.commit, server.log.contains(segment.previous),
      server.log.terms.findConflict(with: entries) == entries.first,
      server.log.durable >= segment.previous.index
    else { return declineFile(segment.uid, &server) }
    let write = server.append(entries, from: .segment(segment.uid))
    // Only committed segments are sent, so the entries match every later leader's log.
    verified = max(verified, entries.last)
    server.commit(through: entries.last)
    let reply = AppendReply(.matched(entries.last), epoch: replyEpoch(server))
    server.send(.appendReply(reply), to: leader, after: write)
  }

  /// Notifies the leader that this node cannot use a transferred file.
  func declineFile(_ uid: UID, _ server: inout ServerState) {
    guard let leader else { return }
    let reply = FileChunkReply(uid: uid, received: nil, epoch: replyEpoch(server))
    server.send(.chunkReply(reply), to: leader)
  }

  /// Returns the epoch to echo in replies, which always carries this node's current boot.
  func replyEpoch(_ server: borrowing ServerState) -> ReplicationEpoch {
    ReplicationEpoch(addedAt: epoch.addedAt, boot: server.boot)
  }

  /// Records the epoch and indices that the leader sent with a file chunk.
  mutating func updateLeaderState(_ chunk: FileChunk) {
    leaderCommit = max(leaderCommit ?? 0, chunk.file.last.index)
    epoch = chunk.epoch
    firstContactIndex = chunk.firstContactIndex
  }

  // MARK: Reads

  /// Sends a ReadIndex request to the leader.
  mutating func read(_ id: RequestID, _ server: inout ServerState) {
    guard let leader else {
      server.effects.append(.readFailed(id, .notLeader(hint: nil)))
      return
    }
    let limit = server.options.waitingReadsMax
    guard reads.count < limit else {
      server.effects.append(
        .readFailed(id, .overloaded(waiting: reads.count, limit: limit, unit: .reads)))
      return
    }
    // If the leader cannot confirm the read within one election timeout, it sends a rejection. Wait
    // for two timeouts, so that the rejection has time to arrive.
    reads.append(PendingRead(id: id, deadline: server.now + server.electionTimeout * 2))
    server.send(.read(ReadRequest(id: id, boot: server.boot)), to: leader)
  }

  mutating func receive(_ reply: ReadReply, from leader: NodeID, _ server: inout ServerState) {
    guard leader == self.leader, reply.boot == server.boot,
      let i = reads.firstIndex(where: { $0.id == reply.id })
    else { return }
    reads.remove(at: i)
    if let index = reply.index {
      server.effects.append(.readReady(reply.id, at: index))
    } else {
      server.effects.append(.readFailed(reply.id, .notLeader(hint: nil)))
    }
  }

  /// Fails the reads whose deadline is at or before `time`, or all reads if `time` is `nil`.
  mutating func failReads(
    _ reason: RejectionReason, dueBy time: Duration?, _ server: inout ServerState
  ) {
    let failed = time.map { time in reads.prefix { $0.deadline <= time } } ?? reads[...]
    for read in failed { server.effects.append(.readFailed(read.id, reason)) }
    reads.removeFirst(failed.count)
  }
}

extension AppendRequest {
  /// Returns a copy of the request without the entries that are already committed in `log`.
  fileprivate func droppingCommittedEntries(in log: LogMetadata) -> AppendRequest {
    var rest = self
    rest.previous = log.position(at: log.commit)!
    rest.entries = entries.flatMap {
      $0.last > log.commit ? $0.suffix(from: log.commit + 1) : nil
    }
    return rest
  }
}

extension LogMetadata {
  /// Returns the index of a committed entry that the snapshot's term or configuration contradicts.
  func conflictBelowCommit(with snapshot: SnapshotInfo) -> LogIndex? {
    let (last, change) = (snapshot.position, configurations.active(commit).index)
    if last.index >= commit, last.term < terms.term(at: commit)! { return commit }
    return snapshot.configuration.index < change && change <= last.index ? change : nil
  }

  /// Returns the index of a committed entry that conflicts with `request`, if any.
  ///
  /// Such a conflict violates Leader Completeness: every leader must have all committed entries.
  func conflictBelowCommit(with request: AppendRequest) -> LogIndex? {
    let previous = request.previous
    if previous.index >= compacted, previous.index <= commit, !contains(previous) {
      return previous.index
    }
    guard previous.index < commit, let entries = request.entries, entries.last > compacted,
      let index = terms.findConflict(with: entries.suffix(from: compacted + 1))
    else { return nil }
    if index <= commit { return index }
    // Terms never decrease along a log. If the leader's entry at `commit + 1` has a lower term than
    // the local entry at `commit`, the logs must also differ at `commit`.
    let next = entries.runs.last { $0.firstIndex <= commit + 1 }
    return entries.last > commit && next!.term < terms.term(at: commit)! ? commit : nil
  }

  /// Returns the position from which the leader should retry after the consistency check failed at
  /// `position`.
  ///
  /// This is the last local entry that could still match the leader's log. It is never below the
  /// commit index, because the leader has all committed entries.
  func rejectionHint(for position: LogPosition) -> LogPosition {
    let found = terms.lastPosition(
      upTo: min(position.index, last.index), termAtMost: position.term)
    return found.index >= commit ? found : self.position(at: commit)!
  }
}
