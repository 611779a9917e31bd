import Accounts
import Foundation
import RaftLogTesting
import Testing

@Suite struct FileCounterTests {
  @Test func persistedEntriesAreNotAppliedAgain() async throws {
    let directory = FileManager.default.temporaryDirectory.appending(path: UUID().uuidString)
    try FileManager.default.createDirectory(at: directory, withIntermediateDirectories: true)
    defer { try? FileManager.default.removeItem(at: directory) }
    let cluster = try TestCluster { node in
      try FileCounter(directory.appending(path: "count-\(node)"))
    }
    for i in 1...5 {
      #expect(try cluster.perform(Bytes("")) == i)
      let leader = try cluster.leader()
      cluster.kill(leader)
      try cluster.restart(leader)
      if i == 3 {
        for id in cluster.nodes {
          // The read waits until the node has started and caught up.
          #expect(try cluster.read(on: id) { $0.value } == 3)
          let node = cluster[id]
          _ = try await cluster.run { try await node.takeSnapshot() }
        }
      }
    }
    for node in cluster.nodes { #expect(try cluster.read(on: node) { $0.value } == 5) }
  }
}
