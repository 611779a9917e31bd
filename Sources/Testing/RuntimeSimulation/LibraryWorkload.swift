import LogBuffers
import LogFormat
import RaftLog
import RaftLogTesting
import RaftSimulation

/// Clients that call `ReplicatedLog` and `ClientSession` like an application that embeds a node.
struct LibraryWorkload: Workload {
  /// The command `KEY` increments a register, and `KEY VALUE` sets it. The output is the previous
  /// value, where 0 denotes an empty register.
  struct Registers: StateMachine {
    private(set) var values: [Int: Int] = [:]

    mutating func apply(_ entry: CommittedEntry) -> Int { execute(entry.payload) }

    private mutating func execute(_ command: Bytes) -> Int {
      let numbers = command.text.split(separator: " ").map { Int($0)! }
      let previous = values[numbers[0]] ?? 0
      values[numbers[0]] = numbers.count == 2 ? numbers[1] : previous + 1
      return previous
    }

    func capture() -> StateCapture {
      let commands = values.map { "\($0) \($1)" }.sorted()
      return { state in for command in commands { try state.write(record: Bytes(command)) } }
    }

    mutating func restore(_ state: inout StateReader) throws {
      values = [:]
      while let command = try state.readRecord() { _ = execute(command) }
    }
  }

  typealias Machine = SessionMachine<Registers>

  static func makeMachine() -> sending Machine { SessionMachine(Registers()) }

  static func value(of key: Int, in machine: Machine) -> UInt64? {
    machine.base.values[key].map(UInt64.init)
  }

  func runClient(on cluster: RuntimeCluster<Self>, _ random: inout SplitMix64) async {
    let (log, oracle) = (cluster.nodes[cluster.randomNode(&random)], cluster.oracle)
    if random.oneIn(2) { return await runSession(on: log, cluster, &random) }
    let calls = (0...random.next(below: 5)).map { _ in oracle.beginRandomCall(&random) }
    // Child tasks inherit the simulated executor.
    await withDiscardingTaskGroup { group in
      for call in calls { group.addTask { oracle.end(call, await perform(call, on: log)) } }
    }
  }

  func write(on node: NodeID, of cluster: RuntimeCluster<Self>) async -> Bool {
    (try? await cluster.nodes[node].openSession(timeout: .zero)) != nil
  }

  func disconnectClients(of node: NodeID) {}

  private func perform(_ call: RuntimeOracle.Call, on log: ReplicatedLog<Machine>) async
    -> RuntimeOracle.Outcome
  {
    do {
      if call.input == .read {
        return .completed(.value(try await log.read { Self.value(of: call.key, in: $0) }))
      }
      guard case .applied(let previous) = try await log.perform(call.command) else {
        preconditionFailure("a plain command produced the output of a session request")
      }
      return call.outcome(previous: previous)
    } catch {
      return error.outcome
    }
  }

  /// Opens a session and performs four writes. Each write is retried while its outcome is unknown,
  /// for at most five attempts.
  ///
  /// The timeouts are zero to disable the session's own retries, which wait on the real clock and
  /// would make the run nondeterministic.
  private func runSession(
    on log: ReplicatedLog<Machine>, _ cluster: RuntimeCluster<Self>, _ random: inout SplitMix64
  ) async {
    guard var session = try? await log.openSession(timeout: .zero) else { return }
    for _ in 0..<4 {
      let call = cluster.oracle.beginRandomCall(allowsRead: false, &random)
      var outcome = RuntimeOracle.Outcome.unknown
      for attempt in 0..<5 where outcome == .unknown {
        await cluster.pause(&random)
        do {
          if attempt == 0 {
            outcome = call.outcome(
              previous: try await session.perform(call.command, timeout: .zero))
          } else {
            cluster.oracle.count(.sessionRetry)
            outcome = call.outcome(previous: try await session.repeat(timeout: .zero))
          }
        } catch {
          outcome = error.outcome
        }
      }
      cluster.oracle.end(call, outcome)
    }
  }
}

extension RuntimeOracle.Call {
  fileprivate var command: Bytes {
    switch input {
    case .write(let value), .exchange(let value): Bytes("\(key) \(value)")
    case .increment: Bytes("\(key)")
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

extension ReplicatedLogError {
  fileprivate var outcome: RuntimeOracle.Outcome {
    code == .unknownOutcome || code == .unknownOutput ? .unknown : .rejected
  }
}
