import Accounts
import ByteBuffers
import RaftLogTesting
import Testing

@Suite struct AccountsTests {
  /// Money neither comes nor goes, whoever dies; in milliseconds, and the same each time.
  @Test(arguments: 1...10 as ClosedRange<UInt64>)
  func moneyStays(_ seed: UInt64) throws {
    let group = try TestCluster(seed: seed) { _ in Accounts() }
    #expect(try group.perform(Command.deposit(to: "anna", 100).encoded) == .done)
    for i in 1...10 {
      #expect(try group.perform(Command.transfer(from: "anna", to: "ben", i).encoded) == .done)
      let leader = try group.leader()
      group.cutPower(of: leader)
      #expect(try group.read { $0.balances.values.reduce(0, +) } == 100)
      try group.restart(leader)
    }
    #expect(try group.read { $0.balances["ben"] } == 55)
  }

  /// A node that starts again begins with its snapshot, and takes what came behind it from the log.
  @Test func aSnapshotHasEverything() async throws {
    let group = try TestCluster(nodes: 1) { _ in Accounts() }
    _ = try group.perform(Command.deposit(to: "anna", 100).encoded)
    let node = group[1]
    _ = try await group.run { try await node.takeSnapshot() }
    _ = try group.perform(Command.transfer(from: "anna", to: "ben", 30).encoded)
    group.cutPower(of: 1)
    try group.restart(1)
    #expect(try group.read { $0.balances } == ["anna": 70, "ben": 30])
  }

  /// What is wrong is refused on every node, and never ends one.
  @Test(arguments: [
    "transfer anna ben -5", "transfer anna ben 11", "deposit ben \(Int.max)", "deposit a\nb 1",
    "deposit  1", "steal anna ben 5", "",
  ])
  func whatIsWrongIsRefused(_ command: String) throws {
    let group = try TestCluster(nodes: 1) { _ in Accounts() }
    for name in ["anna", "ben"] { _ = try group.perform(Command.deposit(to: name, 10).encoded) }
    let answer = try group.perform(Bytes(command))
    #expect(answer != .done)
    #expect(try group.read { $0.balances } == ["anna": 10, "ben": 10])
  }
}
