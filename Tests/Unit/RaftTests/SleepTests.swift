import LogFormat
import Raft
import RaftSimulation
import Testing

/// Tests how a leader that has woken treats the space reports from before its sleep.
@Suite struct SleepTests {
  private func report(steps: Int) -> Event {
    var report = SpaceReport()
    (report.stepBytes, report.isFull) = (1 << 20, steps < 10)
    (report.freeBytes, report.promisedBytes) = (steps << 20, steps << 20)
    return .space(report)
  }

  /// Returns three voters with room, of which the leader, node 1, sleeps.
  private func makeCluster() throws -> CoreCluster {
    var options = RaftOptions()
    options.hasFailureDetector = true
    let cluster = CoreCluster(voters: 3, options: options)
    try cluster.elect(1)
    for id in NodeID(1)...3 { cluster.step(id, report(steps: 50)) }
    cluster.advanceTime(.milliseconds(500))
    cluster.step(1, .sleep)
    return cluster
  }

  private func outcome(of bytes: Int, on id: NodeID, in cluster: CoreCluster) -> RequestOutcome? {
    cluster.outcome(id, cluster.propose(id, bytes: bytes))
  }

  @Test func largeProposalWaitsForMoreThanOneFullFollower() throws {
    let cluster = try makeCluster()
    cluster.step(2, report(steps: 7))
    #expect(outcome(of: 100, on: 1, in: cluster) == nil)
    #expect(outcome(of: 100_000, on: 1, in: cluster) == .rejected(.leaderNotReady))
    cluster.deliver { $0.from != 3 }
    #expect(outcome(of: 100_000, on: 1, in: cluster) == .rejected(.leaderNotReady))
    cluster.deliver()
    #expect(outcome(of: 100_000, on: 1, in: cluster) == nil)
  }

  /// On a slow link, the leader would otherwise sleep again before each retry has arrived.
  @Test(arguments: [false, true]) func leaderStaysAwakeForARetry(retries: Bool) throws {
    let cluster = try makeCluster()
    let request = cluster.propose(2, bytes: 100_000)
    cluster.advanceTime(.milliseconds(100))
    #expect(cluster.outcome(2, request) == .rejected(.leaderNotReady))
    cluster.advanceTime(.seconds(20))
    cluster.step(1, .sleep)
    #expect(cluster.node(1).deadline != nil)
    let retry = retries ? cluster.propose(2, bytes: 100_000) : nil
    cluster.advanceTime(.seconds(retries ? 1 : 11))
    if let retry { #expect(cluster.outcome(2, retry) == .done(LogPosition(term: 1, index: 2))) }
    cluster.step(1, .sleep)
    #expect(cluster.node(1).deadline == nil)
  }

  @Test func forwardedProposalsDoNotPassOneThatWillBeRetried() throws {
    let cluster = try makeCluster()
    let requests = [100_000, 1, 1].map { cluster.propose(2, bytes: $0) }
    cluster.advanceTime(.milliseconds(100))
    #expect(requests.allSatisfy { cluster.outcome(2, $0) == .rejected(.leaderNotReady) })
    let retries = [100_000, 1, 1].map { cluster.propose(2, bytes: $0) }
    cluster.advanceTime(.milliseconds(100))
    #expect(
      retries.map { cluster.outcome(2, $0) }
        == (2...4).map { .done(LogPosition(term: 1, index: $0)) })
  }

  @Test func finalRejectionDoesNotLetAProposalPass() throws {
    let cluster = try makeCluster()
    var conditional = Proposal(id: RequestID(rawValue: 1000), count: 1, bytes: 1)
    conditional.expectedLastIndex = 7
    cluster.step(2, .propose(conditional))
    _ = cluster.propose(2, bytes: 100_000)
    cluster.deliver { $0.to == 1 }
    cluster.deliverOne { if case .proposeReply = $0.message { true } else { false } }
    #expect(cluster.outcome(2, conditional.id) == .rejected(.unexpectedIndex(last: 0)))
    let last = cluster.propose(2, bytes: 1)
    cluster.advanceTime(.milliseconds(100))
    #expect(cluster.outcome(2, last) == .rejected(.leaderNotReady))
  }
}
