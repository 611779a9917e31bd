import LogBuffers
import RaftLog
import RaftLogTesting
import RaftRuntime
import Testing

/// Stops the nodes after each event of a catch-up, while one lane makes the shutdown last.
@Suite struct ShutdownSweepTests {
  @Test(arguments: [.reader, .background, .stateMachine, .snapshots] as [HostLane], [false, true])
  func nodesStopAtAnyPointOfASnapshotTransfer(slowLane: HostLane, closesSlowly: Bool) async throws {
    for events in 0... {
      let cluster = try TestCluster(nodes: 1) { ReplicatedLog(configuration: $0) }
      try cluster.join(2)
      cluster.setRoundTripDelay(.milliseconds(10))
      let leader = cluster[1]
      let last = try await cluster.run {
        for _ in 0..<2 {
          for _ in 0..<12 { try await leader.append([1]) }
          try await leader.trim(before: leader.append([2]))
          try await leader.takeSnapshot()
        }
        try await leader.addLearner(2, at: cluster.address(of: 2))
        return try await leader.append([3])
      }
      let end = cluster.world.now + 150_000_000
      guard (0..<events).allSatisfy({ _ in cluster.world.step(until: end) }) else {
        let status = try #require(await cluster.run { try await cluster[2].status() })
        #expect(status.applied >= last && status.compacted > 0)
        return
      }
      for id in cluster.nodes {
        cluster.host(of: id).stall(slowLane, until: cluster.world.now + 100_000_000)
        if closesSlowly { cluster.setWriteDelay(.milliseconds(300), of: id) }
        cluster[id].stop()
      }
      cluster.advance(by: .seconds(10))
      for id in cluster.nodes { try #require(cluster[id].outcome).get() }
      for id in cluster.nodes {
        cluster.setWriteDelay(.zero, of: id)
        try cluster.restart(id)
      }
      #expect(try await cluster.run { try await cluster[2].read(last).payload } == Bytes([3]))
    }
  }
}
