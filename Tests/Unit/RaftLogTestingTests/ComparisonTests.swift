import RaftLogTesting
import Synchronization
import Testing

/// Tests `ClusterNode.verifyReplicas()`.
@Suite struct ComparisonTests {
  /// A table with one row per command, which a test can change behind the node's back.
  final class Table: PersistentStateMachine {
    enum Fault { case failsToCapture, failsToHash }

    struct Contents: Codable {
      var rows: [Int] = []
      var checkpoint: [Int: [UInt8]] = [:]
    }

    let contents = Mutex(Contents())
    let fault = Mutex<Fault?>(nil)
    /// The number of calls of `digest()`, and of the closures that it returned.
    let calls = Mutex((captures: 0, hashes: 0))

    func hasData() -> Bool { contents.withLock { !$0.rows.isEmpty } }

    func lastCheckpoint() -> Checkpoint? {
      Checkpoint(rows: contents.withLock { $0.checkpoint.map { .init(id: $0, value: $1) } })
    }

    func apply(_ batch: CommandBatch<Int, Int>) throws -> [Int] {
      let outputs = batch.map(\.command)
      let rows = try batch.checkpoint(outputs).rows(
        replacing: contents.withLock { $0.checkpoint[0] })
      contents.withLock { contents in
        contents.rows += outputs
        for row in rows { contents.checkpoint[row.id] = Array(row.value) }
      }
      return outputs
    }

    func snapshot() throws -> StateCapture {
      let json = try LogCodec.json(Contents.self).encode(contents.withLock { $0 })
      return { try $0.write(json) }
    }

    func restore(from reader: inout StateReader) throws {
      let restored = try LogCodec.json(Contents.self).decode(reader.readAll())
      contents.withLock { $0 = restored }
    }

    func digest() throws -> StateDigest {
      struct Unreadable: Error {}
      let (rows, fault) = (contents.withLock { $0.rows }, fault.withLock { $0 })
      calls.withLock { $0.captures += 1 }
      if fault == .failsToCapture { throw Unreadable() }
      return { [self] hasher in
        calls.withLock { $0.hashes += 1 }
        if fault == .failsToHash { throw Unreadable() }
        for row in rows { try hasher.combine(row) }
      }
    }
  }

  private let tables: [NodeID: Table] = [1: Table(), 2: Table(), 3: Table()]

  private func makeCluster() throws -> TestCluster<ReplicatedStateMachine<Table>> {
    let cluster = try TestCluster { [tables] in
      ReplicatedStateMachine(tables[$0.id]!, codec: .json, configuration: $0)
    }
    for row in 1...5 { try cluster.perform(row, idempotencyKey: "\(row)") }
    cluster.advance(by: .seconds(1))
    return cluster
  }

  @Test func memberThatRetainsOtherCommandsDiffers() async throws {
    struct Queue: StateMachine {
      let keepsAll: Bool
      var firstRetainedIndex: LogIndex?

      mutating func apply(_ command: Int, context: CommandContext) {
        if !keepsAll || firstRetainedIndex == nil { firstRetainedIndex = context.index }
      }
      func snapshot() -> StateCapture { { _ in } }
      func restore(from reader: inout StateReader) {}
      func digest() -> StateDigest { { _ in } }
    }
    let cluster = try TestCluster {
      ReplicatedStateMachine(Queue(keepsAll: $0.id == 2), codec: .json, configuration: $0)
    }
    for command in 1...3 { try cluster.perform(command) }
    #expect(try await cluster.run { try await cluster[1].verifyReplicas() }.differing == [2])
  }

