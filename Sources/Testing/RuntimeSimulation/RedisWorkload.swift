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
final class RedisWorkload: Workload, @unchecked Sendable {
  typealias Cluster = RuntimeCluster<RedisWorkload>
  typealias Node = ReplicatedStateMachine<KeyspaceMachine>

  private var services: [NodeID: (host: SimulatedHost, service: ClientService)] = [:]
  private var connections: [NodeID: [RedisConnection]] = [:]

  private let hasLimits: Bool
  private var random: SplitMix64

  private static let limitBytesMin = 3000
  /// Groups of ten keys. Each group occupies about 2 KiB.
  private static let ballast = (0..<8).map { group in (0..<10).map { "b\(group)\($0)" } }

  init(seed: UInt64) {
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
    let values = try await oracle.readAllKeys { keys in
      try await node.read { machine in
        keys.map { key in
          guard case .bulk(let text) = machine.keyspace.execute(.get(Array("\(key)".utf8))) else {
            return nil
          }
          return UInt64(String(decoding: text, as: UTF8.self))
        }
      }
    }
    // The size of the keyspace reveals any difference in the ballast.
    return values + [UInt64(try await node.read { $0.keyspace.usedBytes })]
  }

  func runClient(on cluster: Cluster, _ random: inout SplitMix64) async {
    if hasLimits, random.oneIn(2) { return await changeBallast(on: cluster, &random) }
    if random.oneIn(3) { return await runSession(on: cluster, &random) }
    let oracle = cluster.oracle
    await withConnection(to: cluster.randomNode(&random), of: cluster) { connection in
      for remaining in (0..<3).reversed() where !connection.wasDisconnected {
        let calls = (0...random.next(below: 5)).map { _ in oracle.beginRandomCall(&random) }
        // Split the pipeline, so that its second part may arrive while the first is in flight.
        let bytes = calls.flatMap { Self.encode($0.arguments) }
        let split = random.next(below: bytes.count)
        try connection.send(bytes[..<split])
        await cluster.tasks.sleep(for: random.delay(below: .milliseconds(1)))
        try connection.send(bytes[split...])
        if remaining == 0, random.oneIn(2) { connection.halfClose() }
        for call in calls {
          oracle.end(call, outcome(of: try await nextReply(on: connection, oracle), oracle))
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
      case .integer(let id) = await request(prefix, to: cluster.randomNode(&random), of: cluster)
    else { return }
    for number in 1...3 {
      let call = oracle.beginRandomCall(allowsRead: false, &random)
      let arguments = prefix + ["\(id)", "\(number)"] + call.arguments
      var result = RuntimeOracle.Outcome.rejected
      for _ in 0..<5 {
        if result == .unknown { oracle.count(.retry) }
        let reply = await request(arguments, to: cluster.randomNode(&random), of: cluster)
        let attempt = outcome(of: reply, oracle)
        if attempt != .rejected { result = attempt }
        if case .completed = result { break }
        await cluster.pause(&random)
      }
      oracle.end(call, result)
      await cluster.pause(&random)
    }
  }

  func write(on node: NodeID, of cluster: Cluster) async -> Bool {
    // Followers can commit a command before a leader with a slow disk has written it. With a tiny
    // `uncommittedBytesMax`, the leader then rejects the next command until its write completes.
    func send(_ arguments: [String]) async -> Reply? {
      let reply = await request(arguments, to: node, of: cluster)
      guard case .error(let text) = reply, text.hasPrefix("OVERLOADED") else { return reply }
      await cluster.tasks.sleep(for: .seconds(1))
      return await request(arguments, to: node, of: cluster)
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
    let reply = await request(command, to: cluster.randomNode(&random), of: cluster)
    if isDeletion, reply == CommandError.outOfMemory.reply {
      cluster.oracle.recordViolation("a deletion was rejected by a memory limit")
    }
    _ = outcome(of: reply, cluster.oracle)
  }

  func waitForEntries(on node: NodeID, of cluster: Cluster) async {
    let reply = await request(["XREAD", "BLOCK", "0", "STREAMS", "s", "$"], to: node, of: cluster)
    if outcome(of: reply, cluster.oracle) != .rejected {
      cluster.oracle.recordViolation("a blocked reader was released without CLUSTERDOWN")
    }
  }

  func delete(on node: NodeID, of cluster: Cluster) async -> Bool {
    let reply = await request(["DEL", "liveness"], to: node, of: cluster)
    return reply == .integer(0) || reply == .integer(1)
  }

  private func outcome(of reply: Reply?, _ oracle: RuntimeOracle) -> RuntimeOracle.Outcome {
    guard let reply else { return .unknown }
    switch reply {
    case .ok: return .completed(.written)
    case CommandError.outOfMemory.reply:
      oracle.count(.outOfMemory)
      return .rejected
    case .null: return .completed(.value(nil))
    case .integer(let value): return .completed(.value(UInt64(value)))
    case .bulk(let text): return .completed(.value(UInt64(String(decoding: text, as: UTF8.self))!))
    case .error(let text) where text.hasPrefix("UNKNOWNOUTCOME"): return .unknown
    case .error(let text)
    where ["CLUSTERDOWN", "OVERLOADED", "MISCONF"].contains(where: text.hasPrefix):
      return .rejected
    default:
      oracle.recordViolation("unexpected reply: \(reply)")
      return .unknown
    }
  }

  // MARK: Connections

  func disconnectClients(of node: NodeID) {
    for connection in connections[node] ?? [] { connection.disconnect() }
  }

  private static func encode(_ arguments: [String]) -> [UInt8] {
    Array(
      arguments.reduce("*\(arguments.count)\r\n") { $0 + "$\($1.utf8.count)\r\n\($1)\r\n" }.utf8)
  }

  private func nextReply(on connection: RedisConnection, _ oracle: RuntimeOracle) async throws
    -> Reply?
  {
    if let reply = try await connection.nextReply() { return reply }
    if !connection.wasDisconnected {
      oracle.recordViolation("the server closed a connection without replying")
    }
    oracle.count(.clientDisconnect)
    return nil
  }

  /// Sends one command on a new connection.
  private func request(_ arguments: [String], to node: NodeID, of cluster: Cluster) async -> Reply?
  {
    var reply: Reply? = .error("CLUSTERDOWN connection refused")
    await withConnection(to: node, of: cluster) { connection in
      try connection.send(Self.encode(arguments))
      reply = try await nextReply(on: connection, cluster.oracle)
    }
    return reply
  }

  /// Calls `body` with a new connection, unless the node's process is not running.
  private func withConnection(
    to node: NodeID, of cluster: Cluster, _ body: (RedisConnection) async throws -> Void
  ) async {
    let host = cluster.nodes.host(of: node)
    guard host.isUp else { return }
    if services[node]?.host !== host {
      var options = ServerOptions(host: "", port: 0)
      options.leaderTimeout = cluster.plan.leaderTimeout
      let logger = cluster.oracle.logger
      services[node] = (host, ClientService(cluster.nodes[node], on: host, options, logger: logger))
    }
    do {
      let connection = try RedisConnection(to: services[node]!.service)
      connections[node, default: []].append(connection)
      defer {
        connection.disconnect()
        connections[node]?.removeAll { $0 === connection }
      }
      try await body(connection)
    } catch {
      cluster.oracle.recordViolation("a connection to node \(node) failed: \(error)")
    }
  }
}

extension RuntimeOracle.Call {
  fileprivate var arguments: [String] {
    switch input {
    case .read: ["GET", "\(key)"]
    case .write(let value): ["SET", "\(key)", "\(value)"]
    case .exchange(let value): ["GETSET", "\(key)", "\(value)"]
    case .increment: ["INCR", "\(key)"]
    case .compareAndSet: preconditionFailure("\(input) has no command")
    }
  }
}
