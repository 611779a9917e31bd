import LogArchive
import LogStorage
import RaftLogTesting
import RaftNode
import SimulatedIO
import Synchronization
import TestSupport
import Testing

/// Tests `PersistentStateMachine` with a database in memory that outlives its node.
@Suite struct PersistentStateMachineTests {
  final class Database: PersistentStateMachine {
    enum Bug { case omitsCheckpoint, omitsOutput, waitsForItsNode }

    struct Contents: Codable {
      var sum = 0
      /// A value that is stored when the database is created.
      var installation: UInt64?
      var rows: [Int: [UInt8]] = [:]
    }

    let committed = Mutex(Contents())
    let node = Mutex<ClusterNode?>(nil)
    private let bug: Bug?

    init(bug: Bug? = nil) { self.bug = bug }

    var sum: Int { committed.withLock { $0.sum } }

    func lastCheckpoint() -> Checkpoint? {
      Checkpoint(rows: committed.withLock { $0.rows.map { Checkpoint.Row(id: $0, value: $1) } })
    }

    func hasData() -> Bool { sum != 0 }

    func apply(_ batch: CommandBatch<Int, Int>) async throws -> [Int] {
      if bug == .waitsForItsNode { try await node.withLock { $0 }?.takeSnapshot() }
      var next = committed.withLock { $0 }
      let outputs = batch.map {
        next.sum += $0.command
        return next.sum
      }
      for row in try batch.checkpoint(outputs).rows(replacing: next.rows[0])
      where bug != .omitsCheckpoint {
        next.rows[row.id] = row.value.array
      }
      await Task.yield()
      committed.withLock { [next] in $0 = next }
      return bug == .omitsOutput ? [] : outputs
    }

    func snapshot() throws -> StateCapture {
      let json = try LogCodec.json(Contents.self).encode(committed.withLock { $0 })
      return { try $0.write(json) }
    }

    func restore(from reader: inout StateReader) throws {
      let contents = try LogCodec.json(Contents.self).decode(reader.readAll())
      committed.withLock { $0 = contents }
    }
  }

  private typealias Cluster = TestCluster<ReplicatedStateMachine<Database>>

  private func makeCluster(_ databases: Database..., seed: UInt64 = 1) throws -> Cluster {
    try TestCluster(nodes: databases.count, seed: seed) {
      let database = databases[Int($0.id) - 1]
      let node = ReplicatedStateMachine(database, codec: .json, configuration: $0)
      database.node.withLock { $0 = node }
      return node
    }
  }

  private func failure(of cluster: Cluster) throws -> NodeError? {
    try #require(throws: SimulationError.self) { try cluster.leader() }.underlyingError
      as? NodeError
  }

