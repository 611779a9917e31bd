import LogArchive
import LogFormat
import LogStorage
import RaftLogTesting
import RaftNode
import SimulatedIO
import TestSupport
import Testing

@Suite struct ClusterNameTests {
  private typealias Cluster = TestCluster<ReplicatedStateMachine<Sum>>

  /// Returns a cluster in which node `n` has the name `names[n - 1]`.
  private func makeCluster(nodes: Int = 1, _ names: String?...) throws -> Cluster {
    try TestCluster(nodes: nodes) {
      var configuration = $0
      configuration.clusterName = names[Int($0.id) - 1]
      return Sum.node(configuration)
    }
  }

  /// Returns the disk of a stopped single node whose sum is 5.
  private func makeDisk(_ name: String?) throws -> SimulatedDisk {
    let cluster = try makeCluster(name)
    try cluster.perform(5)
    cluster.advance(by: .seconds(1))
    cluster.cutPower(of: 1)
    return cluster[diskOf: 1]
  }

  private func start(_ disk: SimulatedDisk, as name: String?) throws -> Cluster {
    let cluster = try makeCluster(name)
    cluster.kill(1)
    cluster[diskOf: 1] = disk
    try cluster.restart(1)
    return cluster
  }

  private func refusal(of disk: SimulatedDisk, as name: String?) throws -> LogError? {
    let cluster = try start(disk, as: name)
    return try #require(throws: SimulationError.self) { try cluster.leader() }.underlyingError
      as? LogError
  }

  @Test(arguments: [("a", "b"), ("a", nil), (nil, "b")] as [(String?, String?)])
  func directoryWithAnotherNameIsRefused(_ stored: String?, _ configured: String?) throws {
    let disk = try makeDisk(stored)
    let error = try #require(try refusal(of: disk, as: configured))
    #expect(error.code == .foreign)
    for name in [stored, configured] {
      #expect(error.message.contains(name.map { "\"\($0)\"" } ?? "without a name"))
    }
    #expect(try start(disk, as: stored).perform(1) == 6)
  }

  @Test(arguments: ["b", nil] as [String?])
  func foundersWithDifferentNamesFormNoCluster(_ other: String?) throws {
    let cluster = try makeCluster(nodes: 2, "a", other)
    #expect(throws: SimulationError.self) { try cluster.leader() }
    #expect(cluster.isUp(1) && cluster.isUp(2))
  }

  @Test func onlyANodeWithTheSameNameJoins() async throws {
    let cluster = try makeCluster("a", "a", "b", nil)
    try cluster.perform(5)
    for id: NodeID in [2, 3, 4] { try cluster.join(id) }
    try await cluster.run {
      try await cluster[1].add(2, at: cluster.address(of: 2))
      for id: NodeID in [3, 4] {
        let error = await requestError { try await cluster[1].add(id, at: cluster.address(of: id)) }
        #expect(error?.message.contains("this cluster's name") == true)
        #expect(try await cluster[id].status() == nil, "the directory must belong to no cluster")
      }
    }
    try cluster.restart(2)
    #expect(try cluster.perform(1, on: 2) == 6)
  }

  @Test func recoveredClusterKeepsItsName() throws {
    let recovered = SimulatedDisk()
    _ = try QuorumRecovery(from: makeDisk("a")).createCluster(
      1, at: makeCluster("a").address(of: 1), in: recovered, options: .small, seed: 9,
      reporter: StorageReporter(NodeConfiguration.forTests("unused").logger))
    #expect(try refusal(of: recovered, as: "b")?.code == .foreign)
    #expect(try start(recovered, as: "a").perform(1) == 6)
  }

  @Test func restoredClusterHasTheGivenName() throws {
    let scratch = TemporaryDirectory()
    defer { withExtendedLifetime(scratch) {} }
    let archive = try Archive(url: scratch.path)
    var restore = Restore(
      from: archive, catalog: try BackupJob(makeDisk("a"), to: archive).run().catalog)
    restore.address = try makeCluster("b").address(of: 1)
    restore.clusterName = "b"
    let restored = SimulatedDisk()
    _ = try restore.run(seed: 9) { try $0(restored) }
    #expect(try refusal(of: restored, as: "a")?.code == .foreign)
    #expect(try start(restored, as: "b").perform(1) == 6)
  }

  @Test(arguments: ["", "a\nb", String(repeating: "é", count: 128)])
  func invalidNameIsRejected(_ name: String) {
    #expect(#expect(throws: NodeError.self) { try makeCluster(name) }?.code == .invalidOptions)
  }
}
