import LogFormat
import RESPCodec
import RESPKeyspace
import RESPServer
import RaftLog
import RaftLogTesting
import RaftSimulation

/// The Redis servers of a simulated cluster, and the connections of their clients.
final class RedisServers: @unchecked Sendable {
  typealias Node = ReplicatedStateMachine<KeyspaceMachine>

  /// The result of one command.
  enum Response: Equatable {
    case reply(Reply)
    /// The server promised that the command has no effect.
    case rejected
    case unknown
  }

  private let oracle: RuntimeOracle
  private var options = ServerOptions(host: "", port: 0)
  private var servers: [NodeID: (SimulatedHost, ClientService, OutageWatch)] = [:]
  private var connections: [NodeID: [RedisConnection]] = [:]

  init(_ plan: RuntimePlan, _ oracle: RuntimeOracle) {
    self.oracle = oracle
    options.leaderTimeout = plan.leaderTimeout
    // In a quarter of the runs, every read counts as slow and runs on a copy of the keyspace.
    if plan.clients == 3 { options.inlineStepsMax = 0 }
  }

  /// Starts the server of a node that has just started.
  func start(_ node: Node, on host: SimulatedHost, _ services: KeyspaceServices? = nil) {
    let service = ClientService(node, on: host, options, logger: oracle.logger, services: services)
    servers[node.configuration.id] = (host, service, OutageWatch(node, on: host))
  }

  func disconnectClients(of node: NodeID) {
    for connection in connections[node] ?? [] { connection.disconnect() }
  }

  /// Calls `body` with a new connection. Returns nil if the node's process is not running.
  @discardableResult
  func withConnection<Value>(to node: NodeID, _ body: (RedisConnection) async throws -> Value) async
    -> Value?
  {
    guard let (host, service, outages) = servers[node], host.isUp else { return nil }
    do {
      let connection = try RedisConnection(to: service, outages)
      connections[node, default: []].append(connection)
      defer {
        connection.disconnect()
        connections[node]?.removeAll { $0 === connection }
      }
      return try await body(connection)
    } catch {
      oracle.recordViolation("a connection to node \(node) failed: \(error)")
      return nil
    }
  }

  /// Waits for the next reply. Returns nil if the client was disconnected first.
  ///
  /// A node in an outage may close the connection, but only after it has answered every command
  /// that it executes. The others count as rejected, so the history fails if one has an effect.
  func nextReply(on connection: RedisConnection) async throws -> Reply? {
    if let reply = try await connection.nextReply() { return reply }
    if connection.wasDisconnected {
      oracle.count(.clientDisconnect)
      return nil
    }
    if !connection.hasSeenOutage() {
      oracle.recordViolation("the server closed a connection without replying")
    }
    oracle.count(.eviction)
    return .error("CLUSTERDOWN connection closed")
  }

  /// Sends a pipeline of commands, and waits for their replies.
  func request(_ commands: [[String]], on connection: RedisConnection) async throws -> [Reply?] {
    try connection.send(commands.flatMap(RedisConnection.encode))
    var replies: [Reply?] = []
    for _ in commands { replies.append(try await nextReply(on: connection)) }
    return replies
  }

  /// Sends a pipeline of commands on a new connection.
  func request(_ commands: [[String]], to node: NodeID) async -> [Reply?] {
    await withConnection(to: node) { try await request(commands, on: $0) }
      ?? commands.map { _ in .error("CLUSTERDOWN connection refused") }
  }

  /// Sends one command on a new connection.
  func request(_ arguments: [String], to node: NodeID) async -> Reply? {
    await request([arguments], to: node)[0]
  }

  /// Sends one command, and sends it again if the leader is overloaded.
  ///
  /// Followers can commit a command before a leader with a slow disk has written it. With a tiny
  /// `uncommittedBytesMax`, the leader then rejects the next command until its write completes.
  func request(_ arguments: [String], to node: NodeID, retryingOn tasks: SimulatedTasks) async
    -> Reply?
  {
    let reply = await request(arguments, to: node)
    guard case .error(let text) = reply, text.hasPrefix("OVERLOADED") else { return reply }
    await tasks.sleep(for: .seconds(1))
    return await request(arguments, to: node)
  }

