import LogFormat
import Raft
import RaftLog
import RaftLogTesting
import RaftSimulation

extension RuntimeCluster {
  private static var livenessTimeout: Duration { .seconds(60) }

  /// Ends the faults. All requests must then complete, and all members must reach the same state.
  func converge() throws {
    oracle.note("liveness phase")
    heal()
    try waitForTasks()
    tasks.start("convergence check") { [self] in
      let deadline = nodes.now + Self.livenessTimeout / 2
      while oracle.result.violation == nil, let obstacle = await checkConvergence() {
        if nodes.now > deadline { oracle.recordViolation("no convergence: \(obstacle)") }
        await tasks.sleep(for: .milliseconds(100))
      }
    }
    try waitForTasks()
  }

  private func waitForTasks() throws {
    try advance(to: nodes.now + Self.livenessTimeout) {
      tasks.unfinished.isEmpty && nodes.nodes.allSatisfy(nodes.isUp)
    }
    guard !tasks.unfinished.isEmpty else { return }
    oracle.recordViolation("requests never completed: \(tasks.unfinished.joined(separator: ", "))")
  }

  /// Writes through every member, and adds a read of every key on every member to the history.
  ///
  /// - Returns: The reason why the cluster has not converged, or nil if it has.
  private func checkConvergence() async -> String? {
    guard let leader = lastLeader, let status = try? await nodes[leader].status(),
      status.role == .leader
    else { return "there is no leader" }
    let members = status.configuration.configuration.members
    for member in members {
      guard member.suffrage == .voter || member.suffrage == .learner else {
        return "node \(member.id) is still \(member.suffrage)"
      }
      guard await workload.write(on: member.id, of: self) else {
        return "node \(member.id) does not accept writes"
      }
    }
    var states: Set<[UInt64?]> = []
    for member in members {
      let calls = oracle.keys.map { oracle.begin(.read, key: $0) }
      let values = try? await nodes[member.id].read { machine in
        calls.map { Clients.value(of: $0.key, in: machine) }
      }
      guard let values else { return "node \(member.id) does not serve reads" }
      for (call, value) in zip(calls, values) { oracle.end(call, .completed(.value(value))) }
      states.insert(values)
    }
    return states.count == 1 ? nil : "the members have different values"
  }
}
