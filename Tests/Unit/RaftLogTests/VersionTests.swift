import LogStorage
import SimulatedIO
import RaftNode
import RaftLogTesting
import Synchronization
import Testing

/// A program, identified by the version that it supports.
private protocol Release: Sendable { static var version: Int { get } }
private enum One: Release { static let version = 1 }
private enum Two: Release { static let version = 2 }
private enum Three: Release { static let version = 3 }
private enum Dated: Release { static let version = 20_250_101 }

/// Records its migrations and commands. A command is the version that it needs.
private struct Journal<Program: Release>: StateMachine, Codable {
  var events: [String] = []

  static var supportedVersion: Int { Program.version }
  static func requiredVersion(for command: Int) -> Int { command }

  mutating func migrate(to version: Int) { events.append("migrate \(version)") }

  mutating func apply(_ command: Int, context: CommandContext) -> Int {
    events.append("\(command) at \(context.version)")
    return context.version
  }

  static func node(_ configuration: NodeConfiguration) -> ReplicatedStateMachine<Self> {
    ReplicatedStateMachine(Self(), codec: .json, configuration: configuration)
  }
}

/// The contents of a database, which outlive the programs that open it.
private final class Storage: Sendable {
  struct Contents: Codable, Equatable {
    var events: [String] = []
    var rows: [Int: [UInt8]] = [:]
  }

  enum Fault { case throwsBeforeCommit, throwsAfterCommit, omitsCheckpoint }

  let contents = Mutex(Contents())
  /// The fault of each migration.
  let faults = Mutex<[Int: Fault]>([:])
  let restoredVersion = Mutex<Int?>(nil)

  var current: Contents { contents.withLock { $0 } }

  func commit(_ events: [String], _ checkpoint: Checkpoint?) throws {
    let rows = try checkpoint?.rows(replacing: current.rows[0])
    contents.withLock { contents in
      contents.events += events
      for row in rows ?? [] { contents.rows[row.id] = row.value.array }
    }
  }
}

/// A `Journal` in a database.
private protocol StoredJournal: PersistentStateMachine where Command == Int, Output == Int {
  associatedtype Program: Release
  var storage: Storage { get }
}

extension StoredJournal {
  static var supportedVersion: Int { Program.version }

  func hasData() -> Bool { !storage.current.events.isEmpty }

  func lastCheckpoint() -> Checkpoint? {
    Checkpoint(rows: storage.current.rows.map { Checkpoint.Row(id: $0, value: $1) })
  }

  func apply(_ batch: CommandBatch<Int, Int>) throws -> [Int] {
    let outputs = batch.map { _ in batch.version }
    try storage.commit(
      batch.map { "\($0.command) at \(batch.version)" }, try batch.checkpoint(outputs))
    return outputs
  }

  func snapshot() -> StateCapture {
    { [contents = storage.current] in
      try $0.write(LogCodec.json(Storage.Contents.self).encode(contents))
    }
  }

  func restore(from reader: inout StateReader) throws {
    let contents = try LogCodec.json(Storage.Contents.self).decode(reader.readAll())
    storage.contents.withLock { $0 = contents }
    storage.restoredVersion.withLock { [version = reader.version] in $0 = version }
  }

  func node(_ configuration: NodeConfiguration) -> ReplicatedStateMachine<Self> {
    ReplicatedStateMachine(self, codec: .json, configuration: configuration)
  }
}

private struct Database<Program: Release>: StoredJournal {
  let storage: Storage
  var firstRetained: LogIndex?

  func firstRetainedIndex() -> LogIndex? { firstRetained }

  func migrate(to version: Int, checkpoint: Checkpoint) throws {
    let fault = storage.faults.withLock { $0[version] }
    if fault == .throwsBeforeCommit { throw CancellationError() }
    try storage.commit(["migrate \(version)"], fault == .omitsCheckpoint ? nil : checkpoint)
    if fault == .throwsAfterCommit { throw CancellationError() }
  }
}

private struct DatabaseWithoutMigrations<Program: Release>: StoredJournal {
  let storage: Storage
}

extension TestCluster {
  /// Waits long enough for a version to be activated, and returns that of each running node.
  fileprivate func activeVersions() async throws -> Set<Int> {
    advance(by: .seconds(2))
    return try await run { [self] in
      var versions: Set<Int> = []
      for id in nodes where isUp(id) {
        versions.insert(try await anyNode(id).status()?.activeVersion ?? 0)
      }
      return versions
    }
  }

