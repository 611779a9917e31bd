import LogStorage
import RaftLogTesting
import SimulatedIO
import TestSupport
import Testing

/// Runs one program on the data of another whose `Codable` types differ.
@Suite struct JSONEvolutionTests {
  private struct Shelf: StateMachine, Codable {
    struct Command: Codable { var count: Int }
    var count = 0
    mutating func apply(_ command: Command, context: CommandContext) { count += command.count }
  }

  /// Adds optional fields, but forgets to declare a version.
  private struct UndeclaredShelf: StateMachine, Codable {
    struct Command: Codable {
      var count: Int
      var label: String?
    }
    var count = 0
    var label: String?
    mutating func apply(_ command: Command, context: CommandContext) {
      count += command.count
      label = command.label ?? label
    }
  }

  private struct ShelfWithDefault: StateMachine, Codable {
    var count = 0
    var deliveries = 0
    mutating func apply(_ command: Shelf.Command, context: CommandContext) {
      count += command.count
      deliveries += 1
    }
  }

  /// Writes a new field while version 1 is still active.
  private struct DeclaredShelf: StateMachine, Codable {
    static let supportedVersion = 2
    var count = 0
    var labels: [String]?
    mutating func apply(_ command: Shelf.Command, context: CommandContext) {
      count += command.count
      labels = labels ?? []
    }
  }

  private let directory = TemporaryDirectory()

  /// Runs a node that performs a command, and returns the state afterward.
  @discardableResult
  private func run<Machine: StateMachine & Codable & Sendable>(
    _ machine: Machine, _ command: Machine.Command, takesSnapshot: Bool = false
  ) async throws -> Machine where Machine.Command: Codable, Machine.Output == Void {
    let node = ReplicatedStateMachine(
      machine, codec: .json, configuration: .forTests(directory.path))
    return try await node.withRunning {
      try await node.perform(command)
      if takesSnapshot { try await node.takeSnapshot() }
      return try await node.read { $0 }
    }
  }

  @Test(arguments: [false, true]) func olderProgramHaltsAtAnUnknownField(inSnapshot: Bool)
    async throws
  {
    try await run(Shelf(), .init(count: 1))
    try await run(UndeclaredShelf(), .init(count: 2), takesSnapshot: inSnapshot)
    #expect(try await run(Shelf(), .init(count: 3)).count == 6)

    try await run(UndeclaredShelf(), .init(count: 4, label: "a"), takesSnapshot: inSnapshot)
    let error = await #expect(throws: NodeError.self) { try await run(Shelf(), .init(count: 0)) }
    #expect(error?.message.contains("does not know the field `label`") == true)
    let shelf = try await run(UndeclaredShelf(), .init(count: 5))
    #expect(shelf.count == 15 && shelf.label == "a")
  }

  /// Without a snapshot, the node restores the initial state from the first entry of its log.
  @Test(arguments: [false, true]) func addedPropertyIsNamed(takesSnapshot: Bool) async throws {
    try await run(Shelf(), .init(count: 1), takesSnapshot: takesSnapshot)
    let error = await #expect(throws: NodeError.self) {
      try await run(ShelfWithDefault(), .init(count: 0))
    }
    let message = try #require(error?.message)
    #expect(message.contains("`deliveries`") && message.contains("optional"))
    #expect(try await run(Shelf(), .init(count: 2)).count == 3)
  }

  @Test func snapshotThatCannotBeDecodedIsNotStored() async throws {
    struct Lossy: StateMachine, Codable {
      struct Unreadable: Codable {
        init() {}
        init(from decoder: any Decoder) throws { throw CancellationError() }
      }
      var values: [Unreadable] = []
      mutating func apply(_ command: Int, context: CommandContext) { values.append(Unreadable()) }
    }
    await #expect(throws: ReplicatedLogError.self) {
      try await run(Lossy(), 1, takesSnapshot: true)
    }
    #expect(try await run(Lossy(), 2).values.count == 2)
  }

  @Test func soleNodeCanGoBackFromAProgramThatCannotReplayItsLog() throws {
    struct Broken: StateMachine, Codable {
      static let supportedVersion = 2
      var count = 0
      func apply(_ command: String, context: CommandContext) {}
    }
    let old = try TestCluster(nodes: 1) {
      ReplicatedStateMachine(Shelf(), codec: .json, configuration: $0)
    }
    let new = old.withProgram { ReplicatedStateMachine(Broken(), codec: .json, configuration: $0) }
    try old.perform(.init(count: 1))
    try new.restart(1)
    new.advance(by: .seconds(2))
    #expect(!new.isUp(1))
    try old.restart(1)
    #expect(try old.read { $0.count } == 1)
  }

  @Test func nodeCanBeRolledBackAfterASnapshotOfTheNewerProgram() async throws {
    let old = try TestCluster { ReplicatedStateMachine(Shelf(), codec: .json, configuration: $0) }
    let new = old.withProgram {
      ReplicatedStateMachine(DeclaredShelf(), codec: .json, configuration: $0)
    }
    try old.perform(.init(count: 1))
    try new.restart(1)
    try new.perform(.init(count: 2), on: 1)
    #expect(try new.read(on: 1) { $0.labels } == [])
    try await new.run { try await new[1].takeSnapshot() }
    try old.restart(1)
    #expect(try old.read(on: 1) { $0.count } == 3)
  }

  @Test(arguments: [false, true])
  func olderFounderHaltsAtTheInitialValuesOfANewerOne(fromSnapshot: Bool) async throws {
    let new = try TestCluster {
      ReplicatedStateMachine(DeclaredShelf(labels: ["a"]), codec: .json, configuration: $0)
    }
    let old = new.withProgram { ReplicatedStateMachine(Shelf(), codec: .json, configuration: $0) }
    try old.restart(3)
    // Let the node found the cluster, but not lead it.
    while try !old[diskOf: 3].list().contains(where: { $0.name == "snapshot-0-0" }) {
      old.advance(by: .microseconds(100))
    }
    old.kill(3)
    for _ in 0..<(fromSnapshot ? 50 : 1) {
      let leader = try new.leader()
      try new.perform(.init(count: 1), on: leader)
      if fromSnapshot { try await new.run { _ = try await new[leader].takeSnapshot() } }
    }
    try old.restart(3)
    old.advance(by: .seconds(5))
    #expect("\(old[3].outcome as Any)".contains("does not know the field `labels`"))
    try new.restart(3)
    #expect(try new.read(on: 3) { $0.labels } == ["a"])
  }

  @Test(arguments: [(1, 1, false), (1, 2, true), (2, 2, false)])
  func snapshotOfANewerProgramMayHaveExtraFields(active: Int, writer: Int, isAccepted: Bool) {
    var reader = StateReader(Bytes(#"{"count":3,"label":"a"}"#), version: active)
    reader.writerVersion = writer
    var shelf = Shelf()
    try? shelf.restore(from: &reader)
    #expect(shelf.count == (isAccepted ? 3 : 0))
  }
}
