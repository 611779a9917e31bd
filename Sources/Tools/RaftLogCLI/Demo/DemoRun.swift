import RESPCodec
import RaftClusterTools
import RaftLogToolSupport
import Synchronization

/// Appends the input, kills the leader halfway through, and then verifies the data on every node.
final class DemoRun: Sendable {
  private static let clients = 8
  private static let stream = "demo"

  private let cluster: LocalCluster
  private let input: DemoInput
  /// The number of lines that a client pipelines.
  private let batchSize: Int
  private let nextLine = Atomic(0)
  private let writeProgress = Mutex(ProgressLine("lines acknowledged"))
  private let report: Mutex<DemoReport>

  init(_ cluster: LocalCluster, _ input: DemoInput) {
    self.cluster = cluster
    self.input = input
    // Use smaller batches for a short input, so that the clients still have writes in flight when
    // the leader is killed.
    batchSize = input.batchSize(atMost: min(250, input.count / (8 * Self.clients) + 1))
    report = Mutex(DemoReport(directory: cluster.path))
  }

  func run() async throws -> DemoReport {
    _ = try await cluster.leader()
    let start = ContinuousClock.now
    do {
      defer { writeProgress.withLock { $0.clear() } }
      try await withThrowingDiscardingTaskGroup { tasks in
        for number in 0..<Self.clients {
          tasks.addTask { try await self.runClient(number) }
        }
      }
    }
    var result = report.withLock { $0 }
    result.duration = .now - start
    for node in 1...cluster.count { try await verify(node, &result) }
    return result
  }

  private func runClient(_ number: Int) async throws {
    let nodes = (0..<cluster.count).map { (number + $0) % cluster.count + 1 }
    var client = DemoClient(cluster, nodes: nodes)
    while case let first = nextLine.add(batchSize, ordering: .relaxed).oldValue, first < input.count
    {
      let batch = first..<min(first + batchSize, input.count)
      let commands = batch.map {
        DemoClient.Command(arguments: "XADD", Self.stream, "*", "\($0)") + [input[$0]]
      }
      let retried =
        if batch.contains(input.count / 2) {
          try await withLeaderKilled { try await client.write(commands) }
        } else {
          try await client.write(commands)
        }
      report.withLock { report in
        report.acknowledged += batch.count
        report.retried += retried
        writeProgress.withLock { [done = report.acknowledged] in $0.show(done, of: input.count) }
      }
    }
    await client.close()
  }

  /// Kills the leader, records the time until `write` completes, and restarts the killed node. With
  /// fewer than three nodes, the restart comes before `write`, because the quorum needs every node.
  private func withLeaderKilled(_ write: () async throws -> Int) async throws -> Int {
    let leader = try await cluster.leader()
    let start = ContinuousClock.now
    try cluster.kill(leader)
    let hasQuorum = cluster.count >= 3
    if !hasQuorum { try cluster.start(leader) }
    let result = try await write()
    report.withLock { report in
      report.killedNode = leader
      report.failover = .now - start
    }
    if hasQuorum { try cluster.start(leader) }
    return result
  }

  /// Compares the stream of one node with the input.
  private func verify(_ node: Int, _ report: inout DemoReport) async throws {
    let progress = ProgressLine("lines verified on node \(node)")
    defer { progress.clear() }
    let pageSize = input.batchSize(atMost: 2000)
    var client = DemoClient(cluster, nodes: [node])
    var isFound = Array(repeating: false, count: input.count)
    var (cursor, found) = ("-", 0)
    while true {
      let read = DemoClient.Command(
        arguments: "XRANGE", Self.stream, cursor, "+", "COUNT", "\(pageSize)")
      let reply = try await client.send([read]).replies[0]
      guard case .array(let entries) = reply else { throw ClientError("node \(node): \(reply)") }
      if entries.isEmpty { break }
      for entry in entries {
        guard let (id, number, text) = entry.line, isFound.indices.contains(number) else {
          throw ClientError("node \(node) has an entry that no client sent: \(entry)")
        }
        cursor = "(" + id
        if isFound[number] { report.duplicated += 1 } else { found += 1 }
        if text != input[number] { report.changed += 1 }
        isFound[number] = true
      }
      progress.show(found, of: input.count)
    }
    await client.close()
    report.lost += input.count - found
  }
}

extension Reply {
  /// The reply decoded as a stream entry written by the demo, or `nil` if it has another form. Such
  /// an entry has one field, whose name is the line number and whose value is the line's text.
  fileprivate var line: (id: String, number: Int, text: [UInt8])? {
    guard case .array(let parts) = self, parts.count == 2, case .bulk(let id) = parts[0],
      case .array(let fields) = parts[1], fields.count == 2, case .bulk(let number) = fields[0],
      case .bulk(let text) = fields[1], let number = Int64(decimal: number)
    else { return nil }
    return (String(decoding: id, as: UTF8.self), Int(number), text)
  }
}
