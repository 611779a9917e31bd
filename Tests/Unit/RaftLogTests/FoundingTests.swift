import LogArchive
import LogFormat
import LogStorage
import RaftLogTesting
import RaftNode
import SimulatedIO
import SimulatedStorage
import Synchronization
import TestSupport
import Testing

/// Tests the replication of the initial state, and the adoption of an existing database.
@Suite struct FoundingTests {
  private typealias Database = PersistentStateMachineTests.Database
  private typealias DatabaseCluster = TestCluster<ReplicatedStateMachine<Database>>

  private struct Text: StateMachine, Codable {
    var text: String

    mutating func apply(_ suffix: String, context: CommandContext) { text += suffix }
  }

  private static let existing = Database.Contents(sum: 1000)

  private func database(_ contents: Database.Contents = existing) -> Database {
    let database = Database()
    database.committed.withLock { $0 = contents }
    return database
  }

  /// Starts `nodes` founders. The databases after theirs belong to nodes that join later.
  private func makeCluster(nodes: Int = 1, seed: UInt64 = 1, _ databases: Database...) throws
    -> DatabaseCluster
  {
    try TestCluster(nodes: nodes, seed: seed) {
      ReplicatedStateMachine(databases[Int($0.id) - 1], codec: .json, configuration: $0)
    }
  }

  /// Restarts node 1 on another disk, after replacing the contents of its database.
  private func restart(
    _ cluster: DatabaseCluster, on disk: SimulatedDisk, _ database: Database,
    with contents: Database.Contents
  ) throws {
    cluster.kill(1)
    cluster[diskOf: 1] = disk
    database.committed.withLock { $0 = contents }
    try cluster.restart(1)
  }

  /// Adds node 2, and returns the sum that it reads.
  private func sumOnNewNode(of cluster: DatabaseCluster) async throws -> Int {
    try cluster.join(2)
    return try await cluster.run {
      try await cluster[1].add(2, at: cluster.address(of: 2))
      return try await cluster[2].read { $0.sum }
    }
  }

  private func failure<Node>(of node: NodeID, in cluster: TestCluster<Node>) -> (any Error)? {
    cluster.advance(by: .seconds(3))
    guard case .failure(let error)? = cluster[node].outcome else { return nil }
    return error
  }

  private func expectRefusal(
    by node: NodeID, in cluster: DatabaseCluster,
    advice: String = "start one node on it with an empty data directory"
  ) {
    let error = failure(of: node, in: cluster) as? NodeError
    #expect(error?.code == .foreignDatabase)
    #expect(error?.message.contains(advice) == true)
  }

  // MARK: State in memory

