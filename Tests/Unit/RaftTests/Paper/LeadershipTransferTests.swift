import LogFormat
import Raft
import RaftSimulation
import Testing

/// Tests leadership transfer (Raft dissertation 3.10).
///
/// Regression numbers refer to the table of known Raft bugs in `RaftTests/README.md`.
@Suite struct LeadershipTransferTests {
  private func makeCluster(_ voters: Int = 3) throws -> CoreCluster {
    let cluster = CoreCluster(voters: voters)
    try cluster.elect(1)
    return cluster
  }

  @Test func transferMakesTargetLeader() throws {
    let cluster = try makeCluster()
    let transfer = cluster.transferLeadership(1, to: 3)
    cluster.deliver()
    #expect(cluster[3].role == .leader && cluster[3].hardState.term == 2)
    #expect(cluster.outcome(1, transfer) == .done(LogPosition(term: 1, index: 1)))
    #expect(cluster.violation == nil)
  }

  /// The leader does not send TimeoutNow until the target has all of the leader's entries. It
  /// rejects new proposals during the transfer, so that the target can catch up.
  @Test func targetCatchesUpBeforeTimeoutNow() throws {
    let cluster = try makeCluster()
    for _ in 0..<5 { _ = cluster.propose(1) }
    cluster.drop { $0.to == 3 }
    _ = cluster.transferLeadership(1, to: 3)
    #expect(!cluster.inFlight.contains { $0.envelope.isTimeoutNow })
    let rejected = cluster.propose(1)
    #expect(cluster.outcome(1, rejected) == .rejected(.transferring(to: 3)))
    cluster.advanceTime(.milliseconds(140))
    #expect(cluster[3].role == .leader && cluster.node(3).terms.prefix(6) == [1, 1, 1, 1, 1, 1])
  }

  /// The target has the entry, but the leader has not synced it and node 2 is unreachable.
  @Test func timeoutNowWaitsForPendingProposals() throws {
    let cluster = try makeCluster()
    cluster.autoCompletes = false
    let proposal = cluster.propose(1)
    _ = cluster.transferLeadership(1, to: 3)
    cluster.deliver { $0.to == 3 }
    cluster.completeWrites(3)
    cluster.deliver { $0.from == 3 }
    #expect(!cluster.inFlight.contains { $0.envelope.isTimeoutNow })
    cluster.completeWrites(1)
    #expect(cluster.outcome(1, proposal) == .done(LogPosition(term: 1, index: 2)))
    #expect(cluster.inFlight.contains { $0.envelope.isTimeoutNow })
  }

  /// The proposal reaches the old leader only after the transfer, or not at all.
  @Test(arguments: [2, 3] as [NodeID], [false, true])
  func forwardedProposalAwaitsTheFormerLeader(_ follower: NodeID, isLost: Bool) throws {
    let cluster = try makeCluster()
    let late = cluster.propose(follower)
    let packet = try #require(cluster.inFlight.last)
    cluster.drop()
    _ = cluster.transferLeadership(1, to: 3)
    cluster.deliver()
    #expect(cluster[3].role == .leader && cluster.outcome(follower, late) == nil)
    let next = cluster.propose(follower)
    #expect(cluster.outcome(follower, next) == .rejected(.notLeader(hint: 3)))
    if !isLost { cluster.deliver(packet) }
    cluster.advanceTime(cluster.options.electionTimeout * 2)
    #expect(cluster.outcome(follower, late) == (isLost ? .unknown : .rejected(.notLeader(hint: 3))))
  }

  @Test func formerLeaderDoesNotRejectADuplicateOfAnAppendedProposal() throws {
    let cluster = try makeCluster()
    let proposal = cluster.propose(2)
    let packet = try #require(cluster.inFlight.last)
    cluster.deliver { $0.to != 2 }
    cluster.drop()
    _ = cluster.transferLeadership(1, to: 3)
    cluster.deliver()
    cluster.deliver(packet)
    cluster.deliver()
    #expect(cluster[3].role == .leader && cluster.outcome(2, proposal) == .unknown)
  }

