import RESPCodec
import RaftClusterTools

/// A client that fails over between nodes and executes each write exactly once.
///
/// A session allows one request in flight (Raft dissertation 6.3), so the client opens one session
/// for each position in its pipeline.
struct DemoClient {
  typealias Command = [[UInt8]]

  /// How long `send` keeps retrying. A working cluster replies much sooner.
  private static let timeout = Duration.seconds(60)
  private static let transientErrors = ["CLUSTERDOWN", "UNKNOWNOUTCOME", "OVERLOADED"]

  private let cluster: LocalCluster
  /// The nodes that this client may use, starting with the current one.
  private var nodes: [Int]
  private var connection: RESPClient?
  private var sessions: [Int64] = []
  private var requestNumber = 0

  init(_ cluster: LocalCluster, nodes: [Int]) {
    self.cluster = cluster
    self.nodes = nodes
  }

  /// Executes pipelined writes. Returns `commands.count` if the pipeline had to be resent, or 0
  /// otherwise.
  mutating func write(_ commands: [Command]) async throws -> Int {
    if sessions.count < commands.count {
      // Opening a session is safe to retry. A duplicate only leaves an unused session behind.
      let open = Command(arguments: "RAFT", "SESSION")
      let missing = commands.count - sessions.count
      for reply in try await send(Array(repeating: open, count: missing)).replies {
        guard case .integer(let id) = reply else { throw ClientError("unexpected reply: \(reply)") }
        sessions.append(id)
      }
    }
    requestNumber += 1
    let requests = zip(sessions, commands).map { session, command in
      Command(arguments: "RAFT", "SESSION", "\(session)", "\(requestNumber)") + command
    }
    return try await send(requests).isRetried ? commands.count : 0
  }

  /// Sends idempotent commands. After a transient failure, resends all of them to the next node,
  /// until they succeed or `timeout` elapses.
  mutating func send(_ commands: [Command]) async throws -> (replies: [Reply], isRetried: Bool) {
    let deadline = ContinuousClock.now + Self.timeout
    var isRetried = false
    while true {
      try Task.checkCancellation()
      var failure: String
      var isTransient = true
      do throws(ClientError) {
        let replies = try await connect().send(commands)
        guard let error = replies.lazy.compactMap(\.errorMessage).first else {
          return (replies, isRetried)
        }
        failure = error
        isTransient = Self.transientErrors.contains { error.hasPrefix($0) }
        isRetried = true
      } catch {
        failure = error.description
        isRetried = isRetried || error.wasSent
      }
      await close()
      guard isTransient, .now < deadline else { throw ClientError("node \(nodes[0]): \(failure)") }
      nodes.append(nodes.removeFirst())
      try await Task.sleep(for: .milliseconds(5))
    }
  }

  mutating func close() async { await connection.take()?.close() }

  private mutating func connect() async throws(ClientError) -> RESPClient {
    if let connection { return connection }
    let opened = try await cluster.client(of: nodes[0])
    connection = opened
    return opened
  }
}

extension DemoClient.Command {
  init(arguments: String...) { self = arguments.map { [UInt8]($0.utf8) } }
}
