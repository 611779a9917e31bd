import LogFormat
import Raft
import RaftLog

extension TestCluster {
  private enum Fault: CaseIterable {
    case crash, powerFailure, restart, partition, heal, snapshots, leadershipTransfer
  }

  /// The state of the clients, which only the simulation's tasks access.
  private final class Load: @unchecked Sendable {
    var isRunning = false
    var successes = 0
    var lastError: (any Error)?
  }

  /// Runs a workload under random faults, and checks that all replicas have the same state and
  /// compute the same outputs.
  ///
  ///     let total = try await cluster.runWithFaults { node, random in
  ///       try await node.perform(.random(in: 1...10, using: &random))
  ///     } comparing: { node in
  ///       try await node.read { $0.value }
  ///     }
  ///
  /// In each round, clients call `workload` repeatedly while nodes crash, lose power, are
  /// partitioned, take snapshots and transfer leadership. The faults then end, and the states are
  /// compared. They are compared again after one node has restarted from a new snapshot. This finds
  /// state changes that are not deterministic and snapshots that omit part of the state.
  ///
  /// The output of each command is compared whenever a node applies or replays it: with `==`, or
  /// property by property if it is not `Equatable`.
  ///
  /// Nodes that run another program are upgraded during the first round; see `withProgram`.
  ///
  /// All replicas share one process, so a dependence on the host or on Swift's per-process hash
  /// seed can go unnoticed.
  ///
  /// - Parameters:
  ///   - rounds: The number of rounds, each with eight faults in about two simulated seconds.
  ///   - clients: The number of concurrent clients.
  ///   - workload: Makes one or a few requests to a random member. It may throw the errors that
  ///     faults and concurrent clients cause: `notLeader`, `unknownOutcome`, `unknownOutput`,
  ///     `stopped`, `overloaded`, `fenced`, `unexpectedIndex`, `trimmed` and
  ///     `inactiveVersion`.
  ///   - state: Reads everything that must be equal on all replicas.
  /// - Returns: The final state, for checking the application's own invariants.
  /// - Throws: `SimulationError`, which has the seed and the faults, if the replicas diverge, a
  ///   node fails, or the workload fails or hangs.
  @discardableResult
  public func runWithFaults<State: Equatable & Sendable>(
    rounds: Int = 5, clients: Int = 4,
    workload: @escaping @Sendable (Node, inout SimulationRandom) async throws -> Void,
    comparing state: @escaping @Sendable (Node) async throws -> State
  ) async throws -> State {
    guard rounds > 0, clients > 0 else {
      throw error(.invalidArgument, "rounds (\(rounds)) and clients (\(clients)) must be positive")
    }
    let load = Load()
    var result: State?
    outputs.setEnabled(true)
    defer { outputs.setEnabled(false) }
    for _ in 0..<rounds {
      result = try await run { [self] in
        do {
          let ids = try await anyNode(findLeader()).status()?.members.map(\.id) ?? nodes
          try await runRound(on: ids, clients: clients, load, workload)
          let final = try await verifyReplicas(ids, state)
          if let difference = outputs.firstDifference { throw error(.diverged, difference) }
          return final
        } catch let failure where !(failure is SimulationError) {
          throw nodeFailure
            ?? error(.workloadFailed, "the workload failed: \(failure)", cause: failure)
        }
      }
    }
    guard load.successes > 0, let result else {
      let message = "the workload never succeeded: \(load.lastError, default: "it did not run")"
      throw error(.workloadFailed, message, cause: load.lastError)
    }
    return result
  }

  private func runRound(
    on ids: [NodeID], clients: Int, _ load: Load,
    _ workload: @escaping @Sendable (Node, inout SimulationRandom) async throws -> Void
  ) async throws {
    load.isRunning = true
    try await withThrowingDiscardingTaskGroup { group in
      for _ in 0..<clients {
        group.addTask { [self] in
          var random = SimulationRandom(seed: world.nextRandom())
          while load.isRunning {
            do {
              if let id = ids.filter(runsThisProgram).randomElement(using: &random) {
                try await workload(self[id], &random)
                load.successes += 1
              }
            } catch let error as ReplicatedLogError where error.isExpectedUnderFaults {
              load.lastError = error
            }
            try await sleep(for: .milliseconds(Int.random(in: 1...40, using: &random)))
          }
        }
      }
      group.addTask { [self] in
        var random = SimulationRandom(seed: world.nextRandom())
        // Both programs run together for a while, before a snapshot can hide a difference.
        if let id = ids.first(where: needsUpgrade) {
          try inject(.restart, at: id, of: ids)
          try await sleep(for: .seconds(2))
        }
        for _ in 0..<8 {
          try await sleep(for: .microseconds(Int.random(in: 0...500_000, using: &random)))
          let id = ids.randomElement(using: &random)!
          try inject(Fault.allCases.randomElement(using: &random)!, at: id, of: ids)
        }
        try inject(.heal, at: ids[0], of: ids)
        for id in ids where needsUpgrade(id) { try inject(.restart, at: id, of: ids) }
        // Clients that were waiting for a leader complete their requests during this pause.
        try await sleep(for: .milliseconds(500))
        load.isRunning = false
      }
    }
  }

