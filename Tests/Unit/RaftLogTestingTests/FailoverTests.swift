import LogBuffers
import LogFormat
import Raft
import RaftLog
import RaftLogTesting
import Testing

/// Elections after the connections to the leader have closed.
@Suite struct FailoverTests {
  private typealias Cluster = TestCluster<ReplicatedLog<Bytes>>

  private func cluster(nodes: Int, seed: UInt64, leases: Bool = false) throws -> Cluster {
    let cluster = try Cluster(nodes: nodes, seed: seed) {
      var configuration = $0
      configuration.options.raft.clockDriftMax = leases ? 0 : nil
      return ReplicatedLog(configuration: configuration)
    }
    _ = try cluster.leader()
    cluster.advance(by: .seconds(1))
    return cluster
  }

  /// Closes the connections between two nodes, and refuses new ones.
  private func cut(_ a: NodeID, from b: NodeID, in cluster: Cluster) {
    cluster.world.separate(a, from: b)
    cluster.host(of: a).resetConnections(to: cluster.host(of: b))
    cluster.host(of: b).resetConnections(to: cluster.host(of: a))
  }

  @Test(arguments: [3, 5], UInt64(1)...8)
  func followersElectInOneTermBeforeTheirTimeout(nodes: Int, seed: UInt64) async throws {
    let cluster = try cluster(nodes: nodes, seed: seed)
    let old = try await cluster.status(of: try cluster.leader())
    let followers = cluster.nodes.filter { $0 != old.id }
    for node in followers {
      cluster.setWriteDelay(.milliseconds(seed), of: node)
      cut(old.id, from: node, in: cluster)
    }
    cluster.advance(by: .milliseconds(70))
    let new = try await cluster.status(of: followers[0])
    #expect(new.term == old.term + 1 && new.leader != nil)
  }

  @Test func followersKeepTheirPromiseToALeaderWithALease() async throws {
    let cluster = try cluster(nodes: 3, seed: 1, leases: true)
    let old = try await cluster.status(of: try cluster.leader())
    for node in cluster.nodes where node != old.id { cut(old.id, from: node, in: cluster) }
    cluster.advance(by: .milliseconds(90))
    #expect(try await cluster.status(of: old.id % 3 + 1).term == old.term)
    cluster.advance(by: .milliseconds(90))
    #expect(try await cluster.status(of: old.id % 3 + 1).term == old.term + 1)
  }

  @Test(arguments: NodeID(0)...1) func oneCutLinkDoesNotDeposeTheLeader(offset: NodeID) async throws
  {
    let cluster = try cluster(nodes: 3, seed: 1)
    let old = try await cluster.status(of: try cluster.leader())
    cut(old.id, from: (old.id + offset) % 3 + 1, in: cluster)
    cluster.advance(by: .seconds(2))
    let new = try await cluster.status(of: old.id)
    #expect(new.role == .leader && new.term == old.term)
  }
}
