import LogFormat

/// A deterministic state machine that implements the Raft protocol for one node.
///
/// The core performs no I/O, reads no clock and derives all randomness from a seed. The caller
/// passes in events and executes the resulting effects in order before the next step:
///
///     var core = RaftCore(recovered, options: options, seed: seed, at: now)
///     core.step(.received(envelope), at: now, into: &effects)
///     for effect in effects { execute(effect) }
///     wake(at: core.deadline)
///
/// The core works with terms, indices and sizes, and never sees entry payloads. It checks its
/// invariants after every step and halts if one is violated.
///
/// In this module, "Raft section" refers to the extended version of "In Search of an Understandable
/// Consensus Algorithm" by Ongaro and Ousterhout. "Raft dissertation" refers to Ongaro's
/// "Consensus: Bridging Theory and Practice".
public struct RaftCore: ~Copyable {
  var server: ServerState
  var role: Role

  /// Creates a core from the state recovered from disk.
  ///
  /// The node starts as a follower with no known leader (Raft section 5.2). It starts halted if the
  /// recovered state is inconsistent or contains a halt reason.
  ///
  /// - Parameters:
  ///   - recovered: The node's persistent state.
  ///   - options: Timeouts and limits. Invalid options cause a trap.
  ///   - seed: The seed for randomized election timeouts. Use a different seed on each node.
  ///   - now: The current time on a monotonic clock. Must not be negative.
  public init(
    _ recovered: RecoveredState, options: RaftOptions = RaftOptions(), seed: UInt64,
    at now: Duration
  ) {
    do { try options.validate() } catch { fatalError(error.message) }
    if let reason = recovered.haltReason {
      server = ServerState(RecoveredState(identityOf: recovered), options, seed: seed)
      role = .halted(Halted(reason: reason))
      return
    }
    server = ServerState(recovered, options, seed: seed)
    server.advance(to: now)
    server.extendVoteLease(
      by: max(
        options.hasFailureDetector ? .zero : options.electionTimeout, ServerState.reportedLeaseMax))
    _ = server.promiseVoteLease()
    var follower = Follower(campaignAt: nil, &server)
    // A sole voter can campaign immediately, because no other node can be the leader.
    if server.isSoleVoter { follower.expireElectionTimer(at: now) }
    role = .follower(follower)
  }

  /// The time at which the caller must deliver `Event.deadline`, or `nil` if no timer is running.
  public var deadline: Duration? {
    if server.isAsleep { return nil }
    if server.hasEntriesToApply, role.kind == .follower { return server.now }
    guard let proposalDeadline = server.forwardedProposals.deadline else { return role.deadline }
    return role.deadline.map { min($0, proposalDeadline) } ?? proposalDeadline
  }

  /// Processes one event.
  ///
  /// - Parameters:
  ///   - event: The event to process.
  ///   - now: The current time, on the same clock as in `init`. If the clock moves backward, the
  ///     core keeps using the latest time it has seen.
  ///   - effects: The array to which the resulting effects are appended.
  public mutating func step(
    _ event: consuming Event, at now: Duration, into effects: inout [Effect]
  ) {
    let before = MonotonicState(self)
    let first = effects.count
    server.advance(to: now)
    swap(&server.effects, &effects)
    if server.isAsleep, isWoken(by: event) { wake() }
    handle(event)
    server.saveHardState()
    do {
      try checkInvariants(since: before, effectsFrom: first)
    } catch {
      discardEffects(from: first)
      halt(.invariant(error.message))
    }
    swap(&server.effects, &effects)
  }

  /// Discards the effects of a step that violated an invariant.
  ///
  /// Requests that completed in the step still receive a result. Successful results cannot be
  /// trusted, so `done` becomes `unknown` and a successful read becomes a failed read.
  private mutating func discardEffects(from first: Int) {
    let discarded = server.effects[first...]
    server.effects.removeSubrange(first...)
    for effect in discarded {
      switch effect {
      case .resolve(let id, .done): server.resolve(id, .unknown)
      case .readReady(let id, _):
        server.effects.append(.readFailed(id, .notLeader(hint: nil)))
      // Keep failures, and keep the halt effects if the node halted earlier in this step.
      case .resolve, .readFailed, .halt, .roleChanged(.halted, _, _): server.effects.append(effect)
      default: break
      }
    }
  }

