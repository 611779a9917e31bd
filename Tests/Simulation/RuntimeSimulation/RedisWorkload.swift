import LogFormat
import RESPCodec
import RESPKeyspace
import RESPServer
import RaftLog
import RaftLogTesting
import RaftSimulation

/// Redis clients that send pipelines of commands, or retry writes in a `RAFT SESSION`.
///
/// In half of the runs, the nodes have different memory limits, and the clients also add and delete
/// ballast keys so that the keyspace crosses those limits.
final class RedisWorkload: RedisServerWorkload, @unchecked Sendable {
  typealias Cluster = RuntimeCluster<RedisWorkload>
  typealias Node = RedisServers.Node

  let servers: RedisServers
  private let hasLimits: Bool
  private var random: SplitMix64

  private static let limitBytesMin = 3000
  /// Groups of ten keys. Each group occupies about 2 KiB.
  private static let ballast = (0..<8).map { group in (0..<10).map { "b\(group)\($0)" } }

  init(_ servers: RedisServers, seed: UInt64) {
    self.servers = servers
    random = SplitMix64(seed: seed)
    hasLimits = random.oneIn(2)
  }

  func makeNode(_ configuration: NodeConfiguration) -> Node {
    var configuration = configuration
    if hasLimits {
      configuration.options.stateBytesMax = random.pick([nil, Self.limitBytesMin, 6000, 12000])
    }
    return Node(configuration: configuration)
  }

  func readState(of node: Node, _ oracle: RuntimeOracle) async throws -> [UInt64?] {
    let values = try await servers.readRegisters(of: node)
    // The size of the keyspace reveals any difference in the ballast.
    return values + [UInt64(try await node.read { $0.keyspace.usedBytes })]
  }

  func runClient(on cluster: Cluster, _ random: inout SplitMix64) async {
    if hasLimits, random.oneIn(2) { return await changeBallast(on: cluster, &random) }
    if random.oneIn(3) { return await runSession(on: cluster, &random) }
    let oracle = cluster.oracle
    await servers.withConnection(to: cluster.randomNode(&random)) { connection in
      for remaining in (0..<3).reversed() where !connection.wasDisconnected {
        let calls = (0...random.next(below: 5)).map { _ in oracle.beginRandomCall(&random) }
        // Split the pipeline, so that its second part may arrive while the first is in flight.
        let bytes = calls.flatMap { RedisConnection.encode($0.arguments) }
        let split = random.next(below: bytes.count)
        try connection.send(bytes[..<split])
        await cluster.tasks.sleep(for: random.delay(below: .milliseconds(1)))
        try connection.send(bytes[split...])
        if remaining == 0, random.oneIn(2) { connection.halfClose() }
        for call in calls {
          oracle.end(call, servers.outcome(of: try await servers.nextReply(on: connection)))
        }
        await cluster.pause(&random)
      }
    }
  }

  /// Opens a session and performs three writes. Each write is sent to a random node, and is retried
  /// in the same way until it completes or five attempts have been made.
  private func runSession(on cluster: Cluster, _ random: inout SplitMix64) async {
    let (oracle, prefix) = (cluster.oracle, ["RAFT", "SESSION"])
    guard
      case .integer(let id) = await servers.request(prefix, to: cluster.randomNode(&random))
    else { return }
    for number in 1...3 {
      let call = oracle.beginRandomCall(allowsRead: false, &random)
      let arguments = prefix + ["\(id)", "\(number)"] + call.arguments
      var result = RuntimeOracle.Outcome.rejected
      for _ in 0..<5 {
        if result == .unknown { oracle.count(.retry) }
        let reply = await servers.request(arguments, to: cluster.randomNode(&random))
        let attempt = servers.outcome(of: reply)
        if attempt != .rejected { result = attempt }
        if case .completed = result { break }
        await cluster.pause(&random)
      }
      oracle.end(call, result)
      await cluster.pause(&random)
    }
  }

  func write(on node: NodeID, of cluster: Cluster) async -> Bool {
    func send(_ arguments: [String]) async -> Reply? {
      await servers.request(arguments, to: node, retryingOn: cluster.tasks)
    }
    // Delete the ballast only if necessary, so that repeated writes fit through a slow link.
    var reply = await send(["SET", "liveness", "1"])
    for keys in Self.ballast where reply == CommandError.outOfMemory.reply {
      guard case .integer = await send(["DEL"] + keys) else { return false }
      reply = await send(["SET", "liveness", "1"])
    }
    guard reply == CommandError.outOfMemory.reply else { return reply == .ok }
    // After a long run, the registers alone can exceed a limit.
    let bytes = try? await cluster.nodes[node].read { $0.keyspace.usedBytes }
    return bytes ?? 0 > Self.limitBytesMin
  }

  private func changeBallast(on cluster: Cluster, _ random: inout SplitMix64) async {
    let (keys, isDeletion) = (random.pick(Self.ballast), random.oneIn(2))
    let command = isDeletion ? ["DEL"] + keys : ["MSET"] + keys.flatMap { [$0, ""] }
    let reply = await servers.request(command, to: cluster.randomNode(&random))
    if isDeletion, reply == CommandError.outOfMemory.reply {
      cluster.oracle.recordViolation("a deletion was rejected by a memory limit")
    }
    _ = servers.outcome(of: reply)
  }
}