  /// Returns the message with which a node fails.
  fileprivate func failure(of id: NodeID) -> String {
    advance(by: .seconds(5))
    guard case .failure(let error)? = anyNode(id).outcome else { return "node \(id) is running" }
    return "\(error)"
  }
}

@Suite struct VersionTests {
  // MARK: New clusters

  @Test(arguments: [1, 3], 1...3 as ClosedRange<UInt64>)
  func newClusterMigratesBeforeItsFirstRequest(nodes: Int, seed: UInt64) async throws {
    let cluster = try TestCluster(nodes: nodes, seed: seed, node: Journal<Three>.node)
    try await cluster.run {
      async let events = cluster[1].read { $0.events }
      async let old = cluster[NodeID(nodes)].perform(1)
      async let new = cluster[1].perform(3)
      let (first, versions) = try await (events, [old, new])
      #expect(first.starts(with: ["migrate 2", "migrate 3"]) && versions == [3, 3])
    }
  }

  /// The Redis server proposes its commands in this way.
  @Test func encodedCommandIsRejectedUntilItsVersionIsActive() throws {
    let new = try TestCluster(node: Journal<Three>.node)
    try new.withProgram(Journal<Two>.node).restart(2)
    try new.perform(1, on: 1)
    let errors = Recorded<ReplicatedLogError.Code?>()
    for version in [2, 3] {
      new[1].perform(payload: Bytes("\(version)")) { result in
        if case .failure(let error) = result {
          errors.append(error.code)
        } else {
          errors.append(nil)
        }
      }
      new.advance(by: .seconds(1))
    }
    #expect(errors.all == [nil, .inactiveVersion])
  }

  @Test func newClusterStartsAtTheLowestVersionOfItsFounders() async throws {
    let new = try TestCluster(node: Journal<Three>.node)
    try new.withProgram(Journal<Two>.node).restart(2)
    #expect(try new.perform(1, on: 1) == 2)
    let status = try await new.run { try await new[3].status() }
    #expect(status?.supportedVersions == [1: 3, 2: 2, 3: 3])
    #expect(try await new.activeVersions() == [2])
  }

  @Test func versionsMustBeSmallNumbers() {
    let error = #expect(throws: NodeError.self) { try TestCluster(node: Journal<Dated>.node) }
    #expect(error?.code == .invalidOptions)
  }

  // MARK: Upgrades

  @Test func versionRisesOnFullDisks() async throws {
    let state = Journal<One>(events: [String(repeating: "x", count: 400_000)])
    let old = try TestCluster { ReplicatedStateMachine(state, codec: .json, configuration: $0) }
    let new = old.withProgram(Journal<Two>.node)
    try old.perform(1)
    // Shrink the disks until the nodes are above their thresholds.
    for kib in stride(from: 2048, to: 0, by: -32) {
      for id in old.nodes { old[diskOf: id].capacity = kib << 10 }
      old.advance(by: .seconds(1))
      if (try? old.perform(1)) == nil { break }
    }
    for id in old.nodes {
      let capacity = old[diskOf: id].capacity
      try new.restart(id)
      new[diskOf: id].capacity = capacity
    }
    #expect(try await new.activeVersions() == [2])
    let error = #expect(throws: ReplicatedLogError.self) { try new.perform(2) }
    #expect(error?.code == .storage)
  }

  @Test func versionRisesWithTheLastMember() async throws {
    let old = try TestCluster(node: Journal<One>.node)
    let new = old.withProgram(Journal<Three>.node)
    try old.perform(1)
    for id in [1, 2] as [NodeID] { try new.restart(id) }
    #expect(try await new.activeVersions() == [1])
    #expect(try new.perform(1) == 1)
    let error = #expect(throws: ReplicatedLogError.self) { try new.perform(2) }
    #expect(error?.code == .inactiveVersion && error?.mayHaveTakenEffect == false)
    #expect(error?.message.contains("node 3 supports only version 1") == true)

    try new.restart(3)
    // The node has not replayed its log, and the leader has not raised the version yet.
    #expect(try new.perform(3, on: 3) == 3)
    for id in new.nodes {
      let events = try new.read(on: id) { $0.events }
      #expect(events == ["1 at 1", "1 at 1", "migrate 2", "migrate 3", "3 at 3"])
    }
  }

