import LogFormat

// Membership changes (Raft section 6, dissertation chapter 4).
//
// A configuration takes effect as soon as it is appended. The leader proposes a new configuration
// only after the previous one and an entry from the leader's own term are both committed
// (etcd#7331).
extension Leader {
  mutating func changeMembers(
    _ id: RequestID, _ change: MembershipChange, _ server: inout ServerState
  ) -> StepDownReason? {
    if let reason = membershipChangeRejection(server) {
      server.resolve(id, .rejected(reason))
      return nil
    }
    do {
      let next = try configuration.configuration.after(change)
      guard try hasReachedQuorum(of: next, server) else {
        server.resolve(id, .rejected(.leaderNotReady))
        return nil
      }
      proposals.append(
        PendingProposal(proposer: .local(id), last: server.log.last.index + 1, bytes: 0))
      return propose(next, &server)
    } catch {
      server.resolve(id, .rejected(.invalidChange(error)))
      return nil
    }
  }

  /// Throws if `checkQuorum` is enabled and the leader has had no contact with a quorum of `next`
  /// within the last election timeout. Returns `false` if the leader cannot tell yet. A voter that
  /// cannot store entries does not count.
  ///
  /// A configuration takes effect when it is appended. Without a reachable quorum it could be
  /// neither committed nor reverted, and a working cluster would lose its leader.
  private func hasReachedQuorum(
    of next: Configuration, _ server: borrowing ServerState
  ) throws(ConfigurationError) -> Bool {
    guard server.options.checkQuorum else { return true }
    // New members have no `Progress` yet and are assumed to be reachable.
    let unreachable = peers.filter {
      next.quorum.contains($0.id) && !(isResponsive($0, server) && canStoreEntries($0, server))
    }.map(\.id)
    guard next.quorum.voteResult({ !unreachable.contains($0) }) != .won else {
      // A peer that has never replied counts as responsive for one election timeout.
      let silent =
        unreachable + peers.filter { $0.epoch.boot == nil || hasUnknownBacklog($0) }.map(\.id)
      return next.quorum.voteResult { !silent.contains($0) } == .won
    }
    let names = unreachable.map { "\($0)" }.joined(separator: ", ")
    throw ConfigurationError(
      .quorumUnreachable,
      "the new configuration would have no reachable quorum (unreachable voter IDs: \(names)); "
        + "start or replace those nodes first, or let them catch up, which may need more disk space"
    )
  }

  private func membershipChangeRejection(_ server: borrowing ServerState) -> RejectionReason? {
    if let transfer { return .transferring(to: transfer.target) }
    guard hasCommittedInTerm(server) else { return .leaderNotReady }
    guard configuration.index <= server.log.commit else {
      return .changePending(at: configuration.index)
    }
    return nil
  }

  /// Appends a configuration entry and activates it immediately.
  private mutating func propose(
    _ next: Configuration, _ server: inout ServerState
  ) -> StepDownReason? {
    append(1, bytes: Self.internalEntryBytes, from: .configuration(next), &server)
    activate(ConfigurationEntry(index: server.log.last.index, configuration: next), &server)
    replicateAll(&server)
    // The new quorum may allow more entries to commit.
    return maybeCommit(&server)
  }

  private mutating func activate(_ entry: ConfigurationEntry, _ server: inout ServerState) {
    configuration = entry
    quorum = entry.configuration.quorum
    // Existing members keep their progress. New members start in the probing state.
    peers = entry.configuration.members.filter { $0.id != server.id }.map { member in
      progress(of: member.id)
        ?? Progress(
          member.id, next: server.log.last.index + 1, addedAt: entry.index, at: server.now)
    }
    if let transfer, !(entry.configuration[transfer.target]?.suffrage.votesInIncoming ?? false) {
      abortLeadershipTransfer(&server, .noSuchVoter(transfer.target))
    }
    // Pending reads may have been waiting for a voter that is no longer in the quorum.
    finishReads(&server)
  }

  /// Continues a membership change once the active configuration is committed.
  ///
  /// Leaves joint consensus if the transition is automatic. Returns a reason to step down if this
  /// node is no longer a voter.
  mutating func advanceMembershipChange(_ server: inout ServerState) -> StepDownReason? {
    guard hasCommittedInTerm(server), configuration.index <= server.log.commit else { return nil }
    let current = configuration.configuration
    if current.joint == .automatic {
      // This also completes a transition that a previous leader started (etcd#12136).
      guard let next = try? current.leavingJoint() else {
        fatalError("leaving a valid joint configuration must not fail")
      }
      return propose(next, &server)
    }
    // A removed leader keeps leading until its removal commits (Raft dissertation 4.2.2).
    guard !current.isVoter(server.id) else { return nil }
    return .removed(successor: successor(server))
  }

  /// Promotes at most one joining member that has caught up, regardless of which leader added it.
  mutating func promoteCaughtUpLearner(_ server: inout ServerState) -> StepDownReason? {
    let current = configuration.configuration
    var ready: Member?
    for member in current.members where member.suffrage == .joining {
      guard let i = peerIndex(of: member.id) else { continue }
      let last = server.log.last.index
      var promotion =
        peers[i].promotion
        ?? PromotionRounds(to: last, at: server.now, within: server.electionTimeout)
      let isReady = promotion.update(peers[i].applied, last: last, at: server.now)
      // If the promotion has to wait, the member must complete another round.
      peers[i].promotion = isReady ? nil : promotion
      // While the log is idle, a member that has failed since its last report completes every
      // round.
      let isAlive = peers[i].state == .replicating && isResponsive(peers[i], server)
      let hasSpace =
        canStoreEntries(peers[i], server)
        && !isFullerThanQuorum(peers[i], replacing: member.replaced, server)
      if isReady, isAlive, hasSpace { ready = ready ?? member }
    }
    guard let joined = ready, !current.isJoint, membershipChangeRejection(server) == nil else {
      return nil
    }
    var changes = [MemberChange.voter(joined)]
    if let replaced = joined.replaced { changes.append(.remove(replaced)) }
    guard let next = try? current.after(.change(changes)) else {
      fatalError("promoting a joining member must not fail")
    }
    return propose(next, &server)
  }

  /// Returns the best voter to take over leadership, which is the peer with the highest match index
  /// among the voters heard from within the last election timeout. Returns `nil` if there is none.
  func successor(_ server: borrowing ServerState, among ids: Set<NodeID>? = nil) -> NodeID? {
    let current = configuration.configuration
    return peers.filter { current.isVoter($0.id) && isResponsive($0, server) }
      .filter { ids?.contains($0.id) ?? true }.max { $0.match < $1.match }?.id
  }
}

extension Configuration {
  /// Returns the configuration that results from `change`, using joint consensus if necessary.
  func after(_ change: MembershipChange) throws(ConfigurationError) -> Configuration {
    switch change {
    case .joint(let changes, let transition):
      return try enteringJoint(changes, transition: transition)
    case .leaveJoint: return try leavingJoint()
    case .change(let changes):
      do {
        return try applying(changes)
      } catch {
        guard error.code == .needsJoint else { throw error }
        return try enteringJoint(changes, transition: .automatic)
      }
    }
  }
}
