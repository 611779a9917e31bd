import LogFormat

// Combines the members' reports of their disk space. `SpaceBudget` has the policy.
extension Leader {
  private typealias Admission = SpaceReport.Admission

  /// What a woken leader admits by outdated reports, to save a round trip. It fits in any margin.
  private static let outdatedBytesMax = 64 << 10

  /// Returns why the leader or a quorum has no space for `proposal`, or `nil` if they have.
  ///
  /// Entries commit in order, so an entry that no quorum can store would block the deletions after
  /// it. A member outside of that quorum may run out of space.
  func spaceRejection(of proposal: Proposal, _ server: borrowing ServerState) -> RejectionReason? {
    func isAwaited(_ peer: Progress) -> Bool {
      peer.space.isOutdated && peer.space.pendingBytes + proposal.bytes > Self.outdatedBytesMax
    }
    func admission(by ledger: SpaceLedger) -> Admission? {
      var report = ledger.report
      guard report.isLimited || report.isFull else { return .accept }
      if server.isCleanerBlocked { report.assumeCleanerIsBlocked() }
      let result = report.admission(
        of: proposal.spaceUse, bytes: proposal.bytes, stateBytes: proposal.stateBytes,
        pendingBytes: ledger.pendingBytes, batchBytesMax: server.options.proposalBatchBytesMax,
        mayBorrow: proposal.fence == nil && space.clientProposalCount < 8)
      // A member does not know its live data until it has applied the log.
      let hasRoom = result == .accept && proposal.spaceUse != .cleaning
      return hasRoom || report.applied >= noopIndex ? result : nil
    }
    guard let own = admission(by: space) else {
      return server.hasSpace ? .leaderNotReady : .noSpace
    }
    guard server.hasSpace else {
      return own == .wait && space.report.promisedBytes > 0 ? .reclaimingSpace : .noSpace
    }
    func admission(of id: NodeID) -> Admission? {
      guard id != server.id else { return own }
      guard let i = peerIndex(of: id) else { return nil }
      // A report says nothing about the entries of earlier terms that the member has yet to receive.
      let isCurrent =
        peers[i].match >= noopIndex
        && (isResponsive(peers[i], server) || isSilenceExcused(peers[i], server))
        && !isAwaited(peers[i])
      let isLimited = space.report.isLimited || peers[i].space.report.isLimited
      let result = isCurrent || !isLimited ? admission(by: peers[i].space) : nil
      // A member that lacks committed entries must not outvote the one that would store this entry.
      if result == .lastResort, peers[i].match < server.log.commit { return nil }
      // A wait has no timeout, and a member that needs a snapshot may have no room for it.
      return result == .wait && peers[i].next <= server.log.compacted ? nil : result
    }
    func isAgreed(_ level: Admission) -> Bool {
      quorum.voteResult { admission(of: $0).map { $0 >= level } } == .won
    }
    if own == .accept, isAgreed(.accept) { return nil }
    if own > .full, peers.contains(where: { isAwaited($0) && isSilenceExcused($0, server) }) {
      return .leaderNotReady
    }
    let levels = ([own] + peers.compactMap { admission(of: $0.id) }).filter { $0 <= own }
    switch levels.filter(isAgreed).max() ?? (own <= .full ? own : nil) {
    case nil: return .leaderNotReady
    case .accept: return nil
    // A follower that is out of space must not cost the leader the space for its cleaner.
    case .lastResort: return own == .wait ? .reclaimingSpace : nil
    case .wait: return .reclaimingSpace
    case .full:
      // For a deletion, a follower without space counts as down, so it waits for the silent members.
      let others = quorum.voteResult { admission(of: $0).map { $0 > .full } }
      let waits = proposal.spaceUse == .deletion && own >= .wait && others == .pending
      return waits ? .leaderNotReady : .noSpace
    case .tooLarge(let limit): return .tooLargeForDisk(bytes: proposal.bytes, limit: limit)
    }
  }

