import LogBuffers
import LogFormat
import Raft
import RaftLog
import RaftRuntime
import TestSupport
import Testing

@Suite struct SingleNodeTests {
  @Test func nodeWithoutAddressGrowsIntoCluster() async throws {
    let cluster = try await TCPNodes(2)
    let (first, second) = (cluster.addresses[0], cluster.addresses[1])
    for _ in 1...2 {
      try await cluster.run(cluster.node(1, peers: [])) { nodes in
        _ = try await nodes[0].perform("a")
        let error = await #expect(throws: ReplicatedLogError.self) {
          try await nodes[0].add(2, at: second.address)
        }
        #expect(error?.message.contains("needs an address") == true)
      }
    }
    try await cluster.run(
      cluster.node(1, peers: [first]), cluster.node(2, peers: [second], join: [first])
    ) { nodes in
      try await nodes[0].add(2, at: second.address)
      let count = try await nodes[1].perform("b")
      let members = try await nodes[1].status()?.members
      #expect(count == 3)
      #expect(members?.map(\.address) == [first.address, second.address])
    }
    let error = await #expect(throws: NodeError.self) { try await cluster.node(1, peers: []).run() }
    #expect(error?.message.contains("other members") == true)
  }

  @Test func listingMorePeersDoesNotFormAnotherCluster() async throws {
    let cluster = try await TCPNodes(3)
    try await cluster.run(cluster.node(1, peers: [])) { _ = try await $0[0].perform("a") }
    try await cluster.run(cluster.node(1, peers: cluster.addresses)) { nodes in
      for id: NodeID in [2, 3] {
        let error = await #expect(throws: NodeError.self) {
          try await cluster.node(id, peers: cluster.addresses).run()
        }
        #expect(error?.message.contains("with the join option") == true)
      }
      let count = try await nodes[0].perform("b")
      #expect(count == 2)
    }
  }
}