  private mutating func handle(_ event: consuming Event) {
    switch event {
    case .received(let envelope): receive(envelope)
    case .deadline: if !server.isAsleep { handleDeadline() }
    case .sleep: sleep()
    case .wake: campaignSoonIfLeaderless()
    case .limitCache(let bytes): server.limitCache(toBytes: bytes)
    case .propose(let proposal): propose(proposal)
    case .durable(let write): handleDurableWrite(write)
    case .partlyDurable(let index): if !isHalted { server.completeWritePartly(through: index) }
    case .hardStateDurable:
      withFollower { follower, server in
        if server.isSavingVote { follower.resetElectionTimer(&server) }
        server.completeHardStateWrite()
        return nil
      }
    case .storageFailed(let message): halt(.storage(message))
    case .stop(let reason): halt(reason)
    case .hasSpace(let hasSpace):
      server.hasSpace = hasSpace
      // A candidate's own vote would wait behind the failed write, and so would its timer.
      if !hasSpace, role.kind == .preCandidate || role.kind == .candidate, !server.isSoleVoter {
        becomeFollower(server.term)
      }
      if !hasSpace, !isHalted, !server.isInstallingSnapshot {
        server.compactUnretained(through: .max)
      }
    case .space(let report):
      server.space = report
      server.fullSince = report.isFull ? server.fullSince ?? server.now : nil
    case .cleanerBlocked(let isBlocked): server.isCleanerBlocked = isBlocked
    case .applied(let index, let lastDataIndex):
      // The state machine may have restored a snapshot that the halted core did not install.
      if isHalted, index > min(server.log.commit, server.log.durable) { break }
      server.markApplied(through: index)
      server.appliedDataIndex = lastDataIndex
    case .fetched(let fetch, let last, let bytes):
      withLeader { leader, server in
        leader.sendFetchedEntries(fetch, last: last, bytes: bytes, &server)
        return nil
      }
    case .segmentAvailable(let fetch, let segment):
      withLeader { leader, server in
        leader.segmentAvailable(fetch, segment, &server)
        return nil
      }
    case .read(let id): read(id)
    case .changeMembers(let id, let change): self.changeMembers(id, change)
    case .transferLeadership(let id, let target): transferLeadership(id, to: target)
    case .snapshotTaken(let info, let index):
      if !isHalted { server.recordSnapshot(info, compactThrough: index) }
    case .compact(let index):
      if !isHalted, !server.isInstallingSnapshot { server.compact(through: index) }
    case .entryLost(let index, let peers): handleLostEntry(index, compactedBy: peers)
    case .entriesRepaired(let entries): server.didRepair(entries)
    case .entryAbsent(let index, let members): discardIfUncommitted(index, absentFrom: members)
    case .initialConfigurationRestored(let configuration):
      server.restoreInitialConfiguration(configuration)
    case .rolledBack: handleRollback()
    case .readsStalled:
      guard withLeader({ _, _ in .readsStalled }) else { break }
      // With the longest log, this node would often win again.
      let deadline = server.now + server.electionTimeout * 10
      role.transition(.follower(Follower(campaignAt: deadline, &server)), &server)
    case .snapshotCorrupt(let uid): server.corruptSnapshot = uid
    case .snapshotInstalled(let uid): snapshotInstalled(uid)
    case .segmentVerified(let uid, let entries): segmentVerified(uid, entries)
    case .fileTransferFailed(let uid): fileTransferFailed(uid)
    case .fileUnavailable(let uid):
      withLeader { leader, server in
        leader.fileUnavailable(uid, &server)
        return nil
      }
    case .notForwarded(let id): server.rejectUnsentProposal(id)
    case .receivedPartialMessage(let peer):
      withLeader { leader, server in
        leader.receivedPartialMessage(peer, server)
        return nil
      }
      withFollower { follower, server in
        follower.receivedPartialMessage(peer, &server)
        return nil
      }
    case .unreachable(let peer):
      withLeader { leader, _ in
        leader.reportUnreachable(peer)
        return nil
      }
      // Resolve the proposals that were forwarded to this peer as `unknown`. The peer may have
      // appended them before the connection failed.
      if server.forwardedProposals.wereSent(to: peer) { server.abandonForwardedProposals() }
      withFollower { follower, server in
        guard follower.leader == peer else { return nil }
        follower.isLeaderReachable = false
        if server.options.hasFailureDetector { server.shortenVoteLease() }
        return nil
      }
    case .reconnectionFailed(let peer):
      withFollower { follower, server in
        if follower.leader == peer { follower.campaignEarly(&server) }
        return nil
      }
    }
  }

  // MARK: Roles

  var isHalted: Bool { role.kind == .halted }

  /// Runs `body` if this node is the leader, and steps down if `body` returns a reason.
  ///
  /// - Returns: Whether `body` ran.
  @discardableResult
  mutating func withLeader(
    _ body: (inout Leader, inout ServerState) -> StepDownReason?
  ) -> Bool {
    var reason: StepDownReason?
    let isLeader = role.withLeader { reason = body(&$0, &server) }
    if let reason { stepDown(reason) }
    return isLeader
  }

