import LogBuffers
import LogFormat
import LogIO
import LogStorage
import Logging
import RESPServer
import RaftLog
import RaftLogToolSupport
import RaftTransport

/// One run of `raftlog serve`, including the node and its optional Redis and admin servers.
///
/// With `--stdin`, each proposed line produces one output line, in order. An index is printed only
/// after its entry is committed. A line with an unknown outcome is never proposed again.
struct ServeSession {
  /// A node whose state machine is the Redis keyspace. The node maintains the keyspace even without
  /// `--client`, because peers that serve clients may install this node's snapshots.
  typealias Node = ReplicatedStateMachine<KeyspaceMachine>

  private let node: Node
  /// The Redis server, or `nil` without `--client`.
  private let server: RESPServer?
  private let adminEndpoint: (server: AdminHTTPServer, host: String, port: Int)?
  private let input: StandardInput
  private let proposesInput: Bool
  private let logger: Logger
  private let exposure: ExposurePolicy

  private static let chunkBytes = 256 << 10

  init(_ settings: ServeSettings, _ input: StandardInput, proposesInput: Bool) throws {
    let logger = Logger(label: "raftlog") { StreamLogHandler.standardError(label: $0) }
    let metrics = MetricsRegistry()
    var configuration = NodeConfiguration(
      id: settings.id, directory: settings.path, peers: settings.peers)
    configuration.join = settings.join.map(\.address)
    configuration.options = settings.node
    configuration.logger = logger
    configuration.metrics = metrics
    // Disable the node's own retries. `RESPServer` and `propose` retry instead, so that they can
    // give up when the client disconnects or the input is stopped.
    configuration.requestTimeout = .zero
    let node = Node(configuration: configuration)
    let exposure = try ExposurePolicy(settings, logger: logger)
    let host = try node.prepare {
      try TCPHost(logger: logger, certificates: settings.certificates, bindPolicy: exposure)
    }
    self.exposure = exposure
    server = settings.server.map { RESPServer(node, on: host, $0, logger: logger) }
    let monitor = NodeMonitor(node, metrics)
    adminEndpoint = settings.adminAddress.map { address in
      (AdminHTTPServer(on: host) { await monitor.response(for: $0) }, address.host, address.port)
    }
    self.node = node
    self.logger = logger
    self.input = input
    self.proposesInput = proposesInput
  }

  /// Runs until a termination signal arrives or the node stops.
  func run() throws {
    let (node, server, input, admin, logger) = (node, server, input, adminEndpoint, logger)
    let serving = Task.detached {
      // Unblock `proposeLines` when the node stops for any reason.
      defer { input.stop() }
      if let admin {
        let port = try await admin.server.bind(admin.host, port: admin.port)
        logger.notice(
          "admin server listening", metadata: ["address": "http://\(admin.host):\(port)/"])
      }
      try await Self.serve(node, server)
    }
    // Shut down from a separate thread, because this thread may be blocked on a proposal that
    // cannot commit.
    _ = BlockingThread.start {
      input.waitUntilStopped()
      if let server { server.stop() } else { node.stop() }
    }
    let inputResult = proposesInput ? Result { try proposeLines() } : .success(())
    // An error stops the node. Reaching the end of the input does not.
    if case .failure = inputResult { input.stop() }
    do {
      try blocking { try await serving.value }
    } catch {
      throw exposure.refusal ?? error
    }
    try inputResult.get()
  }

  /// Runs the node and the server, and stops each when the other exits. On shutdown, the node
  /// outlives the server so that pending requests can complete.
  private static func serve(_ node: Node, _ server: RESPServer?) async throws {
    guard let server else { return try await node.run() }
    // Bind first, so that a node with an unusable client address exits before it contacts its
    // peers.
    _ = try await server.bind()
    try await withThrowingTaskGroup { group in
      group.addTask {
        defer { server.stop() }
        try await node.run()
      }
      group.addTask {
        defer { node.stop() }
        try await server.run()
      }
      try await group.waitForAll()
    }
  }

  private func proposeLines() throws {
    var splitter = LineSplitter(limit: EngineOptions().entryBytesMax)
    while let chunk = try input.readChunk(Self.chunkBytes) {
      if chunk.isEmpty {
        if let last = splitter.finish() { try propose([last]) }
        return
      }
      let (lines, error) = splitter.lines(in: chunk)
      try propose(lines)
      if let error {
        throw CommandFailure(
          .badInput,
          "line \(error.line) is longer than \(TextFormat.ungroupedCount(error.limit, "byte", "bytes")); "
            + "the preceding lines were proposed")
      }
    }
  }

  /// Proposes `lines` as one batch, retrying after transient rejections.
  private func propose(_ lines: [Bytes]) throws {
    guard !lines.isEmpty else { return }
    while !input.isStopped {
      switch append(lines) {
      case .success(let last):
        return try printIndices(lines.count) { last + 1 - LogIndex(lines.count - $0) }
      case .failure(let error) where error.code == .unknownOutcome:
        return try printIndices(lines.count) { _ in nil }
      // Stop reading input without throwing an error, because `node.run()` reports why the node
      // stopped.
      case .failure(let error) where error.code == .stopped: return input.stop()
      case .failure(let error) where error.code == .tooLarge:
        throw CommandFailure(.badInput, "cannot propose the input lines: \(error)")
      // The proposal was rejected, for example because there is no leader or the leader is
      // overloaded. Nothing was appended, so a retry is safe.
      case .failure: Pause.milliseconds(10)
      }
    }
  }

  private func append(_ lines: [Bytes]) -> Result<LogIndex, ReplicatedLogError> {
    let node = node
    return Result { () throws(ReplicatedLogError) in
      try blocking { () async throws(ReplicatedLogError) in
        try await node.append(payloads: lines, options: ProposalOptions())
      }
    }
  }

  private func printIndices(_ count: Int, _ index: (Int) -> LogIndex?) throws {
    var output = Output.standard
    for i in 0..<count {
      if let index = index(i) { try output.line(index) } else { try output.line("unknown") }
    }
    try output.flush()
  }
}
