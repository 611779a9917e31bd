import LogFormat

// Sleep stops the timers, which to Raft is a pause of the process, and therefore safe at any time.
// Waking only avoids the elections that a pause would cause. It never counts as contact with a peer.
extension RaftCore {
  /// Whether the timers are stopped; see `Event.sleep`.
  public var isAsleep: Bool { server.isAsleep }

  /// Whether a request, a write or a transfer depends on a timer.
  private var isBusy: Bool {
    guard server.writes.isEmpty, !server.hasEntriesToApply,
      server.forwardedProposals.deadline == nil
    else { return true }
    switch role {
    case .follower(let follower):
      return !follower.reads.isEmpty || follower.leader != nil && server.lossRecord != nil
    case .leader(let leader):
      return server.log.commit < server.log.last.index || leader.transfer != nil
        || leader.reads.oldestArrival != nil || leader.commitDeadline != nil
        || leader.expectedRetries.values.contains { [now = server.now] in now < $0.deadline }
    case .preCandidate: return false
    default: return true
    }
  }

  mutating func sleep() {
    guard !isBusy else { return }
    server.isAsleep = true
    server.clearCache()
    _ = role.withLeader { for i in $0.peers.indices { $0.peers[i].voteLeaseDeadline = .zero } }
  }

  /// Returns false for local maintenance, and for the replies to the last heartbeat.
  func isWoken(by event: Event) -> Bool {
    switch event {
    case .sleep, .deadline, .applied, .snapshotTaken, .compact, .unreachable, .limitCache:
      return false
    case .space(let report): return report.isFull != server.space.isFull
    case .received(let envelope):
      guard case .appendReply(let reply) = envelope.message else { return true }
      return envelope.term != server.term || reply.result != .matched(server.log.last.index)
    default: return true
    }
  }

  mutating func wake() {
    server.isAsleep = false
    withLeader { leader, server in
      leader.quorumDeadline = server.now + server.electionTimeout
      (leader.wakeTime, leader.heartbeatDeadline) = (server.now, server.now)
      for i in leader.peers.indices { leader.peers[i].space.isOutdated = true }
      return nil
    }
    withFollower { follower, server in
      // Otherwise a restarted peer could depose a healthy leader.
      if follower.leader != nil, follower.isLeaderReachable {
        server.extendVoteLease(by: server.electionTimeout)
      }
      follower.resetElectionTimer(&server)
      return nil
    }
    campaignSoonIfLeaderless()
  }

  mutating func campaignSoonIfLeaderless() {
    let jitter = server.electionTimeout * Int(server.random.next() % 128) / 1024
    let time = max(server.now, server.voteLeaseDeadline) + jitter
    role.withFollower { follower in
      guard follower.leader == nil || !follower.isLeaderReachable else { return }
      follower.expireElectionTimer(at: min(time, follower.electionDeadline))
    }
    guard role.kind == .preCandidate else { return }
    _ = role.withCampaign { campaign in
      campaign.deadline = min(time, campaign.deadline ?? time)
      return nil
    }
  }
}
