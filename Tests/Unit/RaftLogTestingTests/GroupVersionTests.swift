import LogFormat
import LogStorage
import Raft
import RaftLog
import RaftLogTesting
import RaftNode
import SimulatedIO
import Synchronization
import Testing

/// Hosts with different programs.
@Suite struct GroupVersionTests {
  /// Returns the version at which each command is applied.
  private struct Probe: StateMachine, Codable {
    @TaskLocal static var supportedVersion = 1

    func migrate(to version: Int) {}
    func apply(_ command: Int, context: CommandContext) -> Int { context.version }
  }

  private func makeHosts(_ version: @escaping @Sendable (NodeID) -> Int) throws
    -> TestHosts<ReplicatedStateMachine<Probe>>
  {
    try TestHosts(hosts: 3) {
      GroupHost($0) { node in
        Probe.$supportedVersion.withValue(version(node.id)) {
          ReplicatedStateMachine(Probe(), codec: .json, configuration: node)
        }
      }
    }
  }

  @Test(arguments: [[2, 2, 2], [3, 3, 2], [3, 2, 3], [2, 3, 3], [2, 2, 1]])
  func groupStartsAtTheLowestVersionOfItsFounders(versions: [Int]) async throws {
    let hosts = try makeHosts { versions[Int($0) - 1] }
    try await hosts.run(timeout: .seconds(100)) {
      let version = try await hosts[1].create("a", members: [1, 2, 3]).perform(0)
      #expect(version == versions.min())
    }
  }

  @Test func importedGroupKeepsItsVersionUntilAllOfItsHostsAreUpgraded() async throws {
    let oldest = Atomic(1)
    let hosts = try makeHosts { $0 == 1 ? 2 : oldest.load(ordering: .relaxed) }
    try await hosts.run(timeout: .seconds(200)) {
      let old = try await hosts[2].create("a", members: [2])
      _ = try await old.perform(0)
      let (source, copy) = (
        hosts.platform(of: 2).disks[old.configuration.directory]!, SimulatedDisk()
      )
      _ = try QuorumRecovery(from: source.afterProcessCrash()).createCluster(
        1, at: "host:1", in: copy, options: NodeOptions(), seed: 1, reporter: StorageReporter(nil))
      hosts.kill(1)
      hosts[disksOf: 1]["copy"] = copy
      try hosts.restart(1)
      try await hosts[1].delete("a")
      try await hosts[1].importGroup("a", from: "copy", members: [1, 2, 3])
      #expect(try await hosts[3].group("a")!.perform(0) == 1)

      oldest.store(2, ordering: .relaxed)
      for host in NodeID(2)...3 {
        try hosts.restart(host)
        try await hosts.sleep(for: .seconds(20))
      }
      #expect(try await hosts[3].group("a")!.perform(0) == 2)
    }
  }
}
