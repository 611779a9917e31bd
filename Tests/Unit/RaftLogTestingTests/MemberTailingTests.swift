import LogFormat
import LogRecovery
import RaftLog
import RaftLogTesting
import SimulatedIO
import Testing

@Suite struct MemberTailingTests {
  /// The tailer starts after the uncommitted entries of a leader, which is then deposed.
  @Test(arguments: [false, true]) func replacedEntriesNeverStayValid(installsSnapshot: Bool)
    async throws
  {
    let cluster = try Blobs.cluster()
    try cluster.perform(Blobs.delete(0))
    let old = try cluster.leader()
    let committed = try await cluster.status(of: old).commit
    cluster.isolate(old)
    for _ in 0..<8 { cluster.start { try? await cluster[old].perform(Blobs.delete(1)) } }
    cluster.advance(by: .seconds(2))
    var tailer = LogTailer(
      cluster[diskOf: old], from: try await cluster.status(of: old).last.index + 1)
    var truncations: [LogIndex] = []
    func poll() throws {
      _ = try tailer.poll(onTruncation: { truncations.append($0) }, into: { _ in true })
    }
    try poll()
    let new = try cluster.leader()
    for _ in 0..<12 {
      try cluster.perform(Blobs.delete(2), on: new)
      if installsSnapshot { _ = try await cluster.run { try await cluster[new].takeSnapshot() } }
    }
    cluster.heal()
    cluster.advance(by: .seconds(5))
    if installsSnapshot {
      #expect(throws: LogError.self) { try poll() }
    } else {
      try poll()
      #expect(truncations == [committed])
    }
  }
}
