import LogFormat

// Measures round trips and write latencies with the periodic heartbeats. The leader uses them to
// choose the election timeout of each member, and to decide whether to step down.
extension Leader {
  /// The election timeout as a multiple of the round-trip time. A read can take two round trips,
  /// and so can a message that TCP must retransmit.
  private static let roundTripsPerTimeout = 3
  /// The limit for a timeout that is derived from round trips. The measurements include queueing,
  /// so a congested link could otherwise delay a failover indefinitely.
  private static let derivedTimeoutMax = Duration.seconds(2)
  /// A write is slow after this many election timeouts. A peer is faster if its writes take less
  /// time by the same factor.
  private static let slownessFactor = 4

  /// Records the measurements in a follower's reply to a periodic heartbeat.
  mutating func record(_ timing: HeartbeatTiming, from i: Int, _ server: borrowing ServerState) {
    guard timing.sentAt <= server.now else { return }
    let sample = min(server.now - timing.sentAt, Self.derivedTimeoutMax)
    peers[i].roundTrip = peers[i].roundTrip.map { $0 + (sample - $0) / 8 } ?? sample
    peers[i].writeLatency = timing.writeLatency
    peers[i].applied = max(peers[i].applied, timing.applied)
    recordVoteLease(i, timing, server)
  }

  /// Derives the leader's timeout from the round trip to the nearest responsive quorum. A follower
  /// gets the same timeout, or a longer one if its own round trip requires it.
  mutating func updateElectionTimeouts(_ server: inout ServerState) {
    // `agreedIndex` returns the highest value that a quorum has reached, so invert the times.
    let inverted = quorum.agreedIndex { id in
      guard id != server.id else { return .max }
      guard let peer = progress(of: id), isResponsive(peer, server), let time = peer.roundTrip
      else { return 0 }
      return .max - UInt64(time.nanoseconds)
    }
    if let inverted, inverted > 0 {
      server.adoptElectionTimeout(Self.timeout(forRoundTrip: .nanoseconds(UInt64.max - inverted)))
    }
    for i in peers.indices {
      let timeout = Self.timeout(forRoundTrip: peers[i].roundTrip ?? .zero)
      peers[i].electionTimeoutMilliseconds = max(timeout, server.electionTimeout).milliseconds
    }
  }

  private static func timeout(forRoundTrip time: Duration) -> Duration {
    min(time * roundTripsPerTimeout, derivedTimeoutMax)
  }

  /// Returns whether the leader has had contact with the peer within the last election timeout.
  func isResponsive(_ peer: Progress, _ server: borrowing ServerState) -> Bool {
    server.now - peer.lastContact < server.electionTimeout
  }

  /// Returns whether a sleep or an overload explains a peer's silence; see `ServerState.patience`.
  func isSilenceExcused(_ peer: Progress, _ server: borrowing ServerState) -> Bool {
    peer.state == .replicating && server.now < max(peer.lastContact, wakeTime) + server.patience
  }

  /// Returns the time of the last contact with a quorum (Raft dissertation 6.2).
  func lastContactWithQuorum(_ server: borrowing ServerState) -> Duration {
    let now = server.now
    // `agreedIndex` returns the highest value that a quorum has reached, here a timestamp.
    let agreed = quorum.agreedIndex { id in
      guard let peer = progress(of: id) else {
        return id == server.id ? UInt64(now.nanoseconds) : 0
      }
      return UInt64((isSilenceExcused(peer, server) ? now : peer.lastContact).nanoseconds)
    }
    return .nanoseconds(Int64(agreed ?? 0))
  }

  /// Returns the voter that should take over because the leader's current write is slow.
  ///
  /// A leader with a stalled disk blocks all of its clients (hashicorp/raft#503). An election helps
  /// only if the peers with faster disks form a quorum, because commits otherwise wait for a slow
  /// disk under any leader.
  func fasterSuccessor(_ server: borrowing ServerState) -> NodeID? {
    let stall = server.writes.timeWithoutProgress(at: server.now)
    guard
      stall >= min(server.electionTimeout * Self.slownessFactor, server.options.electionTimeoutMax)
    else { return nil }
    let faster = peers.filter { peer in
      guard let latency = peer.writeLatency, isResponsive(peer, server) else { return false }
      return latency * Self.slownessFactor <= stall && !peer.space.report.isExhausted
    }
    guard quorum.voteResult({ id in faster.contains { $0.id == id } }) == .won else { return nil }
    return faster.filter { quorum.contains($0.id) }.max { $0.match < $1.match }?.id
  }
}

extension Duration {
  /// The duration in nanoseconds, rounded toward zero.
  @inlinable package var totalNanoseconds: Int64 {
    let (seconds, attoseconds) = components
    return seconds * 1_000_000_000 + attoseconds / 1_000_000_000
  }

  /// The duration in nanoseconds, rounded down. Negative durations are clamped to 0.
  var nanoseconds: Int64 { max(0, totalNanoseconds) }

  /// The duration in milliseconds, rounded down and clamped to the range of the result.
  var milliseconds: UInt32 { UInt32(clamping: nanoseconds / 1_000_000) }
}
