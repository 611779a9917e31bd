import RaftLogTesting
import Testing

/// Tests that the default timeouts work with slow links and disks, in a simulated cluster.
@Suite struct SlowDeploymentTests {
  private typealias Cluster = TestCluster<ReplicatedStateMachine<Sum>>

  struct Deployment: Sendable {
    let roundTrip: Duration
    let write: Duration

    /// A bound for a timeout, a pre-vote, a vote and a commit, with one retry.
    var failoverMax: Duration { .milliseconds(600) + roundTrip * 18 + write * 10 }
  }

  static let deployments = [(170, 0), (400, 0), (0, 1000), (0, 2000), (400, 2000)].map {
    Deployment(roundTrip: .milliseconds($0), write: .milliseconds($1))
  }

  private func apply(_ deployment: Deployment, to cluster: Cluster) {
    cluster.setRoundTripDelay(deployment.roundTrip)
    for id in cluster.nodes { cluster.setWriteDelay(deployment.write, of: id) }
  }

  private func status(of id: NodeID, in cluster: Cluster) async throws -> Status {
    try #require(try await cluster.run { try await cluster[id].status() })
  }

  @Test(arguments: deployments, [3, 5])
  func clusterServesAndFailsOver(_ deployment: Deployment, nodes: Int) async throws {
    for seed in 1...3 as ClosedRange<UInt64> {
      let cluster = try Cluster(nodes: nodes, seed: seed) { Sum.node($0) }
      apply(deployment, to: cluster)
      let leader = try cluster.leader()
      let term = try await status(of: leader, in: cluster).term
      for id in cluster.nodes {
        let sum = try cluster.perform(1, on: id)
        #expect(try cluster.read(on: id % NodeID(nodes) + 1) { $0.value } == sum)
      }
      #expect(try await status(of: leader, in: cluster).term == term, "seed \(seed)")
      let start = cluster.now
      cluster.kill(leader)
      _ = try cluster.leader()
      #expect(cluster.now - start < deployment.failoverMax, "seed \(seed)")
      #expect(try cluster.perform(1) == nodes + 1)
    }
  }

  @Test(arguments: deployments)
  func leadershipCanBeTransferred(_ deployment: Deployment) async throws {
    let cluster = try Cluster { Sum.node($0) }
    apply(deployment, to: cluster)
    try cluster.perform(1)
    let (leader, target) = (try cluster.leader(), try cluster.follower())
    try await cluster.run { try await cluster[leader].transferLeadership(to: target) }
    #expect(try cluster.leader() == target)
  }

  @Test func timeoutFollowsRoundTrip() async throws {
    let cluster = try Cluster { Sum.node($0) }
    for (roundTrip, timeout) in [(0, 150), (400, 1200), (900, 2000), (0, 150)] {
      cluster.setRoundTripDelay(.milliseconds(roundTrip))
      cluster.advance(by: .seconds(8))
      try cluster.perform(1, on: try cluster.follower())
      for id in cluster.nodes {
        let actual = try await status(of: id, in: cluster).electionTimeout / .milliseconds(1)
        #expect(abs(actual - Double(timeout)) < 10)
      }
    }
  }

  @Test func leaderStaysWhenAllDisksBecomeSlow() async throws {
    let cluster = try Cluster { Sum.node($0) }
    let leader = try cluster.leader()
    let term = try await status(of: leader, in: cluster).term
    apply(Deployment(roundTrip: .zero, write: .seconds(2)), to: cluster)
    for id in cluster.nodes { try cluster.perform(1, on: id) }
    #expect(try await status(of: cluster.leader(), in: cluster).term == term)
  }

  @Test func leaderWithSlowDiskYieldsToFasterPeer() async throws {
    let cluster = try Cluster { Sum.node($0) }
    let (leader, follower) = (try cluster.leader(), try cluster.follower())
    cluster.setWriteDelay(.seconds(2), of: leader)
    try cluster.perform(1, on: follower)
    cluster.advance(by: .seconds(1))
    let start = cluster.now
    #expect(try cluster.leader() != leader)
    #expect(try cluster.perform(1) == 2 && cluster.now - start < .milliseconds(100))
  }

  /// The only other voter needs much longer to save its vote than the candidate's timeout.
  @Test func electionWaitsForSlowVoter() async throws {
    let cluster = try Cluster { Sum.node($0) }
    let (leader, follower) = (try cluster.leader(), try cluster.follower())
    cluster.setWriteDelay(.seconds(2), of: follower)
    let start = cluster.now
    cluster.kill(leader)
    _ = try cluster.leader()
    #expect(cluster.now - start < .seconds(9))
  }
}
