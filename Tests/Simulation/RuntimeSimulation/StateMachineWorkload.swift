import LogFormat
import RaftLog
import RaftLogTesting
import RaftSimulation

/// Clients that call a `ReplicatedStateMachine` with integer registers.
struct StateMachineWorkload<Machine: StateMachineProtocol>: Workload, @unchecked Sendable
where Machine.Command == [Int], Machine.Output == Int {
  typealias Node = ReplicatedStateMachine<Machine>

  private let programs: Programs
  private let create: (NodeConfiguration) -> Node
  let readRegisters: (Node, ReadConsistency) async throws -> Registers
  let observeRegisters: (Node) -> StateUpdates<Registers>
  private let origin = Origin()

  /// The `Registers.origin` that every read must see, once it is known.
  private final class Origin {
    var value: Int?
    var databases: [NodeID: RegisterDatabase] = [:]
  }

  /// Passes a different initial state at each start of each node.
  init(_ programs: Programs) where Machine == Registers {
    self.programs = programs
    var initial = Registers()
    create = {
      initial.origin += 1
      return Node(initial, codec: Registers.codec, configuration: $0)
    }
    readRegisters = { try await $0.read(consistency: $1) { $0 } }
    observeRegisters = { $0.observe { $0 } }
  }

  /// Keeps a database for each node. A restart undoes some of its transactions, or all of them. A
  /// sole founder has data, which it gets back until a read has proved the adoption.
  init(_ programs: Programs, seed: UInt64) where Machine == RegisterDatabase {
    self.programs = programs
    var random = SplitMix64(seed: seed)
    create = { [origin] configuration in
      let adopts =
        configuration.group == nil && configuration.join.isEmpty && configuration.members.count == 1
      let database =
        (random.oneIn(8) ? nil : origin.databases[configuration.id])
        ?? RegisterDatabase(origin: adopts && origin.value == nil ? 1 : 0)
      database.rollBack(random.next(below: 4))
      origin.databases[configuration.id] = database
      return Node(database, codec: Registers.codec, configuration: configuration)
    }
    readRegisters = { try await $0.read(consistency: $1) { $0.registers } }
    observeRegisters = { $0.observe { $0.registers } }
  }

  /// Reads a node, and checks that its state descends from the cluster's initial state.
  private func read(
    _ node: Node, _ oracle: RuntimeOracle, consistency: ReadConsistency = .linearizable
  ) async throws -> Registers {
    let registers = try await readRegisters(node, consistency)
    if registers.version < programs.versionMin {
      oracle.recordViolation("a read saw version \(registers.version), which no program has")
    }
    if let known = exchange(&origin.value, with: registers.origin), known != registers.origin {
      oracle.recordViolation("reads saw the initial states \(known) and \(registers.origin)")
    }
    return registers
  }

  func makeNode(_ configuration: NodeConfiguration) -> Node {
    programs.start(configuration.id) { create(configuration) }
  }

  /// Deletes the database of a node whose directory is new.
  func deleteDatabase(of node: NodeID) { origin.databases[node] = nil }

  /// Applies the remedy of the backup guide, if the node has refused a database that a crash left just
  /// as the snapshot of the old cluster had filled it. The old cluster's own database looks the same.
  func deleteRestoredDatabase(of node: NodeID, after error: any Error) -> Bool {
    guard (error as? NodeError)?.code == .foreignDatabase,
      origin.databases[node]?.isRestored == true
    else { return false }
    deleteDatabase(of: node)
    return true
  }

  func excuses(_ error: any Error, of node: NodeID) -> Bool { programs.excuses(error, of: node) }

  func checkIdleCluster(_ cluster: RuntimeCluster<Self>) throws {
    try programs.checkActiveVersion(of: cluster)
  }

  func runClient(on cluster: RuntimeCluster<Self>, _ random: inout SplitMix64) async {
    if random.oneIn(8) { return await followWrite(on: cluster, &random) }
    if random.oneIn(2) { return await writeWithRetries(on: cluster, &random) }
    let (node, oracle) = (cluster.nodes[cluster.randomNode(&random)], cluster.oracle)
    let calls = (0...random.next(below: 5)).map { _ in oracle.beginRandomCall(&random) }
    // Child tasks inherit the simulated executor.
    await withDiscardingTaskGroup { group in
      for call in calls {
        group.addTask { oracle.end(call, await perform(call, on: node, oracle)) }
      }
      group.addTask { _ = try? await read(node, oracle, consistency: .local) }
    }
  }

  func write(on node: NodeID, of cluster: RuntimeCluster<Self>) async -> Bool {
    (try? await cluster.nodes[node].perform([-1])) != nil
  }

  func delete(on node: NodeID, of cluster: RuntimeCluster<Self>) async -> Bool {
    (try? await cluster.nodes[node].perform([-1, 0])) != nil
  }

  func readState(of node: Node, _ oracle: RuntimeOracle) async throws -> [UInt64?] {
    var versionSum = 0
    let values = try await oracle.readAllKeys { keys in
      let registers = try await read(node, oracle)
      versionSum = registers.versionSum
      return keys.map { registers.values[$0].map(UInt64.init) }
    }
    return values + [UInt64(versionSum)]
  }

  func perform(
    _ call: RuntimeOracle.Call, key: String? = nil, on node: Node, _ oracle: RuntimeOracle
  ) async
    -> RuntimeOracle.Outcome
  {
    do {
      if call.input == .read {
        return .completed(.value(try await read(node, oracle).values[call.key].map(UInt64.init)))
      }
      return call.outcome(previous: try await node.perform(call.command, idempotencyKey: key))
    } catch {
      let isUncertain = call.input != .read && (error as! ReplicatedLogError).mayHaveTakenEffect
      return isUncertain ? .unknown : .rejected
    }
  }

  /// Sends a write with an idempotency key to five random nodes. All outputs must be equal.
  private func writeWithRetries(on cluster: RuntimeCluster<Self>, _ random: inout SplitMix64) async
  {
    let oracle = cluster.oracle
    let call = oracle.beginRandomCall(allowsRead: false, &random)
    let key = "\(random.next())"
    var result = RuntimeOracle.Outcome.rejected
    for _ in 0..<5 {
      if result == .unknown { oracle.count(.retry) }
      let node = cluster.nodes[cluster.randomNode(&random)]
      let attempt = await perform(call, key: key, on: node, oracle)
      switch (result, attempt) {
      case (.completed, .completed) where result != attempt:
        oracle.recordViolation("idempotency key \(key) returned \(result) and then \(attempt)")
      case (.completed, _), (_, .rejected): break
      default: result = attempt
      }
      if case .completed = result, !random.oneIn(3) { break }
      await cluster.pause(&random)
    }
    oracle.end(call, result)
  }
}

extension RuntimeOracle.Call {
  fileprivate var command: [Int] {
    switch input {
    case .write(let value), .exchange(let value): [key, Int(value)]
    case .increment: [key]
    case .read, .compareAndSet: preconditionFailure("\(input) has no command")
    }
  }

  fileprivate func outcome(previous: Int) -> RuntimeOracle.Outcome {
    switch input {
    case .write: .completed(.written)
    case .increment: .completed(.value(UInt64(previous + 1)))
    default: .completed(.value(previous == 0 ? nil : UInt64(previous)))
    }
  }
}
