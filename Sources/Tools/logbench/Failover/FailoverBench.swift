// FailoverBench: how long a group has no leader after its leader was killed, as its clients see it.
//
// What must always hold: time runs from before the kill until another node has acknowledged a write that was asked for
// after it; then all three are there again.

import LogIO
import RESPCodec
import RaftClusterTools
import RaftLogToolSupport

struct FailoverBench {
  let workspace: Workspace
  let rounds: Int

  /// - Returns: milliseconds of each time.
  func measure(_ report: Report) throws -> [Double] {
    let path = try workspace.directory("group")
    let group = try LocalCluster(count: 3, in: path, program: ChildProcess.sibling("raftlog"))
    defer {
      group.end()
      workspace.discard("group")
    }
    return try (1...rounds).map { round in
      report.progress("failover: round \(round) of \(rounds)")
      return try blocking { try await Self.killLeader(of: group) }
    }
  }

  private static func killLeader(of group: LocalCluster) async throws -> Double {
    let leader = try await group.leader()
    let others = (1...group.count).filter { $0 != leader }
    var clients: [RESPClient] = []
    for node in others { clients.append(try await group.patientClient(of: node)) }
    for client in clients { try await write(client) }
    let start = Clock.nanoseconds
    try group.kill(leader)
    let took = try await withThrowingTaskGroup(of: Void.self) { tasks in
      for client in clients { tasks.addTask { try await write(client) } }
      try await tasks.next()
      tasks.cancelAll()
      return Double(Clock.nanoseconds - start) / 1e6
    }
    for client in clients { await client.close() }
    try group.start(leader)
    let returned = try await group.patientClient(of: leader)
    try await write(returned)
    await returned.close()
    return took
  }

  /// Asks until it is done. A node that knows no leader says so at once.
  @concurrent
  private static func write(_ client: RESPClient) async throws {
    while true {
      try Task.checkCancellation()
      if case .simple = try await client.send(["SET", "failover", "1"]) { return }
      try await Task.sleep(for: .milliseconds(1))
    }
  }
}
