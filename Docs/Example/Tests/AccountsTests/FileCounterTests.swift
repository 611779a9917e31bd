import Accounts
import ByteBuffers
import Foundation
import RaftLogTesting
import Testing

@Suite struct FileCounterTests {
  /// The file has an entry once, whether it came by the log or in a snapshot.
  @Test func whatIsInTheFileIsNotAppliedAgain() async throws {
    let directory = FileManager.default.temporaryDirectory.appending(path: UUID().uuidString)
    try FileManager.default.createDirectory(at: directory, withIntermediateDirectories: true)
    defer { try? FileManager.default.removeItem(at: directory) }
    let group = try TestCluster { node in try FileCounter(directory.appending(path: "count-\(node)"))
    }
    for i in 1...5 {
      #expect(try group.perform(Bytes("")) == i)
      let leader = try group.leader()
      group.kill(leader)
      try group.restart(leader)
      if i == 3 {
        for id in group.nodes {
          // By then it has started, and has everything.
          #expect(try group.read(on: id) { $0.value } == 3)
          let node = group[id]
          _ = try await group.run { try await node.takeSnapshot() }
        }
      }
    }
    for node in group.nodes { #expect(try group.read(on: node) { $0.value } == 5) }
  }
}
