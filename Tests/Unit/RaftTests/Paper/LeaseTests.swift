import LogFormat
import Raft
import RaftSimulation
import Testing

/// Tests lease-based reads (Raft dissertation 6.4.1).
///
/// A leader holds a lease while a quorum has promised not to vote for another candidate. No other
/// leader can be elected during that time, so the leader serves reads without contacting its
/// followers.
@Suite struct LeaseTests {
  private func makeCluster(drift: Int? = 0) throws -> CoreCluster {
    var options = RaftOptions()
    options.clockDriftMax = drift
    let cluster = CoreCluster(voters: 3, options: options)
    try cluster.elect(1)
    cluster.advanceTime(.milliseconds(100))
    return cluster
  }

  @Test func leaderWithLeaseServesReadImmediately() throws {
    let cluster = try makeCluster()
    let read = cluster.read(1)
    #expect(cluster.readOutcome(1, read) == .ready(1))
    let withoutLeases = try self.makeCluster(drift: nil)
    let pending = withoutLeases.read(1)
    #expect(withoutLeases.readOutcome(1, pending) == nil)
  }

  @Test(arguments: [0, 1000])
  func leaseExpiresEarlierWithClockDrift(_ drift: Int) throws {
    let cluster = try makeCluster(drift: drift)
    // Followers grant a 150 ms lease, which the leader shortens to allow for clock drift.
    for (time, isHeld) in [(40, true), (drift == 0 ? 90 : 30, drift == 0), (90, false)] {
      cluster.advanceTime(.milliseconds(time)) { _ in false }
      cluster.drop()
      let read = cluster.read(1)
      #expect((cluster.readOutcome(1, read) == .ready(1)) == isHeld, "\(time) ms")
    }
  }

  /// The leader gives up its lease when it sends TimeoutNow to the target of a leadership transfer,
  /// because the target can then be elected before the lease expires.
  @Test func leadershipTransferRevokesLease() throws {
    let cluster = try makeCluster()
    _ = cluster.transferLeadership(1, to: 2)
    cluster.drop()
    let read = cluster.read(1)
    #expect(cluster.readOutcome(1, read) == nil)
    // The transfer times out, but the lease stays revoked because TimeoutNow may still arrive.
    cluster.advanceTime(.milliseconds(200)) { $0.to != 2 }
    let later = cluster.read(1)
    #expect(cluster.readOutcome(1, later) == nil)
  }

  /// A restarted node grants no vote for one election timeout, because it may have granted a vote
  /// lease just before the restart.
  @Test func restartedNodeWithholdsVoteUntilLeaseExpires() throws {
    let cluster = try makeCluster()
    cluster.drop()
    cluster.crash(3)
    cluster.start(3)
    let request = VoteRequest(
      term: 2, last: LogPosition(term: 1, index: 9),
      voterIncarnation: CoreCluster.member(3).incarnation)
    cluster.deliver(CorePacket(scripted: Envelope(from: 2, to: 3, term: 2, .vote(request))))
    #expect(cluster[3].hardState == HardState(term: 1, vote: 1))
    cluster.expireVoteLeases()
    cluster.deliver(CorePacket(scripted: Envelope(from: 2, to: 3, term: 2, .vote(request))))
    #expect(cluster[3].hardState.vote == 2)
  }

  /// The followers deny votes for 5 seconds, but they could restart with a shorter timeout.
  @Test func leaseDoesNotGrowWithElectionTimeout() throws {
    var options = RaftOptions()
    (options.clockDriftMax, options.electionTimeout) = (0, .seconds(5))
    let cluster = CoreCluster(voters: 3, options: options)
    try cluster.elect(1)
    cluster.advanceTime(.milliseconds(100))
    #expect(cluster.readOutcome(1, cluster.read(1)) == .ready(1))
    cluster.advanceTime(.milliseconds(150)) { _ in false }
    #expect(cluster.readOutcome(1, cluster.read(1)) == nil)
  }

  /// The node may have granted a lease of 150 ms before it restarted with the short timeout.
  @Test func restartWithShortTimeoutHonorsEarlierLease() throws {
    var options = RaftOptions()
    (options.electionTimeout, options.heartbeatInterval) = (.milliseconds(10), .milliseconds(2))
    let cluster = CoreCluster(logs: [[1], [1], [1]], options: options)
    cluster.advanceTime(.milliseconds(149))
    let request = cluster.makeVoteRequest(to: 1, term: 2, last: LogPosition(term: 1, index: 9))
    cluster.inject(.vote(request), from: 2, to: 1, term: 2)
    #expect((1...3).allSatisfy { cluster[$0].hardState == HardState(term: 1) })
    #expect((1...3).allSatisfy { cluster[$0].role == .follower })
    cluster.advanceTime(.milliseconds(50))
    #expect(cluster.leader != nil)
  }

  /// The leader removes itself and keeps using its lease until it learns that the removal is
  /// committed. The remaining voter must not elect itself during that lease.
  @Test func soleVoterHonorsLeaseOfRemovedLeader() throws {
    var options = RaftOptions()
    options.clockDriftMax = 0
    let cluster = CoreCluster(voters: 2, options: options)
    try cluster.elect(1)
    cluster.advanceTime(.milliseconds(100))
    _ = cluster.changeMembers(1, .change([.remove(1)]))
    cluster.deliver { $0.from == 1 }
    cluster.drop()
    #expect(cluster[2].configuration.configuration.members.map(\.id) == [2])
    cluster.crash(2)
    cluster.start(2)
    cluster.step(2, .deadline)
    let read = cluster.read(1)
    #expect(cluster.readOutcome(1, read) != nil && cluster[2].role != .leader)
    cluster.advanceTime(.seconds(1)) { _ in false }
    #expect(cluster[2].role == .leader)
  }

  @Test func voteLeaseSurvivesTermChange() throws {
    let cluster = try makeCluster()
    cluster.drop()
    cluster.deliver(
      CorePacket(
        scripted: Envelope(
          from: 2, to: 3, term: 5, .voteReply(VoteReply(term: 5, isGranted: false)))))
    #expect(cluster[3].hardState.term == 5)
    let request = VoteRequest(
      term: 5, last: LogPosition(term: 4, index: 9),
      voterIncarnation: CoreCluster.member(3).incarnation)
    cluster.deliver(CorePacket(scripted: Envelope(from: 2, to: 3, term: 5, .vote(request))))
    #expect(cluster[3].hardState.vote == nil)
  }

  @Test func leasesRequireCheckQuorum() {
    var options = RaftOptions()
    options.clockDriftMax = 10
    options.checkQuorum = false
    let error = #expect(throws: RaftOptionsError.self) { try options.validate() }
    #expect(error?.code == .conflict && error?.option == "clockDriftMax")
  }
}
