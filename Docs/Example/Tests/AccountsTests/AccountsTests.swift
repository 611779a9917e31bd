import Accounts
import RaftLogTesting
import Testing

@Suite struct AccountsTests {
  @Test(arguments: 1...10 as ClosedRange<UInt64>)
  func totalBalanceSurvivesPowerFailures(_ seed: UInt64) throws {
    let cluster = try TestCluster(seed: seed) { _ in Accounts() }
    #expect(try cluster.perform(Command.deposit(to: "anna", 100).encoded) == .done)
    for i in 1...10 {
      #expect(try cluster.perform(Command.transfer(from: "anna", to: "ben", i).encoded) == .done)
      let leader = try cluster.leader()
      cluster.cutPower(of: leader)
      #expect(try cluster.read { $0.balances.values.reduce(0, +) } == 100)
      try cluster.restart(leader)
    }
    #expect(try cluster.read { $0.balances["ben"] } == 55)
  }

  @Test func restartRestoresSnapshotAndReplaysLog() async throws {
    let cluster = try TestCluster(nodes: 1) { _ in Accounts() }
    _ = try cluster.perform(Command.deposit(to: "anna", 100).encoded)
    let node = cluster[1]
    _ = try await cluster.run { try await node.takeSnapshot() }
    _ = try cluster.perform(Command.transfer(from: "anna", to: "ben", 30).encoded)
    cluster.cutPower(of: 1)
    try cluster.restart(1)
    #expect(try cluster.read { $0.balances } == ["anna": 70, "ben": 30])
  }

  @Test(arguments: [
    "transfer anna ben -5", "transfer anna ben 11", "deposit ben \(Int.max)", "deposit a\nb 1",
    "deposit  1", "steal anna ben 5", "",
  ])
  func invalidCommandIsRejected(_ command: String) throws {
    let cluster = try TestCluster(nodes: 1) { _ in Accounts() }
    for name in ["anna", "ben"] { _ = try cluster.perform(Command.deposit(to: name, 10).encoded) }
    let output = try cluster.perform(Bytes(command))
    #expect(output != .done)
    #expect(try cluster.read { $0.balances } == ["anna": 10, "ben": 10])
  }
}