  @Test func changedRowIsReportedUntilAllMembersAgree() async throws {
    let cluster = try makeCluster()
    func reports() async throws -> Set<[NodeID]> {
      cluster.advance(by: .seconds(1))
      var reports: Set<[NodeID]> = []
      for id in cluster.nodes where cluster.isUp(id) {
        reports.insert(try await cluster.status(of: id).differingReplicas)
      }
      return reports
    }
    tables[2]!.contents.withLock { $0.rows[3] = 0 }
    for id in cluster.nodes {
      let result = try await cluster.verify(on: id)
      #expect(result.agreeing == [1, 3] && result.differing == [2] && result.unanswered.isEmpty)
    }
    #expect(try await reports() == [[2]])
    #expect(try cluster.perform(6, on: 2) == 6)

    cluster.kill(2)
    let incomplete = try await cluster.verify(on: cluster.leader())
    #expect(incomplete.agreeing == [1, 3] && Array(incomplete.unanswered.keys) == [2])
    #expect(try await reports() == [[2]])

    tables[2]!.contents.withLock { $0.rows[3] = 4 }
    try cluster.restart(2)
    #expect(try await cluster.verify(on: cluster.leader()).isConsistent)
    #expect(try await reports() == [[]])
  }

  /// The slow member applies the entry in one batch with the commands before and after it.
  @Test func stateIsCapturedExactlyAtTheEntry() async throws {
    let cluster = try makeCluster()
    let leader = try cluster.leader()
    cluster.stall(.stateMachine, of: try cluster.follower(), for: .seconds(2))
    cluster.start { for row in 0..<200 { try await cluster[leader].perform(row) } }
    cluster.advance(by: .milliseconds(20))
    let result = try await cluster.verify(on: leader)
    #expect(result.agreeing == [1, 2, 3])
    #expect(try await cluster.status(of: leader).commit > result.index + 10)
  }

  @Test func slowDigestDelaysNoWriteAndIsAwaited() async throws {
    let cluster = try makeCluster()
    let leader = try cluster.leader()
    cluster.stall(.digest, of: leader, for: .seconds(20))
    let comparison = cluster.start { try await cluster[leader].verifyReplicas() }
    cluster.advance(by: .seconds(1))
    try cluster.perform(6, on: leader)
    try await cluster.run { try await cluster[leader].takeSnapshot() }
    #expect(tables[leader]!.calls.withLock { $0 } == (1, 0))
    #expect(try await cluster.run { try await comparison.value }.isConsistent)
  }

  @Test func blockedDigestIsAbandoned() async throws {
    let cluster = try makeCluster()
    cluster.stall(.digest, of: 3, for: .seconds(80))
    let result = try await cluster.verify(on: 1)
    #expect(result.agreeing == [1, 2] && result.unanswered[3]?.contains("no progress") == true)
    cluster.advance(by: .seconds(25))
    #expect(tables[3]!.calls.withLock { $0 } == (1, 0))
  }

  @Test(arguments: [Table.Fault.failsToCapture, .failsToHash])
  func failingDigestStopsNoNode(_ fault: Table.Fault) async throws {
    let cluster = try makeCluster()
    tables[1]!.fault.withLock { $0 = fault }
    let result = try await cluster.verify(on: 1)
    #expect(result.agreeing == [2, 3] && result.unanswered[1]?.contains("Unreadable") == true)
    #expect(try cluster.perform(6, on: 1) == 6)
  }

  @Test func memberThatRestartsAfterTheEntrySaysSo() async throws {
    let cluster = try makeCluster()
    let (leader, follower) = (try cluster.leader(), try cluster.follower())
    cluster.stall(.digest, of: follower, for: .seconds(20))
    let comparison = cluster.start { try await cluster[leader].verifyReplicas() }
    cluster.advance(by: .seconds(1))
    try cluster.restart(follower)
    let result = try await cluster.run { try await comparison.value }
    #expect(result.differing.isEmpty && result.unanswered[follower]?.contains("restarted") == true)
  }

  @Test func memberWithoutALeaderSaysSo() async throws {
    let cluster = try makeCluster()
    let (leader, follower) = (try cluster.leader(), try cluster.follower())
    cluster.host(of: leader).stallLink(to: follower, until: 100_000_000_000)
    let (start, result) = (cluster.now, try await cluster.verify(on: 6 - leader - follower))
    #expect(result.agreeing.count == 2 && result.unanswered[follower]?.contains("noQuorum") == true)
    #expect(cluster.now - start < .seconds(10))
  }

