import LogFormat

/// The leader role ("volatile state on leaders" in figure 2 of the Raft paper).
///
/// Invariants:
/// - The leader never truncates its log.
/// - Only entries from the leader's own term are committed by counting replicas (Raft section
///   5.4.2).
/// - Once the leader has committed an entry, at most one configuration is uncommitted.
/// - Every proposal is resolved exactly once, at the latest when the leader steps down.
struct Leader: ~Copyable {
  /// A proposal that has been appended but not yet committed.
  struct PendingProposal {
    var proposer: Proposer
    var last: LogIndex
    var bytes: Int
  }

  private let passByAddress = PassByAddress()
  let term: Term
  /// The index of the no-op entry appended at the start of the term.
  let noopIndex: LogIndex
  /// The index of the last application entry of this term, if there is one.
  private var lastDataIndex: LogIndex? = nil
  /// The progress of every other member, sorted by ID.
  var peers: [Progress]
  var configuration: ConfigurationEntry
  var quorum: Quorum
  /// Appended proposals, in log order.
  var proposals: [PendingProposal] = []
  /// The number of leading elements of `proposals` that are resolved. They are removed in bulk.
  var resolvedCount = 0
  var uncommittedBytes = 0
  var load = ProposalLoad()
  /// The leader's own disk space.
  var space = SpaceLedger()
  private var spaceWaiter = SpaceWaiter()
  var reads = ReadIndexQueue()
  var transfer: LeadershipTransfer?
  /// Whether lease reads are disabled for the rest of the term. This is set when the leader sends
  /// TimeoutNow, because the recipient can then be elected at any time, regardless of vote leases.
  var isLeaseRevoked = false
  /// The highest sequence number received from each forwarder, used to drop duplicate proposals.
  var forwardedSequences: [Forwarder: UInt64] = [:]
  /// The forwarders whose last proposal will be retried.
  var expectedRetries: [Forwarder: ExpectedRetry] = [:]
  var heartbeatDeadline: Duration
  /// The time of the scheduled commit index broadcast, if any.
  var commitDeadline: Duration?
  var quorumDeadline: Duration
  /// When the leader last woke. Its followers could not reply before that.
  var wakeTime = Duration.zero

  /// Starts leading the current term by appending and replicating a no-op entry.
  ///
  /// `electionTime` is how long the votes took to arrive. The leader has not measured a round trip
  /// yet, so it allows at least that long for the first replies.
  init(_ server: inout ServerState, electionTime: Duration) {
    term = server.term
    noopIndex = server.log.last.index + 1
    configuration = server.log.configurations.latest
    quorum = configuration.configuration.quorum
    peers = configuration.configuration.members.filter { $0.id != server.id }.map {
      Progress($0.id, next: server.log.last.index + 1, addedAt: 0, at: server.now)
    }
    heartbeatDeadline = server.now + server.options.heartbeatInterval
    quorumDeadline = server.now + max(server.electionTimeout, electionTime * 2)
    updateElectionTimeouts(&server)
    append(1, bytes: Self.internalEntryBytes, from: .noop, &server)
    replicateAll(&server)
  }

  /// The nominal size of a no-op or configuration entry. Used only for flow control.
  static let internalEntryBytes = 128

  /// The time at which the next timer fires. Reads and slow writes have no timer of their own, so
  /// they may be noticed up to one heartbeat interval late.
  var deadline: Duration {
    var earliest = min(heartbeatDeadline, quorumDeadline)
    if let commitDeadline { earliest = min(earliest, commitDeadline) }
    if let transfer { earliest = min(earliest, transfer.deadline) }
    for peer in peers {
      if let deadline = peer.chunkDeadline { earliest = min(earliest, deadline) }
    }
    return earliest
  }

  /// Returns whether an entry from this term is committed. Until then, the leader's commit index
  /// may be stale (Raft section 8, dissertation 6.4).
  func hasCommittedInTerm(_ server: borrowing ServerState) -> Bool {
    server.log.commit >= noopIndex
  }

  /// Resolves all pending proposals and reads, and any leadership transfer.
  consuming func stepDown(_ server: inout ServerState) {
    for proposal in proposals[resolvedCount...] { proposal.proposer.resolve(.unknown, &server) }
    server.formerLeadership = FormerLeadership(term: term, forwardedSequences: forwardedSequences)
    if let transfer { server.resolve(transfer.id, .done(server.log.last)) }
    for read in reads.removeAll(before: server.now + .nanoseconds(1)) {
      rejectRead(read, .notLeader(hint: nil), &server)
    }
  }

  // MARK: Proposals

  var hasUnresolvedProposals: Bool { resolvedCount < proposals.count }

  func rejectionReason(for proposal: Proposal, _ server: borrowing ServerState) -> RejectionReason?
  {
    if let fence = proposal.fence, fence != term { return .fenced(current: term) }
    if let transfer { return .transferring(to: transfer.target) }
    guard proposal.count > 0, proposal.bytes >= 0,
      UInt64(proposal.count) < Layout.indexMax - server.log.last.index
    else { return .malformed }
    if let reason = spaceRejection(of: proposal, server) { return reason }
    if let expected = proposal.expectedLastIndex {
      // The core does not know the kinds of the entries of earlier terms until they are applied.
      guard lastDataIndex != nil || server.log.applied >= noopIndex else { return .leaderNotReady }
      let last = lastDataIndex ?? server.appliedDataIndex
      if last != expected { return .unexpectedIndex(last: last) }
    }
    let limit = server.options.uncommittedBytesMax
    // An entry can commit before the leader's own write completes. It occupies memory until that
    // write is done, so pending writes also count toward the limit.
    let pendingBytes = max(uncommittedBytes, server.writes.bytes)
    if pendingBytes > 0, pendingBytes + proposal.bytes > limit {
      return .overloaded(waiting: pendingBytes, limit: limit, unit: .bytes)
    }
    return nil
  }

