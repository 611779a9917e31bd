import LogFormat

/// A leadership transfer in progress (Raft dissertation 3.10).
///
/// The leader rejects proposals during the transfer. The transfer completes when the leader steps
/// down, or is aborted after one election timeout plus the time for the writes that it needs.
struct LeadershipTransfer {
  let id: RequestID
  let target: NodeID
  let deadline: Duration
  var hasSentTimeoutNow = false
}

extension Leader {
  mutating func transferLeadership(_ id: RequestID, to target: NodeID, _ server: inout ServerState)
  {
    if let transfer {
      server.resolve(id, .rejected(.transferring(to: transfer.target)))
      return
    }
    guard target != server.id,
      configuration.configuration[target]?.suffrage.votesInIncoming ?? false
    else {
      server.resolve(id, .rejected(.noSuchVoter(target)))
      return
    }
    // The latency of a member without space is the time for which it has been stuck.
    let latency = progress(of: target).flatMap {
      $0.space.report.isExhausted ? nil : $0.writeLatency
    }
    let timeout = server.operationTimeout(peerLatency: latency ?? .zero)
    transfer = LeadershipTransfer(id: id, target: target, deadline: server.now + timeout)
    advanceLeadershipTransfer(&server)
  }

  /// Sends TimeoutNow to the target once its log has caught up and all proposals are committed.
  /// A proposal that is uncommitted when the leader steps down has an unknown outcome.
  mutating func advanceLeadershipTransfer(_ server: inout ServerState) {
    guard let transfer, !transfer.hasSentTimeoutNow, let progress = progress(of: transfer.target),
      progress.match == server.log.last.index, !hasUnresolvedProposals
    else { return }
    self.transfer?.hasSentTimeoutNow = true
    isLeaseRevoked = true
    server.send(.timeoutNow, to: transfer.target)
  }

  /// Fails the transfer request. The leader then accepts proposals again.
  mutating func abortLeadershipTransfer(
    _ server: inout ServerState, _ reason: RejectionReason = .timedOut
  ) {
    guard let transfer = transfer.take() else { return }
    server.resolve(transfer.id, .rejected(reason))
  }
}