  /// Returns whether the leader, or a member without which no quorum has space, needs cleaning.
  func needsCleaning(_ server: borrowing ServerState) -> Bool {
    server.space.needsCleaning
      || peers.contains { $0.space.report.needsCleaning && isResponsive($0, server) }
        && !hasQuorum(server) { !$0.isFull && !$0.needsCleaning }
  }

  /// Returns whether every reachable quorum has a member with no space left for the last entries.
  func isQuorumOutOfSpace(_ server: borrowing ServerState) -> Bool {
    !hasQuorum(server) { !$0.isExhausted } && hasQuorum(server) { _ in true }
  }

  /// Returns whether the reachable voters that are not being sent a snapshot are too few to commit.
  func isQuorumWaitingForSnapshot(_ server: borrowing ServerState) -> Bool {
    quorum.voteResult { id in
      guard let peer = progress(of: id) else { return true }
      if case .sendingFile(let outgoing) = peer.state, outgoing.file.isSnapshot { return false }
      return isResponsive(peer, server)
    } != .won
  }

  /// Returns whether `peer` is full, and a quorum is not or has over a step more room for deletions.
  ///
  /// The last reports decide that, so that a voter's restart makes no difference. Only the report of
  /// a silent voter that is being `replaced` is ignored.
  func isFullerThanQuorum(
    _ peer: Progress, replacing replaced: NodeID?, _ server: borrowing ServerState
  ) -> Bool {
    func room(_ report: SpaceReport) -> Double {
      Double(report.promisedBytes) / Double(report.stepBytes)
    }
    guard peer.space.report.isFull else { return false }
    return quorum.voteResult { id in
      let voter = progress(of: id)
      if id == replaced, let voter, !isResponsive(voter, server) { return false }
      let report = voter?.space.report ?? server.space
      return !report.isFull || room(report) > room(peer.space.report) + 1
    } == .won
  }

  /// Returns whether a new configuration can rely on `peer` to store entries. One that still needs a
  /// snapshot may have no room for it. One without room for its backlog and for deletions counts only
  /// if it is up to date and no quorum has such room.
  func canStoreEntries(_ peer: Progress, _ server: borrowing ServerState) -> Bool {
    guard peer.next > server.log.compacted else { return false }
    return peer.space.report.bytesAboveFloor > peer.space.pendingBytes
      || peer.match >= server.log.commit && !hasQuorum(server, \.acceptsDeletions)
  }

  /// Returns whether `peer` may lack the space for entries that precede its ledger.
  func hasUnknownBacklog(_ peer: Progress) -> Bool {
    (space.report.isLimited || peer.space.report.isLimited)
      && peer.match < max(noopIndex, peer.epoch.addedAt)
  }

  /// Returns whether the reachable voters whose reports satisfy `condition` form a quorum.
  private func hasQuorum(_ server: borrowing ServerState, _ condition: (SpaceReport) -> Bool)
    -> Bool
  {
    quorum.voteResult { id in
      id == server.id
        ? condition(server.space)
        : progress(of: id).map { isResponsive($0, server) && condition($0.space.report) }
    } == .won
  }

  /// Returns an up-to-date voter that could accept the proposals that this leader has to reject.
  ///
  /// The leader first waits for two election timeouts, in which a snapshot often frees its space.
  func successorWithSpace(_ server: borrowing ServerState) -> NodeID? {
    let isStuck = !server.space.acceptsDeletions
    func isBetter(_ report: SpaceReport) -> Bool {
      !report.isFull || isStuck && report.acceptsDeletions
    }
    guard let since = server.fullSince, server.now - since >= server.electionTimeout * 2,
      transfer == nil, !hasUnresolvedProposals, hasQuorum(server, isBetter)
    else { return nil }
    // A member that is stuck behind a lost entry could answer nothing, and would yield again.
    let (last, applied) = (server.log.last.index, min(server.log.applied, noopIndex))
    return peers.first {
      $0.match == last && $0.applied >= applied && configuration.configuration.isVoter($0.id)
        && isBetter($0.space.report) && isResponsive($0, server)
    }?.id
  }
}