  /// Runs `body` if this node is a follower, and halts if `body` returns a reason.
  mutating func withFollower(
    _ body: (inout Follower, inout ServerState) -> HaltReason?
  ) {
    var reason: HaltReason?
    role.withFollower { reason = body(&$0, &server) }
    if let reason { halt(reason) }
  }

  /// Becomes a follower in `term`, which is the current term or a later one.
  ///
  /// If an election timer is running, it keeps its deadline. If each term change restarted the
  /// timer, a candidate that cannot win could keep other nodes from campaigning by repeatedly
  /// raising the term.
  mutating func becomeFollower(_ term: Term, awaitsReplies: Bool = false) {
    if term > server.term { server.advance(to: term, awaitsReplies: awaitsReplies) }
    let deadline = role.electionDeadline
    role.transition(.follower(Follower(campaignAt: deadline, &server)), &server)
    server.effects.append(.roleChanged(.follower, server.term, leader: nil))
  }

  private mutating func stepDown(_ reason: StepDownReason) {
    becomeFollower(server.term)
    server.effects.append(.steppedDown(reason))
    if let successor = reason.successor { server.send(.timeoutNow, to: successor) }
  }

  /// Deletes a leader's unreadable entry if a quorum does not have it. The leader could otherwise
  /// never commit again, because it cannot replicate the entry.
  ///
  /// The quorum is counted in the configuration that precedes the entry. The entry could only have
  /// been committed in that configuration or the next, and the quorums of the two intersect.
  /// `members` replied in this term, so they can no longer accept the entry from an earlier leader.
  /// The node steps down so that it does not reuse the indices in the same term.
  private mutating func discardIfUncommitted(_ index: LogIndex, absentFrom members: Set<UID>) {
    guard role.kind == .leader, index > server.log.commit, index <= server.log.last.index else {
      return
    }
    let configuration = server.log.configurations.active(index - 1).configuration
    let result = configuration.quorum.voteResult { id in
      configuration[id].map { members.contains($0.incarnation) }
    }
    guard !configuration.members.isEmpty, result == .won else { return }
    stepDown(.uncommittedEntryCorrupt(index))
    server.truncate(after: index - 1)
  }

  private mutating func handleRollback() {
    switch role.kind {
    case .halted: return
    case .leader: stepDown(.rolledBack)
    case .preCandidate, .candidate: becomeFollower(server.term)
    case .follower: break
    }
    server.recordUnboundedLoss()
  }

  mutating func halt(_ reason: HaltReason) {
    guard !isHalted else { return }
    server.abandonForwardedProposals()
    role.transition(.halted(Halted(reason: reason)), &server)
    server.effects.append(.roleChanged(.halted, server.term, leader: nil))
    server.effects.append(.halt(reason))
  }

  /// Switches to the given candidate or pre-candidate role.
  mutating func beginCampaign(_ role: consuming Role) {
    let kind = role.kind
    self.role.transition(role, &server)
    server.effects.append(.roleChanged(kind, server.term, leader: nil))
  }

  // MARK: Timers and write completions

  private mutating func handleDeadline() {
    server.abandonForwardedProposals(dueBy: server.now)
    switch role.kind {
    case .halted: break
    case .leader: withLeader { leader, server in leader.handleDeadline(&server) }
    case .preCandidate, .candidate: handleCampaignDeadline()
    case .follower:
      // Apply the entries up to the commit hint, which needs no leader.
      server.scheduleApply()
      withFollower { follower, server in
        follower.failReads(.timedOut, dueBy: server.now, &server)
        return nil
      }
      if let deadline = role.electionDeadline, server.now >= deadline {
        campaignIfPossible()
      }
    }
  }

  /// The term and vote, while their write is pending.
  package var unsavedHardState: HardState? {
    server.writes.hardState == nil ? nil : server.hardState
  }

  private mutating func handleDurableWrite(_ write: WriteID) {
    guard !isHalted else { return }
    let wasSavingVote = server.isSavingVote
    guard server.completeWrite(write) else {
      halt(.invariant("write \(write) completed but was not pending"))
      return
    }
    countOwnVote(write)
    withFollower { follower, server in
      // The vote is sent only now, so give the candidate a full timeout to win.
      if wasSavingVote { follower.resetElectionTimer(&server) }
      follower.clearLossRecord(&server)
      return nil
    }
    withLeader { leader, server in
      if let reason = leader.maybeCommit(&server) { return reason }
      leader.advanceLeadershipTransfer(&server)
      return nil
    }
  }
}