  /// Appends a proposal, or rejects it and returns the reason.
  @discardableResult
  mutating func propose(
    _ proposal: Proposal, by proposer: Proposer, _ server: inout ServerState
  ) -> RejectionReason? {
    space.update(server.currentSpace, lastIndex: server.log.last.index)
    var reason = rejectionReason(for: proposal, server)
    if reason == .reclaimingSpace { spaceWaiter.didLackSpace(for: proposal, at: server.now) }
    if reason == nil, spaceWaiter.delays(proposal, at: server.now) { reason = .reclaimingSpace }
    if let reason {
      proposer.resolve(.rejected(reason), &server)
      return reason
    }
    let last = server.log.last.index + LogIndex(proposal.count)
    proposals.append(PendingProposal(proposer: proposer, last: last, bytes: proposal.bytes))
    uncommittedBytes += proposal.bytes
    if proposal.kind == .data { lastDataIndex = last }
    load.add(proposal, at: server.now)
    space.reserve(proposal)
    for i in peers.indices { peers[i].space.reserve(proposal) }
    append(proposal.count, bytes: proposal.bytes, from: proposer.origin, &server)
    replicateAll(&server)
    return nil
  }

  /// Appends `count` entries in the leader's term.
  mutating func append(
    _ count: Int, bytes: Int, from origin: Append.Origin, _ server: inout ServerState
  ) {
    let first = server.log.last.index + 1
    var configurations: [ConfigurationEntry] = []
    if case .configuration(let configuration) = origin {
      configurations = [ConfigurationEntry(index: first, configuration: configuration)]
    }
    let slice = LogSlice(
      first...(first + LogIndex(count) - 1), term: term, bytes: bytes,
      configurations: configurations)
    let minPeerMatch = peers.reduce(LogIndex.max) { min($0, $1.match) }
    server.append(slice, from: origin, minPeerMatch: minPeerMatch)
  }

  // MARK: Commitment

  /// Advances the commit index to the highest entry that is durable on a quorum, provided that the
  /// entry is from the leader's term (Raft sections 5.3 and 5.4.2). The leader counts toward the
  /// quorum only if it is a voter.
  ///
  /// - Returns: A reason to step down if the leader's own removal or demotion is now committed.
  mutating func maybeCommit(_ server: inout ServerState) -> StepDownReason? {
    guard
      let index = quorum.agreedIndex({ id in
        id == server.id ? server.log.durable : progress(of: id)?.match ?? 0
      }), index > server.log.commit, server.log.terms.term(at: index) == term
    else { return nil }
    // If this commits a configuration, broadcast the commit index without waiting for
    // `commitDelay`. `advanceMembershipChange` may then remove peers or make this leader step down,
    // so a delayed broadcast might not reach all current members.
    let commitsConfiguration =
      configuration.index > server.log.commit && configuration.index <= index
    server.commit(through: index)
    resolveCommitted(server.log.commit, &server)
    if proposals.isEmpty { load.didCommitAll(at: server.now) }
    startReads(&server)
    if commitsConfiguration { broadcastCommit(&server) } else { scheduleCommitBroadcast(&server) }
    return advanceMembershipChange(&server)
  }

  private mutating func resolveCommitted(_ commit: LogIndex, _ server: inout ServerState) {
    let first = resolvedCount
    while resolvedCount < proposals.count, proposals[resolvedCount].last <= commit {
      let proposal = proposals[resolvedCount]
      uncommittedBytes -= proposal.bytes
      proposal.proposer.resolve(
        .done(LogPosition(term: term, index: proposal.last)), &server)
      resolvedCount += 1
    }
    // Send the commit index after the proposal replies. A follower needs the reply before it
    // applies the entry, or it cannot return the result to its client.
    for proposal in proposals[first..<resolvedCount] {
      if case .follower(let id, _, _) = proposal.proposer { sendCommit(to: id, &server) }
    }
    if resolvedCount == proposals.count {
      proposals.removeAll(keepingCapacity: true)
      resolvedCount = 0
    } else if resolvedCount > 1024, resolvedCount * 2 > proposals.count {
      proposals.removeFirst(resolvedCount)
      resolvedCount = 0
    }
  }

  // MARK: Timers

  /// Handles all expired timers and returns a reason to step down, if any.
  mutating func handleDeadline(_ server: inout ServerState) -> StepDownReason? {
    let now = server.now
    if let transfer, now >= transfer.deadline { abortLeadershipTransfer(&server) }
    if now >= quorumDeadline {
      let lastContact = server.options.checkQuorum ? lastContactWithQuorum(server) : now
      guard now - lastContact < server.electionTimeout else { return .quorumLost }
      quorumDeadline = lastContact + server.electionTimeout
    }
    if let successor = fasterSuccessor(server) { return .diskStalled(successor: successor) }
    expireReads(&server)
    sendDueChunks(&server)
    if let commitDeadline, now >= commitDeadline { broadcastCommit(&server) }
    if now >= heartbeatDeadline {
      heartbeatDeadline = now + server.options.heartbeatInterval
      updateElectionTimeouts(&server)
      for i in peers.indices { handleHeartbeatTimer(i, &server) }
      if let successor = successorWithSpace(server) {
        // The successor may hand the leadership back, because it is shutting down.
        server.fullSince = now
        return .diskFull(successor: successor)
      }
      return promoteCaughtUpLearner(&server)
    }
    return nil
  }

  // MARK: Peers

  func peerIndex(of id: NodeID) -> Int? { peers.firstIndex { $0.id == id } }
  func progress(of id: NodeID) -> Progress? { peerIndex(of: id).map { peers[$0] } }
}