  @Test func databaseThatIsRolledBackHaltsTheNodeBeforeASnapshot() async throws {
    let database = Database()
    let cluster = try makeCluster(database)
    for _ in 0..<10 { try cluster.perform(1) }
    let old = database.committed.withLock { $0 }
    try cluster.perform(1)
    database.committed.withLock { $0 = old }
    await #expect(throws: (any Error).self) {
      try await cluster.run { try await cluster[1].takeSnapshot() }
    }
    #expect(throws: (any Error).self) { try cluster.perform(1) }
    #expect(try failure(of: cluster)?.message.contains("another process") == true)
    try cluster.restart(1)
    #expect(try cluster.perform(0) == 12)
  }

  @Test func outputIsReturnedOnlyAfterTheTransactionCommits() async throws {
    let database = Database()
    let cluster = try makeCluster(database)
    try await cluster.run {
      for sum in 1...200 {
        let output = try await cluster[1].perform(1)
        #expect(output == sum && database.sum == sum)
      }
    }
  }

  @Test func commandsAndKeysTakeEffectOnceAcrossRestarts() async throws {
    let database = Database()
    let cluster = try makeCluster(database)
    for round in 1...4 {
      #expect(try cluster.perform(1, idempotencyKey: "\(round)") == round)
      if round == 2 { try await cluster.run { try await cluster[1].takeSnapshot() } }
      cluster.cutPower(of: 1)
      // The last start rebuilds an empty database from the snapshot and the log.
      if round == 4 { database.committed.withLock { $0 = Database.Contents() } }
      try cluster.restart(1)
      for key in 1...round { #expect(try cluster.perform(1, idempotencyKey: "\(key)") == key) }
      #expect(database.sum == round)
    }
  }

  @Test func duplicatesInOneBatchShareTheOutput() async throws {
    let cluster = try makeCluster(Database())
    try await cluster.run {
      async let first = cluster[1].perform(7, idempotencyKey: "a")
      async let second = cluster[1].perform(7, idempotencyKey: "a")
      let outputs = try await [first, second]
      #expect(outputs == [7, 7])
      #expect(try await cluster[1].read { $0.sum } == 7)
    }
  }

  @Test func databaseOfAnotherClusterIsRejectedUnchanged() throws {
    let database = Database()
    try makeCluster(database).perform(5)
    #expect(try failure(of: makeCluster(database, seed: 2))?.code == .foreignDatabase)
    #expect(database.sum == 5)
  }

  @Test func quorumRecoveryRebindsTheDatabase() throws {
    let database = Database()
    let old = try makeCluster(database, Database(), Database())
    try old.perform(5, idempotencyKey: "a", on: 1)
    for id in old.nodes { old.kill(id) }
    let (cluster, recovered) = (try makeCluster(database), SimulatedDisk())
    cluster.kill(1)
    _ = try QuorumRecovery(from: old[diskOf: 1]).createCluster(
      1, at: cluster.address(of: 1), in: recovered, options: .small, seed: 9,
      reporter: StorageReporter(cluster[1].configuration.logger))
    cluster[diskOf: 1] = recovered
    for sum in 6...7 {
      try cluster.restart(1)
      #expect(try cluster.perform(5, idempotencyKey: "a") == 5)
      #expect(try cluster.perform(1) == sum)
    }
  }

  @Test func quorumRecoveryRejectsADatabaseWithOtherEntries() throws {
    let databases = [Database(), Database(), Database()]
    let cluster = try makeCluster(databases[0], databases[1], databases[2])
    try cluster.perform(5)
    let old = try cluster.leader()
    cluster.isolate(old)
    for _ in 0..<6 { cluster.start { _ = try? await cluster[old].perform(1) } }
    cluster.advance(by: .milliseconds(50))
    cluster.kill(old)
    let new = try cluster.leader()
    try cluster.perform(100, on: new)
    for id in cluster.nodes where id != old { cluster.kill(id) }
    let recovered = SimulatedDisk()
    _ = try QuorumRecovery(from: cluster[diskOf: old]).createCluster(
      new, at: cluster.address(of: new), in: recovered, options: .small, seed: 9,
      reporter: StorageReporter(nil))
    cluster[diskOf: new] = recovered
    try cluster.restart(new)
    cluster.advance(by: .seconds(1))
    #expect("\(cluster[new].outcome as Any)".contains("than the recovered log"))
    #expect(databases[Int(new) - 1].sum == 105)
  }

  /// The old database is at the restored snapshot, at the restore point, or after it.
  @Test(arguments: [([], 0, 6), ([10], 0, 16), ([10, 100], 1, 16)] as [([Int], LogIndex, Int)])
  func restoreFillsAnEmptyDatabaseAndRejectsTheOldOne(
    _ commands: [Int], _ omitted: LogIndex, _ sum: Int
  ) async throws {
    let database = Database()
    let old = try makeCluster(database)
    try await old.run {
      _ = try await old[1].perform(5)
      _ = try await old[1].takeSnapshot()
      for command in commands { _ = try await old[1].perform(command) }
    }
    old.advance(by: .seconds(1))
    old.kill(1)
    let scratch = TemporaryDirectory()
    defer { withExtendedLifetime(scratch) {} }
    let archive = try Archive(url: scratch.path)
    var restore = Restore(
      from: archive, catalog: try BackupJob(old[diskOf: 1], to: archive).run().catalog)
    restore.index -= omitted
    restore.address = old.address(of: 1)
    func restart(_ cluster: Cluster) throws -> Cluster {
      let disk = SimulatedDisk()
      _ = try restore.run(seed: 9) { try $0(disk) }
      cluster[diskOf: 1] = disk
      try cluster.restart(1)
      return cluster
    }
    #expect(try failure(of: restart(old))?.code == .foreignDatabase)
    #expect(database.sum == commands.reduce(5, +))
    let empty = try makeCluster(Database())
    empty.kill(1)
    let restored = try restart(empty)
    #expect(try await restored.run { try await restored[1].perform(1) } == sum)
  }

  private func restore(_ old: Cluster, to index: LogIndex? = nil, as database: Database...) throws
    -> Cluster
  {
    let scratch = TemporaryDirectory()
    defer { withExtendedLifetime(scratch) {} }
    let archive = try Archive(url: scratch.path)
    var restore = Restore(
      from: archive, catalog: try BackupJob(old[diskOf: 1], to: archive).run().catalog)
    (restore.index, restore.address) = (index ?? restore.index, old.address(of: 1))
    var databases = database[...]
    let cluster = try Cluster(nodes: 1, seed: 3) {
      ReplicatedStateMachine(databases.popFirst() ?? Database(), codec: .json, configuration: $0)
    }
    cluster.kill(1)
    cluster[diskOf: 1] = SimulatedDisk()
    _ = try restore.run(seed: 9) { try $0(cluster[diskOf: 1]) }
    try cluster.restart(1)
    return cluster
  }

  @Test func memberAddedAfterARestoreRejectsTheOldDatabase() async throws {
    let database = Database()
    let old = try makeCluster(database)
    try old.perform(5)
    _ = try await old.run { try await old[1].takeSnapshot() }
    old.kill(1)
    let new = try restore(old, as: Database(), Database(), Database(), database)
    try new.perform(1)
    try new.join(2)
    try await new.run { try await new[1].add(2, at: new.address(of: 2)) }
    new.advance(by: .seconds(2))
    #expect(try await new.run { try await new[2].read { $0.sum } } == 6)
    try new.restart(2)
    new.advance(by: .seconds(1))
    #expect("\(new[2].outcome as Any)".contains("but the log belongs to cluster"))
    #expect(database.sum == 5)
  }

  /// Each member would otherwise start from its own new database.
  @Test func clusterThatWasRestoredWithoutItsInitialStateHalts() throws {
    let old = try makeCluster(Database(), Database(), Database())
    try old.perform(5)
    old.advance(by: .seconds(1))
    let new = try restore(old, to: 0, as: Database(), Database())
    #expect(try failure(of: new)?.message.contains("does not begin with an initial state") == true)
  }

  @Test(arguments: [
    (Database.Bug.omitsCheckpoint, "did not save its checkpoint"),
    (.omitsOutput, "0 outputs for 1 commands"), (.waitsForItsNode, "cannot wait for its own node"),
  ])
  func misuseHaltsTheNodeWithItsCause(_ bug: Database.Bug, _ message: String) throws {
    let cluster = try makeCluster(Database(bug: bug))
    #expect(throws: (any Error).self) { try cluster.perform(1) }
    #expect(try failure(of: cluster)?.message.contains(message) == true)
  }
}