  @Test(arguments: [1, 3] as [Int], 1...3 as ClosedRange<UInt64>)
  func everyReadSeesTheFirstLeadersInitialValue(_ nodes: Int, _ seed: UInt64) async throws {
    var starts = 0
    let cluster = try TestCluster(nodes: nodes, seed: seed) {
      starts += 1
      return ReplicatedStateMachine(Text(text: "start \(starts)"), codec: .json, configuration: $0)
    }
    let earlyReads = cluster.nodes.map { id in
      cluster.start { try await cluster[id].read(consistency: .local) { $0.text } }
    }
    let initial = "start \(try cluster.leader())"
    for read in earlyReads { #expect(try await cluster.run { try await read.value } == initial) }
    try cluster.perform("!")
    for id in cluster.nodes { try cluster.restart(id) }
    try cluster.join(4)
    let leader = cluster[try cluster.leader()]
    try await cluster.run { try await leader.add(4, at: cluster.address(of: 4)) }
    for id in cluster.nodes { #expect(try cluster.read(on: id) { $0.text } == initial + "!") }
  }

  @Test func valueLargerThanAnEntryNeedsASoleFounder() async throws {
    func makeCluster(nodes: Int) throws -> TestCluster<ReplicatedStateMachine<Text>> {
      try TestCluster(nodes: nodes) {
        var configuration = $0
        configuration.options.engine.entryBytesMax = 1000
        let text = String(repeating: "\($0.id)", count: 1000)
        return ReplicatedStateMachine(Text(text: text), codec: .json, configuration: configuration)
      }
    }
    let error = failure(of: 1, in: try makeCluster(nodes: 3)) as? NodeError
    #expect(error?.code == .bootstrapFailed && error?.message.contains("limit 1000 bytes") == true)

    let cluster = try makeCluster(nodes: 1)
    try cluster.join(2)
    try await cluster.run { try await cluster[1].add(2, at: cluster.address(of: 2)) }
    #expect(try cluster.read(on: 2) { $0.text } == String(repeating: "1", count: 1000))
  }

  @Test func logThatWasRecoveredWithoutEntriesIsRefused() throws {
    let cluster = try TestCluster { Sum.node($0) }
    // Stop between the bootstrap and the first election.
    while try !cluster[diskOf: 1].list().contains(where: { $0.name == "snapshot-0-0" }) {
      cluster.advance(by: .microseconds(100))
    }
    for id in cluster.nodes { cluster.kill(id) }
    let new = try TestCluster(nodes: 1, node: Sum.node)
    new.kill(1)
    new[diskOf: 1] = try recovered(cluster)
    try new.restart(1)
    #expect("\(failure(of: 1, in: new) as Any)".contains("does not begin with an initial state"))
  }

  @Test func soleFounderThatLosesItsDirectoryFindsItsCluster() async throws {
    let cluster = try TestCluster(nodes: 1, node: Sum.node)
    try cluster.perform(1)
    try cluster.join(2)
    try await cluster.run { try await cluster[1].add(2, at: cluster.address(of: 2)) }
    cluster.advance(by: .seconds(2))
    cluster.kill(1)
    cluster.advance(by: .seconds(5))
    cluster[diskOf: 1] = SimulatedDisk()
    try cluster.restart(1)
    let error = failure(of: 1, in: cluster) as? NodeError
    #expect(error?.code == .bootstrapFailed && error?.message.contains("join") == true)
  }

  @Test func nodeHaltsWhenItsLogIsDeleted() throws {
    let cluster = try TestCluster(nodes: 1, node: Sum.node)
    try cluster.perform(1)
    let disk = cluster[diskOf: 1]
    for file in try disk.list() where file.isRegular { try disk.remove(file.name) }
    #expect((failure(of: 1, in: cluster) as? NodeError)?.message.contains("was deleted") == true)
  }

  @Test func nodesThatShareADatabaseHalt() throws {
    let shared = Database()
    let cluster = try makeCluster(nodes: 3, shared, shared, shared)
    cluster.advance(by: .seconds(2))
    for node in cluster.nodes { _ = try? cluster.perform(5, on: node) }
    let errors = cluster.nodes.compactMap { failure(of: $0, in: cluster) }
    #expect(errors.count { "\($0)".contains("a database of its own") } >= 2 && shared.sum <= 5)
  }

  @Test(arguments: 1...3 as ClosedRange<UInt64>)
  func newDatabasesStartFromThatOfTheFirstLeader(seed: UInt64) async throws {
    let new = (1...4).map { database(Database.Contents(installation: $0)) }
    let cluster = try makeCluster(nodes: 3, seed: seed, new[0], new[1], new[2], new[3])
    let leader = try cluster.leader()
    try cluster.join(4)
    try await cluster.run {
      try await cluster[leader].add(4, at: cluster.address(of: 4))
      for id in cluster.nodes {
        #expect(try await cluster[id].read { $0.committed.withLock { $0.installation } } == leader)
      }
    }
  }

  // MARK: Adoption

  @Test(arguments: [false, true]) func adoptionSurvivesACrashAtEveryStep(cutsPower: Bool)
    async throws
  {
    let original = database()
    let recording = try makeCluster(original)
    var steps: [(disk: DiskState, database: Database.Contents)] = []
    recording[diskOf: 1].willMutate = { steps.append(($0, original.committed.withLock { $0 })) }
    _ = try recording.leader()
    recording[diskOf: 1].willMutate = nil
    #expect(
      steps.count > 30 && steps[0].database.rows.isEmpty && !steps.last!.database.rows.isEmpty)

    var random = SplitMix64(seed: 1)
    // A debug build is too slow for all steps.
    for (number, step) in steps.enumerated() where isReleaseBuild || number.isMultiple(of: 5) {
      let images = CrashImages(state: step.disk, directory: .weak, allowsGarbage: false)
      // A power failure can undo the database's transactions, whatever it leaves of the log.
      let crashes =
        cutsPower
        ? [
          (SimulatedDisk(step.disk).afterPowerLoss(), step.database),
          (SimulatedDisk(images.randomImage(using: &random).state), Self.existing),
        ] : [(SimulatedDisk(step.disk), step.database)]
      for (disk, contents) in crashes {
        let founder = Database()
        let cluster = try makeCluster(seed: 2, founder, Database())
        try restart(cluster, on: disk, founder, with: contents)
        #expect(try cluster.perform(1) == 1001)
        #expect(try await sumOnNewNode(of: cluster) == 1001)
      }
    }
  }

  @Test func adoptionThatFailsOnAFullDiskCanMoveToAnother() async throws {
    let founder = database()
    let cluster = try makeCluster(founder, Database())
    let disk = cluster[diskOf: 1]
    disk.willMutate = { [unowned disk] _ in
      if founder.lastCheckpoint() != nil { disk.capacity = disk.usedBytes }
    }
    #expect((failure(of: 1, in: cluster) as? LogError)?.code == .diskFull)
    try restart(cluster, on: SimulatedDisk(), founder, with: founder.committed.withLock { $0 })
    #expect(try await sumOnNewNode(of: cluster) == 1000)
  }

  @Test func databaseIsRefusedIfAnotherHasCompletedItsAdoption() throws {
    let founder = database()
    let cluster = try makeCluster(founder)
    var step: (disk: DiskState, database: Database.Contents)?
    cluster[diskOf: 1].willMutate = {
      if step == nil, founder.lastCheckpoint() != nil {
        step = ($0, founder.committed.withLock { $0 })
      }
    }
    _ = try cluster.leader()
    let interrupted = try #require(step)
    try restart(cluster, on: SimulatedDisk(interrupted.disk), founder, with: Database.Contents())
    #expect(try cluster.perform(1) == 1)
    try restart(cluster, on: cluster[diskOf: 1], founder, with: interrupted.database)
    expectRefusal(by: 1, in: cluster)
    try restart(cluster, on: SimulatedDisk(), founder, with: interrupted.database)
    #expect(try cluster.perform(1) == 1001)
  }

  @Test(arguments: [false, true]) func deletedSnapshotIsReplacedWhenItIsNeeded(byJoiner: Bool)
    async throws
  {
    let cluster = try makeCluster(database(), Database())
    try cluster.perform(1)
    let index = try await cluster.run { try await cluster[1].takeSnapshot() }
    cluster.advance(by: .seconds(1))
    try cluster[diskOf: 1].remove("snapshot-\(index)-2")
    if byJoiner {
      #expect(try await sumOnNewNode(of: cluster) == 1001)
    } else {
      #expect(
        await requestError { try await cluster.run { try await cluster[1].takeSnapshot() } }?.code
          == .storage)
      cluster.advance(by: .seconds(1))
      #expect(try await cluster.run { try await cluster[1].takeSnapshot() } == index)
    }
  }