  @Test(arguments: [false, true])
  func memberThatIsDownCanReturnWithItsOldProgram(changesLeader: Bool) async throws {
    let old = try TestCluster(nodes: 5, node: Journal<One>.node)
    let new = old.withProgram {
      var configuration = $0
      configuration.requestTimeout = .milliseconds(500)
      return Journal<Two>.node(configuration)
    }
    _ = try old.leader()
    for id in 1...4 as ClosedRange<NodeID> { try new.restart(id) }
    let leader = try new.leader()
    if leader != 1 { try await new.run { try await new.anyNode(leader).transferLeadership(to: 1) } }
    new.advance(by: .seconds(1))

    // All members have now reported version 2, but they never ran it at the same time.
    new.kill(4)
    try new.restart(5)
    if changesLeader { try await new.run { try await new[1].transferLeadership(to: 2) } }
    #expect(try await new.activeVersions() == [1])
    let error = #expect(throws: ReplicatedLogError.self) { try new.perform(2) }
    #expect(error?.code == .inactiveVersion)
    try old.restart(4)
    #expect(try await new.activeVersions() == [1])
    #expect(try old.perform(1, on: 4) == 1)
  }

  @Test func learnerHoldsBackTheVersionUntilItIsRemoved() async throws {
    let old = try TestCluster(nodes: 1, node: Journal<One>.node)
    let new = old.withProgram(Journal<Two>.node)
    try old.join(2)
    try await old.run { try await old[1].addLearner(2, at: old.address(of: 2)) }
    try new.restart(1)
    #expect(try await new.activeVersions() == [1])
    old.kill(2)
    try await new.run { try await new[1].remove(2) }
    #expect(try new.perform(2) == 2)
  }

  @Test func faultsDuringAnUpgradeLeaveTheReplicasEqual() async throws {
    let old = try TestCluster(node: Journal<One>.node)
    try old.perform(1)
    let new = old.withProgram(Journal<Two>.node)
    let events = try await new.runWithFaults(rounds: 2, clients: 1) {
      try await $0.perform(.random(in: 1...2, using: &$1))
    } comparing: {
      try await $0.read { $0.events }
    }
    #expect(events.first == "1 at 1" && events.contains("2 at 2") && !events.contains("2 at 1"))
    #expect(events.count { $0 == "migrate 2" } == 1)
  }