  private func inject(_ fault: Fault, at id: NodeID, of ids: [NodeID]) throws {
    if let nodeFailure { throw nodeFailure }
    let running = ids.filter(isUp).map(anyNode)
    switch fault {
    case .crash:
      record("node \(id) crashes")
      kill(id)
    case .powerFailure:
      record("node \(id) loses power")
      cutPower(of: id)
    case .restart:
      record("node \(id) restarts")
      try restart(id)
    case .partition:
      record("node \(id) is partitioned")
      heal()
      isolate(id)
    case .heal:
      record("all partitions heal and all stopped nodes restart")
      heal()
      for id in ids where !isUp(id) { try restart(id) }
    case .snapshots:
      record("all running nodes take two snapshots")
      for node in running {
        // The log keeps the entries after the previous snapshot, so only the second compacts it.
        start { [self] in
          try await node.takeSnapshot()
          try await sleep(for: .milliseconds(50))
          try await node.takeSnapshot()
        }
      }
    case .leadershipTransfer:
      record("leadership is transferred to node \(id)")
      for node in running {
        start {
          if try await node.status()?.role == .leader { try await node.transferLeadership(to: id) }
        }
      }
    }
  }

  private func record(_ fault: String) {
    faultLog.append("at \(world.now / 1_000_000) ms: \(fault)")
  }

  private func verifyReplicas<State: Equatable>(
    _ ids: [NodeID], _ state: (Node) async throws -> State
  ) async throws -> State {
    let before = try await commonState(of: ids, state)
    let id = ids[Int(world.nextRandom() % UInt64(ids.count))]
    record("node \(id) takes a snapshot and restarts")
    let snapshot = try await self[id].takeSnapshot()
    try restart(id)
    let after = try await commonState(of: ids, state)
    // A single node has no peer to compare with. Its restart adds only a no-op entry.
    if ids.count == 1, snapshot == before.index, after.index == snapshot + 1,
      after.state != before.state
    {
      throw divergence(
        (before.state, "before a restart"), (after.state, "after it"), at: snapshot)
    }
    return after.state
  }

  private func divergence(
    _ a: (state: Any, place: String), _ b: (state: Any, place: String), at index: LogIndex
  ) -> SimulationError {
    let details =
      Difference(a.state, b.state).map {
        "\($0.path) is \($0.first) \(a.place), but \($0.second) \(b.place)"
      } ?? "the state \(a.place) is not equal to the state \(b.place)"
    return error(
      .diverged,
      "divergence at or before index \(index): \(details); check that commands are deterministic "
        + "and that snapshots contain the entire state")
  }

  /// Reads every replica at the same index, and throws unless the states are equal.
  private func commonState<State: Equatable>(
    of ids: [NodeID], _ state: (Node) async throws -> State
  ) async throws -> (index: LogIndex, state: State) {
    while true {
      if let nodeFailure { throw nodeFailure }
      var indices: Set<LogIndex> = []
      var states: [State] = []
      do {
        for id in ids {
          // A request with an unknown outcome can still commit during the comparison.
          indices.insert(try await self[id].preparedRuntime.appliedState(.linearizable).index)
          states.append(try await state(self[id]))
          indices.insert(try await self[id].preparedRuntime.appliedState(.linearizable).index)
        }
      } catch let error as ReplicatedLogError where error.isExpectedUnderFaults {
        indices = []
      }
      if indices.count == 1, let index = indices.first {
        guard let other = states.firstIndex(where: { $0 != states[0] }) else {
          return (index, states[0])
        }
        throw divergence(
          (states[0], "on node \(ids[0])"), (states[other], "on node \(ids[other])"), at: index)
      }
      try await sleep(for: .milliseconds(100))
    }
  }
}

extension ReplicatedLogError {
  fileprivate var isExpectedUnderFaults: Bool {
    [
      .notLeader, .unknownOutcome, .unknownOutput, .stopped, .overloaded, .fenced, .unexpectedIndex,
      .trimmed, .inactiveVersion,
    ].contains(code)
  }
}