  @Test func replayCapturesNothing() async throws {
    let cluster = try makeCluster()
    #expect(try await cluster.verify(on: 1).isConsistent)
    tables[3]!.contents.withLock { $0 = Table.Contents() }
    try cluster.restart(3)
    try cluster.perform(6, on: 3)
    #expect(tables[3]!.contents.withLock { $0.rows } == [1, 2, 3, 4, 5, 6])
    #expect(tables[3]!.calls.withLock { $0 } == (1, 1))
  }

  @Test func concurrentCallsShareComparisons() async throws {
    let cluster = try makeCluster()
    let calls = (0..<300).map { i in
      cluster.start { try await cluster[NodeID(1 + i % 3)].verifyReplicas() }
    }
    calls[5].cancel()
    for (i, call) in calls.enumerated() where i != 5 {
      #expect(try await cluster.run { try await call.value }.isConsistent)
    }
    #expect(tables[1]!.calls.withLock { $0.captures } <= 6)
  }

  @Test func stateMachineWithoutADigestIsAnError() async throws {
    let cluster = try TestCluster {
      ReplicatedStateMachine(
        RandomFaultTests.Faulty(bug: .dependsOnNode, id: $0.id), codec: .json, configuration: $0)
    }
    let error = await #expect(throws: ReplicatedLogError.self) {
      try await cluster.verify(on: cluster.leader())
    }
    #expect(error?.code == .invalidRequest && error?.message.contains("digest()") == true)
  }

  @Test func plainLogsAgreeAlthoughTheyAreCompactedDifferently() async throws {
    let cluster = try TestCluster { ReplicatedLog(configuration: $0) }
    let (leader, follower) = (try cluster.leader(), try cluster.follower())
    let log = cluster[leader]
    _ = cluster.host(of: follower).execute {
      _ = cluster[follower].preparedRuntime.pinEntries(from: 1)
    }
    try await cluster.run {
      var indices: [LogIndex] = []
      for key in 0..<30 { indices.append(try await log.append(Blobs.set(key))) }
      try await log.trim(before: indices[20])
      try await log.takeSnapshot()
    }
    cluster.advance(by: .seconds(1))
    let compacted = try await cluster.status(of: leader).compacted
    #expect(try await cluster.verify(on: follower).isConsistent)
    #expect(try await cluster.status(of: follower).compacted < compacted)
  }

  /// Row 1 of the checkpoint has the first key at offset 17, and its output at offset 19.
  @Test(arguments: [(17, [3]), (19, [])] as [(Int, [NodeID])])
  func idempotencyKeysAreComparedWithoutOutputs(_ offset: Int, _ differing: [NodeID]) async throws {
    let cluster = try makeCluster()
    cluster.kill(3)
    tables[3]!.contents.withLock { $0.checkpoint[1]![offset] = UInt8(ascii: "9") }
    try cluster.restart(3)
    let result = try await cluster.verify(on: cluster.leader())
    #expect(result.differing == differing && result.unanswered.isEmpty)
  }

  /// A state machine whose digest is the version of its program.
  struct Versioned: StateMachine {
    @TaskLocal static var supportedVersion = 1
    let program: Int

    func apply(_ command: Int, context: CommandContext) {}
    func migrate(to version: Int) {}
    func snapshot() -> StateCapture { { _ in } }
    func restore(from reader: inout StateReader) {}
    func digest() -> StateDigest { { [program] in try $0.combine(program) } }
  }

  @Test func changedDigestOfANewerProgramIsNoDifference() async throws {
    let cluster = try TestCluster { configuration in
      let program = configuration.id == 1 ? 2 : 1
      return Versioned.$supportedVersion.withValue(program) {
        ReplicatedStateMachine(
          Versioned(program: program), codec: .json, configuration: configuration)
      }
    }
    _ = try cluster.leader()
    let result = try await cluster.verify(on: 1)
    #expect(result.agreeing == [2, 3] && result.unanswered[1]?.contains("version 2") == true)
  }
}

extension TestCluster {
  fileprivate func verify(on node: NodeID) async throws -> ReplicaComparison {
    try await run { try await self[node].verifyReplicas() }
  }

  fileprivate func stall(_ lane: HostLane, of node: NodeID, for duration: Duration) {
    host(of: node).stall(lane, until: UInt64((now + duration) / .nanoseconds(1)))
  }
}