  @Test func dataThatIsImportedWhileAJoinerWaitsIsNotOverwritten() async throws {
    let joiner = Database()
    let cluster = try makeCluster(database(), joiner)
    try cluster.join(2)
    cluster.advance(by: .seconds(3))
    joiner.committed.withLock { $0.sum = 7 }
    try await cluster.run { try await cluster[1].add(2, at: cluster.address(of: 2)) }
    #expect(failure(of: 2, in: cluster) != nil && joiner.sum == 7)
  }

  @Test func onlyTheAdoptedDatabaseIsAcceptedWithoutACheckpoint() async throws {
    let founder = database()
    let cluster = try makeCluster(founder)
    try cluster.perform(1)
    try await cluster.run { try await cluster[1].takeSnapshot() }
    cluster.kill(1)

    try restart(cluster, on: cluster[diskOf: 1], founder, with: Database.Contents(sum: 1002))
    expectRefusal(by: 1, in: cluster)
    #expect(founder.sum == 1002 && founder.lastCheckpoint() == nil)
    cluster.kill(1)

    try restart(cluster, on: cluster[diskOf: 1], founder, with: Self.existing)
    #expect(try cluster.perform(1) == 1002)
  }

  @Test func digestIdentifiesAnAdoptedDatabaseWhoseSnapshotsVary() throws {
    final class Padded: PersistentStateMachine {
      let base: Database
      private let padding = Atomic(0)

      init(_ base: Database) { self.base = base }

      func lastCheckpoint() -> Checkpoint? { base.lastCheckpoint() }
      func hasData() -> Bool { base.hasData() }
      func apply(_ batch: CommandBatch<Int, Int>) async throws -> [Int] {
        try await base.apply(batch)
      }
      func digest() -> StateDigest { { [sum = base.sum] in try $0.combine(sum) } }
      func restore(from reader: inout StateReader) throws { try base.restore(from: &reader) }

      func snapshot() throws -> StateCapture {
        let (json, count) = (try base.snapshot(), padding.add(1, ordering: .relaxed).newValue)
        return { writer in
          try writer.write(String(repeating: " ", count: count).utf8)
          try json(&writer)
        }
      }
    }
    let padded = Padded(database())
    let cluster = try TestCluster(nodes: 1) {
      ReplicatedStateMachine(padded, codec: .json, configuration: $0)
    }
    try cluster.perform(1)
    cluster.cutPower(of: 1)
    padded.base.committed.withLock { $0 = Self.existing }
    try cluster.restart(1)
    #expect(try cluster.perform(1) == 1002)
  }

