import LogFormat

// Admission of proposals and choice of the leader while disks are full.
extension Leader {
  /// Returns whether the leader and a quorum have space for `proposal`.
  ///
  /// Entries commit in order, so an entry that no quorum can store would block the deletions after
  /// it. The leader therefore rejects growth before the followers' writes fail.
  func hasSpace(for proposal: Proposal, _ server: borrowing ServerState) -> Bool {
    guard server.hasSpace else { return false }
    if proposal.freesSpace { return true }
    guard server.growthLimit > 0, proposal.bytes <= server.growthLimit else { return false }
    return !areFollowersFull(server)
  }

  /// Returns whether followers have reported full disks, and no quorum with space remains.
  func areFollowersFull(_ server: borrowing ServerState) -> Bool {
    isAnyFollowerFull && !quorumHasSpace(server)
  }

  var isAnyFollowerFull: Bool { peers.indices.contains { peers[$0].isDiskFull } }

  /// Returns whether the reachable voters with space form a quorum.
  private func quorumHasSpace(_ server: borrowing ServerState) -> Bool {
    quorum.voteResult { id in
      id == server.id ? server.growthLimit > 0 : progress(of: id).map { hasSpace($0, server) }
    } == .won
  }

  private func hasSpace(_ peer: Progress, _ server: borrowing ServerState) -> Bool {
    !peer.isDiskFull && isResponsive(peer, server)
  }

  /// Returns an up-to-date voter that could accept the proposals that this leader has to reject.
  ///
  /// The leader first waits for two election timeouts, in which a snapshot often frees its space.
  func successorWithSpace(_ server: borrowing ServerState) -> NodeID? {
    guard let since = server.fullSince, server.now - since >= server.electionTimeout * 2,
      transfer == nil, !hasUnresolvedProposals, quorumHasSpace(server)
    else { return nil }
    let last = server.log.last.index
    return peers.first {
      $0.match == last && configuration.configuration.isVoter($0.id) && hasSpace($0, server)
    }?.id
  }
}
