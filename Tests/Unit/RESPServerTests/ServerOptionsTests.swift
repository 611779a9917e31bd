import RaftLog
import Testing

@Suite struct ServerOptionsTests {
  @Test func serverRejectsANodeWithItsOwnLeaderTimeout() async {
    let error = await #expect(throws: NodeError.self) {
      try await withNode(leaderTimeout: .seconds(1), { _ in }, { _, _ in })
    }
    #expect(error?.code == .invalidOptions)
  }
}