  /// "If leadership transfer does not complete after about an election timeout, the prior leader
  /// aborts the transfer and resumes accepting client requests."
  @Test func transferIsAbortedAfterTimeout() throws {
    let cluster = try makeCluster()
    let transfer = cluster.transferLeadership(1, to: 3)
    cluster.advanceTime(.milliseconds(300)) { $0.to != 3 && $0.from != 3 }
    #expect(cluster[1].role == .leader && cluster.outcome(1, transfer) == .rejected(.timedOut))
    let proposal = cluster.propose(1)
    cluster.deliver { $0.to != 3 && $0.from != 3 }
    #expect(cluster.outcome(1, proposal) == .done(LogPosition(term: 1, index: 2)))
  }

  @Test(arguments: [false, true])
  func transferWaitsForASlowDiskButNotForAFullOne(isFull: Bool) throws {
    let cluster = try makeCluster()
    var report = SpaceReport()
    (report.stepBytes, report.freeBytes, report.isFull) = (1 << 20, 0, true)
    let timing = HeartbeatTiming(sentAt: .zero, voteLease: .zero, writeLatency: .seconds(5))
    var reply = AppendReply(
      .matched(1), epoch: ReplicationEpoch(boot: cluster.node(3).boot), timing: timing)
    if isFull { reply.space = report }
    cluster.inject(.appendReply(reply), from: 3, to: 1, term: 1)
    let transfer = cluster.transferLeadership(1, to: 3)
    cluster.advanceTime(.seconds(1)) { $0.to != 3 && $0.from != 3 }
    #expect(cluster.outcome(1, transfer) == (isFull ? .rejected(.timedOut) : nil))
  }

  @Test(arguments: [1, 7] as [NodeID])
  func transferMustBeFromLeaderToAnotherVoter(_ target: NodeID) throws {
    let cluster = try makeCluster()
    let transfer = cluster.transferLeadership(1, to: target)
    #expect(cluster.outcome(1, transfer) == .rejected(.noSuchVoter(target)))
    let follower = cluster.transferLeadership(2, to: 3)
    #expect(cluster.outcome(2, follower) == .rejected(.notLeader(hint: 1)))
  }

  @Test func concurrentTransferIsRejected() throws {
    let cluster = try makeCluster()
    _ = cluster.transferLeadership(1, to: 2)
    let second = cluster.transferLeadership(1, to: 3)
    #expect(cluster.outcome(1, second) == .rejected(.transferring(to: 2)))
  }

  /// TimeoutNow is valid only from the current leader in the current term (regression 30).
  @Test func staleTimeoutNowIsIgnored() throws {
    let cluster = try makeCluster()
    cluster.inject(.timeoutNow, from: 2, to: 3, term: 1)
    cluster.inject(.timeoutNow, from: 1, to: 3, term: 0)
    #expect(cluster[3].role == .follower && cluster[3].hardState.term == 1)
    cluster.inject(.timeoutNow, from: 1, to: 3, term: 1)
    #expect(cluster[3].role == .candidate && cluster[3].hardState.term == 2)
  }

  /// A transfer ends when the leader steps down. A transfer that remained pending would block
  /// proposals if the node became leader again (regression 30).
  @Test func transferEndsWhenLeaderStepsDown() throws {
    let cluster = try makeCluster()
    let transfer = cluster.transferLeadership(1, to: 3)
    cluster.drop()
    cluster.inject(cluster.makeAppend(to: 1), from: 2, to: 1, term: 4)
    #expect(cluster.outcome(1, transfer) == .done(LogPosition(term: 1, index: 1)))
    cluster.now += .seconds(1)
    cluster.advanceTime(.seconds(3))
    let leader = try #require(cluster.leader)
    let proposal = cluster.propose(leader)
    cluster.deliver()
    #expect(cluster.violation == nil)
    guard case .done? = cluster.outcome(leader, proposal) else {
      Issue.record("the new leader did not commit the proposal")
      return
    }
  }
}
