package import LogFormat

/// What a node assumes about its peers and has promised to them. The cluster simulator compares
/// this view with the true state. All times are on the node's own clock.
package struct Beliefs {
  /// A leader's assumptions about one follower, copied from its `Progress`.
  package struct Peer {
    package let id: NodeID
    package let boot: Boot?
    package let match: LogIndex
    package let confirmedRound: UInt64
    package let voteLeaseDeadline: Duration
  }

  /// The followers of a leader.
  package var peers: [Peer] = []
  /// Whether a leader would have served a lease read at the time of its last step.
  package var hasLease = false
  /// The index through which a follower assumes that its log matches the leader's.
  package var verified: LogIndex = 0
  /// The nodes whose granted votes or pre-votes a candidate has counted.
  package var votes: [NodeID] = []
  /// The earliest time at which the node would vote or campaign, except in a leadership transfer.
  package var earliestVote = Duration.zero
}

extension RaftCore {
  package var beliefs: Beliefs {
    var beliefs = Beliefs()
    switch role {
    case .leader(let leader):
      beliefs.peers = leader.peers.map {
        Beliefs.Peer(
          id: $0.id, boot: $0.epoch.boot, match: $0.match, confirmedRound: $0.confirmedRound,
          voteLeaseDeadline: $0.voteLeaseDeadline)
      }
      if leader.hasCommittedInTerm(server) { beliefs.hasLease = leader.hasLease(server) }
    case .follower(let follower):
      // An installed snapshot sets `verified` even if the term has no leader yet.
      if follower.leader != nil { beliefs.verified = follower.verified }
      if isInVoteLease {
        beliefs.earliestVote = min(server.voteLeaseDeadline, follower.electionDeadline)
      }
    case .preCandidate(let campaign): beliefs.votes = campaign.preVotes.grantedVotes
    case .candidate(let campaign): beliefs.votes = campaign.election?.tally.grantedVotes ?? []
    case .halted: break
    }
    return beliefs
  }
}