  /// Separates the errors that faults may cause from all other replies.
  func classify(_ reply: Reply?) -> Response {
    switch reply {
    case nil: return .unknown
    case CommandError.outOfMemory.reply,
      .error("EXECABORT Transaction discarded because of: \(CommandError.outOfMemory.message)"):
      oracle.count(.outOfMemory)
      return .rejected
    case .error(let text) where text.hasPrefix("UNKNOWNOUTCOME"): return .unknown
    case .error(let text) where text.hasPrefix("IOERR") && oracle.mayOverridePins: return .unknown
    case .error(let text)
    where ["CLUSTERDOWN", "OVERLOADED", "MISCONF"].contains(where: text.hasPrefix):
      return .rejected
    case let reply?: return .reply(reply)
    }
  }

  /// Interprets the reply to a command on a register.
  func outcome(of reply: Reply?) -> RuntimeOracle.Outcome {
    switch classify(reply) {
    case .rejected: return .rejected
    case .unknown: return .unknown
    case .reply(.ok): return .completed(.written)
    case .reply(.null): return .completed(.value(nil))
    case .reply(.integer(let value)): return .completed(.value(UInt64(value)))
    case .reply(.bulk(let text)):
      return .completed(.value(UInt64(String(decoding: text, as: UTF8.self))!))
    case .reply(let reply):
      oracle.recordViolation("unexpected reply: \(reply)")
      return .unknown
    }
  }

  /// Reads all registers from the keyspace of a node, and reports the values to the oracle.
  func readRegisters(of node: Node) async throws -> [UInt64?] {
    try await oracle.readAllKeys { keys in
      try await node.read { machine in
        keys.map { key in
          guard case .bulk(let text) = machine.keyspace.execute(.get(Array("\(key)".utf8))) else {
            return nil
          }
          return UInt64(String(decoding: text, as: UTF8.self))
        }
      }
    }
  }
}

/// A workload whose clients use the Redis protocol.
protocol RedisServerWorkload: Workload where Node == RedisServers.Node {
  var servers: RedisServers { get }
}

extension RedisServerWorkload {
  func didStart(_ node: Node, on host: SimulatedHost) { servers.start(node, on: host) }

  func disconnectClients(of node: NodeID) { servers.disconnectClients(of: node) }

  /// Also holds an idle connection, which the outage must close, and a `READONLY` one, which it
  /// must not.
  func waitForEntries(on node: NodeID, of cluster: RuntimeCluster<Self>) async {
    let (servers, oracle) = (servers, cluster.oracle)
    _ = await servers.withConnection(to: node) { idle in
      await servers.withConnection(to: node) { local in
        let predatesOutage = !idle.hasSeenOutage()
        _ = try await servers.request([["READONLY"]], on: local)
        await servers.withConnection(to: node) { reader in
          try reader.send(RedisConnection.encode(["XREAD", "BLOCK", "0", "STREAMS", "s", "$"]))
          if servers.classify(try await reader.nextReply()) != .rejected {
            oracle.recordViolation("a blocked reader was released without CLUSTERDOWN")
          }
          guard predatesOutage else { return }
          // These waits end only when the server closes the connections.
          for connection in [reader, idle] { _ = try await connection.nextReply() }
        }
        if try await servers.request([["PING"]], on: local) != [.simple("PONG")] {
          oracle.recordViolation("an outage closed a READONLY connection")
        }
      }
    }
  }

  func delete(on node: NodeID, of cluster: RuntimeCluster<Self>) async -> Bool {
    let reply = await servers.request(["DEL", "liveness"], to: node)
    return reply == .integer(0) || reply == .integer(1)
  }
}

extension RuntimeOracle.Call {
  /// The Redis command that performs this call.
  var arguments: [String] {
    switch input {
    case .read: ["GET", "\(key)"]
    case .write(let value): ["SET", "\(key)", "\(value)"]
    case .exchange(let value): ["GETSET", "\(key)", "\(value)"]
    case .increment: ["INCR", "\(key)"]
    case .compareAndSet: preconditionFailure("\(input) has no command")
    }
  }
}
