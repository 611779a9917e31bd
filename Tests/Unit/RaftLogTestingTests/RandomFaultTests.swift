import RaftLogTesting
import Synchronization
import Testing

@Suite struct RandomFaultTests {
  /// A sum with a selectable bug.
  struct Faulty: StateMachine {
    enum Bug { case dependsOnNode, incompleteSnapshot, throwsFromApply }
    struct Failure: Error {}

    let bug: Bug
    let id: NodeID
    var value = 0

    mutating func apply(_ amount: Int, context: CommandContext) throws {
      if bug == .throwsFromApply, value > 20 { throw Failure() }
      value += bug == .dependsOnNode ? amount * Int(id) : amount
    }

    func snapshot() -> StateCapture { { [value] in try $0.write("\(value)".utf8) } }

    mutating func restore(from reader: inout StateReader) throws {
      if bug != .incompleteSnapshot { value = Int(try reader.readAll().text)! }
    }
  }

  private func failure(_ bug: Faulty.Bug, nodes: Int = 3, seed: UInt64) async throws
    -> SimulationError
  {
    let cluster = try TestCluster(nodes: nodes, seed: seed) {
      ReplicatedStateMachine(Faulty(bug: bug, id: $0.id), codec: .json, configuration: $0)
    }
    return try await #require(throws: SimulationError.self) {
      try await cluster.runWithFaults { node, random in
        try await node.perform(.random(in: 1...3, using: &random))
      } comparing: {
        try await $0.read { $0.value }
      }
    }
  }

  @Test(arguments: [1, 3] as [Int], [1, 2] as [UInt64])
  func correctStateMachinePasses(_ nodes: Int, _ seed: UInt64) async throws {
    let cluster = try TestCluster(nodes: nodes, seed: seed) { Sum.node($0) }
    let counts = Mutex((started: 0, acknowledged: 0))
    let total = try await cluster.runWithFaults(rounds: 2) { node, _ in
      counts.withLock { $0.started += 1 }
      try await node.perform(1)
      counts.withLock { $0.acknowledged += 1 }
    } comparing: {
      try await $0.read { $0.value }
    }
    let (started, acknowledged) = counts.withLock { $0 }
    #expect(0 < acknowledged && acknowledged <= total && total <= started)
    #expect(acknowledged < started, "the faults did not affect any request")
  }

  @Test func plainLogPasses() async throws {
    let cluster = try TestCluster { ReplicatedLog(codec: .json(Int.self), configuration: $0) }
    let entries = try await cluster.runWithFaults(rounds: 2) { log, random in
      let index = try await log.append(.random(in: 1...1000, using: &random))
      if index.isMultiple(of: 20) { try await log.trim(before: index - 15) }
    } comparing: {
      try await $0.entries().reduce(into: []) { $0.append($1) }
    }
    #expect(entries.count > 1 && entries[0].index > 2)
  }

  @Test(arguments: [Faulty.Bug.dependsOnNode, .incompleteSnapshot], [3, 4] as [UInt64])
  func divergenceIsReportedReproducibly(_ bug: Faulty.Bug, _ seed: UInt64) async throws {
    let error = try await failure(bug, seed: seed)
    #expect(error.code == .diverged && error.seed == seed && !error.faults.isEmpty)
    #expect(error.description.hasPrefix("seed \(seed): "))
    #expect(try await failure(bug, seed: seed).description == error.description)
  }

  /// The state is the same on all nodes, and so is a set in the output, whatever its order.
  struct Echo: StateMachine {
    struct Output: Codable { let items: Set<Int>, node: NodeID }

    /// Local to the node, because snapshots omit it.
    let id: NodeID

    func snapshot() -> StateCapture { { _ in } }
    func restore(from reader: inout StateReader) {}

    func apply(_ count: Int, context: CommandContext) -> Output {
      Output(items: Set(0..<count), node: id)
    }
  }

  @Test(arguments: [false, true]) func outputsAreCompared(dependOnNode: Bool) async throws {
    let cluster = try TestCluster {
      ReplicatedStateMachine(Echo(id: dependOnNode ? $0.id : 0), codec: .json, configuration: $0)
    }
    do {
      try await cluster.runWithFaults(rounds: 1) { node, _ in
        try await node.perform(20)
      } comparing: { _ in
        true
      }
      #expect(!dependOnNode)
    } catch let error as SimulationError {
      #expect(dependOnNode && error.code == .diverged && error.message.contains("output.node is"))
    }
  }

  @Test func outputsAreComparedAcrossPrograms() async throws {
    let old = try TestCluster {
      ReplicatedStateMachine(Echo(id: 1), codec: .json, configuration: $0)
    }
    let new = old.withProgram {
      ReplicatedStateMachine(Echo(id: 2), codec: .json, configuration: $0)
    }
    let error = await #expect(throws: SimulationError.self) {
      try await new.runWithFaults(rounds: 1) { node, _ in
        try await node.perform(1)
      } comparing: { _ in
        true
      }
    }
    #expect(error?.code == .diverged)
  }

  @Test func outputsOfDifferentTypesAreComparedByStructure() {
    enum Old { case done, total(sum: Int) }
    enum New { case done, undone, total(sum: Int, note: String?) }
    #expect(Difference(Old.done, New.done) == nil)
    #expect(Difference(Old.done, New.undone) != nil)
    #expect(Difference(Old.total(sum: 1), New.total(sum: 1, note: nil)) == nil)
    #expect(Difference(Old.total(sum: 1), New.total(sum: -1, note: nil))?.second == "-1")
  }

  @Test func differenceIsFoundInValuesThatAreStoredInObjects() {
    class Base { var id = 0 }
    final class Link: Base { weak var next: Link? }
    func ring(_ id: Int) -> Link {
      let link = Link()
      (link.id, link.next) = (id, link)
      return link
    }
    #expect(Difference(ring(1), ring(1)) == nil)
    #expect(Difference(ring(1), ring(2))?.path == "state.id")
    #expect(Difference(Bytes("a"), Bytes("b")) != nil)
    #expect(Difference((Bytes("a"), Double.nan), (Bytes("b"), Double.nan)) != nil)
    #expect(Difference((Bytes("a"), Double.nan), (Bytes("a"), Double.nan)) == nil)
  }

  @Test func differenceNamesTheFirstField() {
    struct State: Equatable { var locks: [String: [Int]] }
    let common = State(locks: ["a": [1], "b": [1, 2]])
    let changed = Difference(common, State(locks: ["a": [1], "b": [1, 3]]))
    #expect(
      [changed?.path, changed?.first, changed?.second] == [#"state.locks["b"][1]"#, "2", "3"])
    #expect(Difference(common, State(locks: ["b": [1, 2]]))?.second == "nothing")
    #expect(Difference(common, common) == nil)
  }

  @Test func incompleteSnapshotIsFoundOnASingleNode() async throws {
    #expect(try await failure(.incompleteSnapshot, nodes: 1, seed: 1).code == .diverged)
  }

  @Test func nodeFailureIsReported() async throws {
    let error = try await failure(.throwsFromApply, seed: 1)
    #expect(error.code == .nodeFailed && error.underlyingError is NodeError)
  }

  @Test(arguments: [false, true]) func failingWorkloadIsReported(isTolerated: Bool) async throws {
    let cluster = try TestCluster { Sum.node($0) }
    let error = await #expect(throws: SimulationError.self) {
      try await cluster.runWithFaults(rounds: 1) { node, _ in
        try await node.perform(1, idempotencyKey: isTolerated ? nil : "", fence: 999)
      } comparing: {
        try await $0.read { $0.value }
      }
    }
    #expect(error?.code == .workloadFailed)
    #expect(error?.message.contains("never succeeded") == isTolerated)
  }
}
