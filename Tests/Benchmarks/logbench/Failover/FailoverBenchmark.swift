import RESPCodec
import RaftClusterTools
import RaftLogToolSupport

/// Measures leader failover as clients observe it.
///
/// The time runs from just before the leader is killed until another node acknowledges a write sent
/// after the kill. The old leader is then restarted, so every round begins with three nodes.
struct FailoverBenchmark {
  let workspace: Workspace
  let rounds: Int

  /// Returns the failover time of each round, in milliseconds.
  func measure() throws -> [Double] {
    try DaemonCluster.run(in: workspace) { cluster in
      var times: [Double] = []
      try ProgressLine.rounds(rounds, of: "failover") {
        times.append(try blocking { try await Self.killLeader(of: cluster.nodes) })
      }
      return times
    }
  }

  private static func killLeader(of cluster: LocalCluster) async throws -> Double {
    let leader = try await cluster.leader()
    let followers = (1...cluster.count).filter { $0 != leader }
    var clients: [RESPClient] = []
    for node in followers { clients.append(try await cluster.waitForClient(of: node)) }
    for client in clients { try await write(client) }
    // A node that has just started does not vote, in case it had granted a lease.
    try await Task.sleep(for: .milliseconds(200))
    let start = Clock.nanoseconds
    try cluster.kill(leader)
    let milliseconds = try await withThrowingTaskGroup(of: Void.self) { tasks in
      for client in clients { tasks.addTask { try await write(client) } }
      try await tasks.next()
      tasks.cancelAll()
      return Double(Clock.nanoseconds - start) / 1e6
    }
    for client in clients { await client.close() }
    try cluster.start(leader)
    let restartedClient = try await cluster.waitForClient(of: leader)
    try await write(restartedClient)
    await restartedClient.close()
    return milliseconds
  }

  /// Retries a write until it succeeds. Pauses between attempts, because a node with no known
  /// leader rejects writes immediately.
  @concurrent
  private static func write(_ client: RESPClient) async throws {
    while true {
      try Task.checkCancellation()
      if case .simple = try await client.send(["SET", "failover", "1"]) { return }
      try await Task.sleep(for: .milliseconds(1))
    }
  }
}