  @Test(arguments: 1...10 as ClosedRange<UInt64>)
  func faultsFindAChangeThatDeclaresNoVersion(seed: UInt64) async throws {
    struct Doubling: StateMachine, Codable {
      var value = 0
      mutating func apply(_ amount: Int, context: CommandContext) -> Int {
        value += 2 * amount
        return value
      }
    }
    let new = try TestCluster(seed: seed, node: Sum.node).withProgram {
      ReplicatedStateMachine(Doubling(), codec: .json, configuration: $0)
    }
    let error = await #expect(throws: SimulationError.self) {
      try await new.runWithFaults(rounds: 1) { node, _ in
        try await node.perform(1)
      } comparing: {
        try await $0.read { $0.value }
      }
    }
    #expect(error?.code == .diverged)
  }

  @Test func databaseKeepsItsVersionInAnotherCluster() throws {
    let storage = Storage()
    func makeCluster(seed: UInt64, adopting id: String?, retaining index: LogIndex? = nil) throws
      -> TestCluster<ReplicatedStateMachine<Database<Two>>>
    {
      try TestCluster(nodes: 1, seed: seed) {
        var configuration = $0
        configuration.adoptedCluster = id
        return Database<Two>(storage: storage, firstRetained: index).node(configuration)
      }
    }
    #expect(try makeCluster(seed: 1, adopting: "a").failure(of: 1).contains("database is empty"))
    try makeCluster(seed: 1, adopting: nil).perform(1, idempotencyKey: "a")
    let refusal = try makeCluster(seed: 2, adopting: "another").failure(of: 1)
    let id = try #require(refusal.split(separator: "\"").dropFirst().first)
    let original = storage.current
    let retaining = try makeCluster(seed: 4, adopting: String(id), retaining: 3)
    #expect(retaining.failure(of: 1).contains("so that firstRetainedIndex() returns nil"))
    #expect(storage.current == original)
    let cluster = try makeCluster(seed: 3, adopting: String(id))
    _ = try cluster.leader()
    cluster.cutPower(of: 1)
    storage.contents.withLock { $0 = original }
    try cluster.restart(1)
    try cluster.perform(1, idempotencyKey: "a")
    try cluster.perform(2)
    #expect(storage.current.events == ["migrate 2", "1 at 2", "2 at 2"])
  }

  // MARK: Old programs

  @Test(arguments: [nil, 3] as [NodeID?])
  func joinerWithAnOldProgramIsRefused(replacing replaced: NodeID?) async throws {
    let new = try TestCluster(node: Journal<Two>.node)
    let leader = new[try new.leader()]
    try new.withProgram(Journal<One>.node).join(4)
    let add: @Sendable () async throws -> Void = {
      try await leader.add(4, at: new.address(of: 4), replacing: replaced)
    }
    let message = await requestError { try await new.run(add) }?.message
    #expect(message?.contains("supports only version 1, but the cluster needs version 2") == true)
    #expect(try await new.run { try await leader.status()?.members.count } == 3)
    try new.restart(4)
    try await new.run(add)
  }

  @Test(arguments: ["log", "snapshot"])
  func oldProgramStopsAndTheNewOneContinues(source: String) async throws {
    let new = try TestCluster(node: Journal<Two>.node)
    try new.perform(2, on: 1)
    if source == "snapshot" { try await new.run { try await new[1].takeSnapshot() } }
    try new.withProgram(Journal<One>.node).restart(1)
    let expected =
      "the \(source) needs version 2 of the state machine, but this program supports only version 1"
    #expect(new.failure(of: 1).contains(expected))
    try new.restart(1)
    #expect(try new.read(on: 1) { $0.events } == ["migrate 2", "2 at 2"])
  }

  // MARK: Databases

  @Test func oldProgramLeavesANewerDatabaseUnchanged() throws {
    let storage = Storage()
    let new = try TestCluster(nodes: 1, node: DatabaseWithoutMigrations<Two>(storage: storage).node)
    #expect(try new.perform(2) == 2)
    let before = storage.current
    try new.withProgram(Database<One>(storage: storage).node).restart(1)
    #expect(new.failure(of: 1).contains("the database needs version 2"))
    #expect(storage.current == before)
  }

  @Test(arguments: [2, 3], [false, true])
  func interruptedMigrationContinuesAfterARestart(version: Int, isCommitted: Bool) throws {
    let storage = Storage()
    let old = try TestCluster(nodes: 1, node: Database<One>(storage: storage).node)
    let new = old.withProgram(Database<Three>(storage: storage).node)
    try old.perform(1)
    storage.faults.withLock { $0[version] = isCommitted ? .throwsAfterCommit : .throwsBeforeCommit }
    try new.restart(1)
    #expect(new.failure(of: 1).contains("the migration to version \(version) failed"))
    storage.faults.withLock { $0 = [:] }
    try new.restart(1)
    try new.perform(3)
    #expect(storage.current.events == ["1 at 1", "migrate 2", "migrate 3", "3 at 3"])
  }

  @Test func recoveredClusterRejectsAPartlyMigratedDatabase() throws {
    let (storage, recovered) = (Storage(), SimulatedDisk())
    let old = try TestCluster(nodes: 1, node: Database<One>(storage: storage).node)
    let new = old.withProgram(Database<Three>(storage: storage).node)
    try old.perform(1)
    old.kill(1)
    _ = try QuorumRecovery(from: old[diskOf: 1]).createCluster(
      1, at: old.address(of: 1), in: recovered, options: .small, seed: 9,
      reporter: StorageReporter(nil))
    storage.faults.withLock { $0[3] = .throwsBeforeCommit }
    for _ in 1...2 {
      try new.restart(1)
      #expect(new.failure(of: 1).contains("the migration to version 3 failed"))
    }
    new.kill(1)
    new[diskOf: 1] = recovered
    try new.restart(1)
    #expect(new.failure(of: 1).contains("has an unfinished upgrade"))
  }

  @Test func migrationMustSaveItsCheckpoint() throws {
    let storage = Storage()
    storage.faults.withLock { $0[2] = .omitsCheckpoint }
    let cluster = try TestCluster(nodes: 1, node: Database<Two>(storage: storage).node)
    #expect(cluster.failure(of: 1).contains("did not save its checkpoint"))
  }

  @Test func lostDatabaseIsRestoredAtItsOldVersionAndMigrated() async throws {
    let storage = Storage()
    let old = try TestCluster(nodes: 1, node: Database<Two>(storage: storage).node)
    let new = old.withProgram(Database<Three>(storage: storage).node)
    try old.perform(2)
    try await old.run { try await old[1].takeSnapshot() }
    try new.restart(1)
    try new.perform(3)
    new.kill(1)
    storage.contents.withLock { $0 = Storage.Contents() }
    try new.restart(1)
    _ = try new.leader()
    #expect(storage.restoredVersion.withLock { $0 } == 2)
    #expect(storage.current.events == ["migrate 2", "2 at 2", "migrate 3", "3 at 3"])
  }
}