  @Test func dataNextToAnExistingLogIsRefusedUntouched() throws {
    let founder = Database()
    let cluster = try makeCluster(founder)
    try cluster.perform(1)
    cluster.kill(1)
    try restart(cluster, on: cluster[diskOf: 1], founder, with: Self.existing)
    expectRefusal(by: 1, in: cluster)
    #expect(founder.sum == 1000 && founder.lastCheckpoint() == nil)
  }

  @Test func failedAdoptionAdvisesKeepingTheDatabase() throws {
    let founder = Database(bug: .omitsCheckpoint)
    founder.committed.withLock { $0 = Self.existing }
    let error = failure(of: 1, in: try makeCluster(founder)) as? NodeError
    let message = try #require(error?.message)
    #expect(message.contains("the same database") && !message.contains("empty one"))
    #expect(founder.sum == 1000)
  }

  @Test func localReadFailsSoonOnANodeThatWasNotAdded() async throws {
    let cluster = try makeCluster(database(), Database())
    try cluster.perform(1)
    try cluster.join(2)
    let start = cluster.now
    let error = await #expect(throws: ReplicatedLogError.self) {
      try await cluster.run { try await cluster[2].read(consistency: .local) { $0.sum } }
    }
    #expect(error?.code == .notLeader)
    #expect(cluster.now - start <= cluster[2].configuration.requestTimeout + .seconds(5))
  }

  @Test func joinerWithDataIsRefusedUntouched() throws {
    let (founder, joiner) = (database(), database())
    let cluster = try makeCluster(founder, joiner, founder)
    try cluster.perform(1)
    try cluster.join(2)
    expectRefusal(by: 2, in: cluster)
    #expect(joiner.sum == 1000 && joiner.lastCheckpoint() == nil)

    // The founder has lost its data directory, and joins under a new ID with its old database.
    cluster.kill(1)
    try cluster.join(3)
    expectRefusal(by: 3, in: cluster, advice: "a node that joins or has other founders needs an")
    #expect(founder.sum == 1001)
  }

  @Test func oneOfSeveralFoundersWithDataIsRefusedAndCanStartAlone() throws {
    let founder = database()
    let several = try makeCluster(nodes: 3, founder, Database(), Database())
    expectRefusal(by: 1, in: several)
    #expect(founder.sum == 1000 && founder.lastCheckpoint() == nil)
    several.kill(1)

    let alone = try makeCluster(founder)
    try restart(alone, on: several[diskOf: 1], founder, with: Self.existing)
    #expect(try alone.perform(1) == 1001)
  }

  @Test(arguments: [false, true]) func adoptedDataSurvivesRecoveryAndRestore(restores: Bool)
    async throws
  {
    let founder = database()
    let cluster = try makeCluster(founder, Database())
    try cluster.perform(1)
    cluster.advance(by: .seconds(1))
    cluster.kill(1)
    let disk = try restores ? restored(cluster) : recovered(cluster)
    try restart(cluster, on: disk, founder, with: Database.Contents())
    #expect(try await sumOnNewNode(of: cluster) == 1001)
  }

  private func recovered<Node>(_ cluster: TestCluster<Node>) throws -> SimulatedDisk {
    let disk = SimulatedDisk()
    _ = try QuorumRecovery(from: cluster[diskOf: 1]).createCluster(
      1, at: cluster.address(of: 1), in: disk, options: .small, seed: 9,
      reporter: StorageReporter(nil))
    return disk
  }

  private func restored(_ cluster: DatabaseCluster) throws -> SimulatedDisk {
    let scratch = TemporaryDirectory()
    defer { withExtendedLifetime(scratch) {} }
    let archive = try Archive(url: scratch.path)
    var restore = Restore(
      from: archive, catalog: try BackupJob(cluster[diskOf: 1], to: archive).run().catalog)
    restore.address = cluster.address(of: 1)
    let disk = SimulatedDisk()
    _ = try restore.run(seed: 9) { try $0(disk) }
    return disk
  }
}
