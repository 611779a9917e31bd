import RaftLogTesting
import Testing

/// Tests `ReplicatedStateMachine` with state in memory, in a simulated cluster.
@Suite struct StateMachineTests {
  private let cluster: TestCluster<ReplicatedStateMachine<Sum>>

  init() throws { cluster = try TestCluster { Sum.node($0) } }

  @Test func idempotencyKeySurvivesSnapshotsAndRestarts() async throws {
    #expect(try cluster.perform(5, idempotencyKey: "a") == 5)
    #expect(try cluster.perform(1) == 6)
    for id in cluster.nodes {
      #expect(try cluster.perform(5, idempotencyKey: "a", on: id) == 5)
      try await cluster.run { try await cluster[id].takeSnapshot() }
      try cluster.restart(id)
      #expect(try cluster.perform(5, idempotencyKey: "a", on: id) == 5)
    }
    #expect(try cluster.read { $0.value } == 6)
  }

  /// Each `tick` kills the leader at a different stage of the command.
  @Test(arguments: 0..<20) func commandWithKeyIsRetriedAfterLeaderCrash(_ tick: Int) async throws {
    let node = cluster[try cluster.follower()]
    let leader = try cluster.leader()
    let command = cluster.start { try await node.perform(1, idempotencyKey: "a") }
    cluster.advance(by: .microseconds(100 * tick))
    cluster.kill(leader)
    #expect(try await cluster.run { try await command.value } == 1)
    #expect(try cluster.read { $0.value } == 1)
  }

  @Test func uncachedOutputDoesNotPermitASecondExecution() async throws {
    let cluster = try TestCluster(nodes: 1) {
      let codec = CommandCodec<Int, Int>(command: .json(Int.self), output: nil)
      return ReplicatedStateMachine(Sum(), codec: codec, configuration: $0)
    }
    #expect(try cluster.perform(1, idempotencyKey: "a") == 1)
    let error = await requestError { try cluster.perform(1, idempotencyKey: "a") }
    #expect(error?.code == .unknownOutput)
    #expect(try cluster.read { $0.value } == 1)
  }

  @Test func readThrowsTheErrorOfItsClosure() throws {
    struct Failure: Error {}
    #expect(throws: Failure.self) { try cluster.read { _ in throw Failure() } }
    #expect(try cluster.perform(1) == 1)
  }

  @Test func longReadOfACopyDoesNotDelayWrites() async throws {
    try await cluster.run {
      let node = cluster[1]
      try await node.perform(1)
      let values = try await node.readCopy { copy in
        [try await node.perform(1), copy.value]
      }
      #expect(values == [2, 1])
    }
  }

  @Test func localReadAfterARestartWithoutQuorumSeesCommittedState() async throws {
    for _ in 1...100 { try cluster.perform(1) }
    cluster.advance(by: .seconds(1))
    for id in cluster.nodes { cluster.cutPower(of: id) }
    try cluster.restart(1)
    let value = try await cluster.run {
      try await cluster[1].read(consistency: .local) { $0.value }
    }
    #expect(value == 100)
  }

  @Test func retainedCommandsAreReadableOnANewNode() async throws {
    /// Retains the commands from the last negative one onward.
    struct Tail: StateMachine, Codable {
      var firstRetainedIndex: LogIndex?

      mutating func apply(_ value: Int, context: CommandContext) -> LogIndex {
        if value < 0 { firstRetainedIndex = context.index }
        return context.index
      }
    }
    let cluster = try TestCluster(nodes: 1) {
      ReplicatedStateMachine(Tail(), codec: .json, configuration: $0)
    }
    try await cluster.run {
      var indices: [LogIndex] = []
      for value in 0..<60 {
        indices.append(try await cluster[1].perform(value == 30 ? -1 : value))
        if value > 57 { try await cluster[1].takeSnapshot() }
      }
      try cluster.join(2)
      try await cluster[1].add(2, at: cluster.address(of: 2))
      #expect(try await cluster[2].command(at: indices[31]) == 31)
      let error = await requestError { try await cluster[2].command(at: indices[29]) }
      #expect(error?.code == .trimmed && error?.firstIndex == indices[30])
    }
  }
}
