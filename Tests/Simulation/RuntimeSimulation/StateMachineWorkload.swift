import LogFormat
import RaftLog
import RaftLogTesting
import RaftSimulation

/// Clients that call a `ReplicatedStateMachine` with integer registers.
struct StateMachineWorkload<Machine: StateMachineProtocol>: Workload, @unchecked Sendable
where Machine.Command == [Int], Machine.Output == Int {
  typealias Node = ReplicatedStateMachine<Machine>

  private let create: (NodeConfiguration) -> Node
  private let read: (Node) async throws -> Registers

  init() where Machine == Registers {
    create = { Node(Registers(), codec: Registers.codec, configuration: $0) }
    read = { try await $0.read { $0 } }
  }

  /// Keeps a database for each node. A restart undoes some of its transactions, or all of them.
  init(seed: UInt64) where Machine == RegisterDatabase {
    var random = SplitMix64(seed: seed)
    var databases: [NodeID: RegisterDatabase] = [:]
    create = { configuration in
      let database = (random.oneIn(8) ? nil : databases[configuration.id]) ?? RegisterDatabase()
      database.rollBack(random.next(below: 4))
      databases[configuration.id] = database
      return Node(database, codec: Registers.codec, configuration: configuration)
    }
    read = { try await $0.read { $0.registers } }
  }

  func makeNode(_ configuration: NodeConfiguration) -> Node { create(configuration) }

  func runClient(on cluster: RuntimeCluster<Self>, _ random: inout SplitMix64) async {
    if random.oneIn(2) { return await writeWithRetries(on: cluster, &random) }
    let (node, oracle) = (cluster.nodes[cluster.randomNode(&random)], cluster.oracle)
    let calls = (0...random.next(below: 5)).map { _ in oracle.beginRandomCall(&random) }
    // Child tasks inherit the simulated executor.
    await withDiscardingTaskGroup { group in
      for call in calls { group.addTask { oracle.end(call, await perform(call, on: node)) } }
    }
  }

  func write(on node: NodeID, of cluster: RuntimeCluster<Self>) async -> Bool {
    (try? await cluster.nodes[node].perform([-1])) != nil
  }

  func delete(on node: NodeID, of cluster: RuntimeCluster<Self>) async -> Bool {
    (try? await cluster.nodes[node].perform([-1, 0])) != nil
  }

  func readState(of node: Node, _ oracle: RuntimeOracle) async throws -> [UInt64?] {
    try await oracle.readAllKeys { keys in
      let registers = try await read(node)
      return keys.map { registers.values[$0].map(UInt64.init) }
    }
  }

  private func perform(_ call: RuntimeOracle.Call, key: String? = nil, on node: Node) async
    -> RuntimeOracle.Outcome
  {
    do {
      if call.input == .read {
        return .completed(.value(try await read(node).values[call.key].map(UInt64.init)))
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
      let attempt = await perform(call, key: key, on: cluster.nodes[cluster.randomNode(&random)])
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
