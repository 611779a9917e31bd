import LogRecovery
import LogBuffers
import LogIO
import LogStorage
import Logging
import RESPServer
import RaftLog
import RaftLogToolSupport
import RaftTransport

/// One run of `raftlog serve`, including the node and its optional Redis and admin servers.
///
/// With `--stdin`, each input line produces one output line, in order. An ID is printed only after
/// its record is committed. A line with an unknown outcome is never proposed again.
struct ServeSession: Sendable {
  /// A node whose state machine is the Redis keyspace. The node maintains the keyspace even without
  /// `--client`, because peers that serve clients may install this node's snapshots.
  typealias Node = ReplicatedStateMachine<KeyspaceMachine>

  private let node: Node
  private let host: TCPHost
  /// The Redis server, or `nil` without `--client`.
  private let server: RESPServer?
  private let adminEndpoint: (server: AdminHTTPServer, host: String, port: Int)?
  private let input: StandardInput
  /// The destination of the input lines, or `nil` without `--stdin`.
  private let appender: LineAppender?
  private let exposure: ExposurePolicy
  private let memoryMonitor: MemoryMonitor

  private static let chunkBytes = 256 << 10
  /// How long a blocked standard output may delay the exit after the node has stopped.
  private static let outputTimeout = Duration.seconds(5)

  init(_ settings: ServeSettings, _ input: StandardInput, _ logger: Logger, proposesInput: Bool)
    throws
  {
    let metrics = MetricsRegistry()
    var configuration = NodeConfiguration(
      id: settings.id, directory: settings.path, peers: settings.peers)
    configuration.clusterName = settings.clusterName
    configuration.join = settings.join.map(\.address)
    configuration.listenAddress = settings.listenAddress
    configuration.clientAddress = settings.clientAddress
    configuration.options = settings.node
    configuration.archive = settings.archive
    configuration.logger = logger
    configuration.metrics = metrics
    configuration.certificates = settings.certificates
    // Disable the node's own retries. `RESPServer` and `propose` retry instead, so that they can
    // give up when the client disconnects or the input is stopped.
    configuration.requestTimeout = .zero
    let (memory, usage) = (settings.memory, KeyspaceUsage())
    if settings.node.stateBytesMax ?? 0 > memory.keyspaceBytes {
      logger.warning(
        "maxmemory leaves too little memory for snapshots and clients",
        metadata: [
          "recommendedBytes": "\(memory.keyspaceBytes)", "systemBytes": "\(memory.systemBytes)",
        ])
    }
    let node = Node(configuration: configuration, replyBytesMax: memory.replyBytes, usage: usage)
    memoryMonitor = MemoryMonitor(plan: memory, usage: usage)
    let gauges = MemoryGauges(node, usage, metrics)
    let exposure = try ExposurePolicy(settings, logger: logger)
    let host = try node.prepare { try configuration.makeHost(bindPolicy: exposure) }
    self.exposure = exposure
    var serverOptions = settings.server
    serverOptions?.keyspaceUsage = usage
    let services = KeyspaceServices(node, on: host, cacheBytes: memory.recordCacheBytes)
    server = serverOptions.map {
      RESPServer(node, on: host, $0, logger: host.logger, services: services)
    }
    let monitor = NodeMonitor(node: node, metrics: metrics, streams: StreamMonitor(node))
    adminEndpoint = settings.adminAddress.map { address in
      let server = AdminHTTPServer(on: host) { path in
        gauges.update()
        return await monitor.response(for: path)
      }
      return (server, address.host, address.port)
    }
    self.node = node
    self.host = host
    self.input = input
    appender = proposesInput ? LineAppender(node, usage: usage) : nil
  }

  /// Runs until a termination signal arrives or the node stops.
  func run(_ interrupts: InterruptHandler) throws {
    defer { host.messageQueue?.flushBlocking() }
    let monitoring =
      server == nil && appender == nil ? nil : Task.detached { await memoryMonitor.run() }
    defer { monitoring?.cancel() }
    // Bind first, so that a node with an unusable address exits before it contacts its peers.
    let binding = Task.detached { try await bind() }
    let serving = Task.detached {
      // Unblock `proposeLines` when the node stops for any reason.
      defer { input.stop() }
      do {
        try await binding.value
      } catch is CancellationError {
        return
      }
      try await Self.serve(node, server)
    }
    // Propose on a separate thread, because it may be blocked on a proposal that cannot commit, or
    // on standard output.
    let proposed = Promise<Void, any Error>()
    let proposer = try appender.map { appender in
      try BlockingThread {
        let result = Result { try proposeLines(to: appender) }
        proposed.complete(result)
        // An error stops the node. Reaching the end of the input does not.
        if case .failure = result { input.stop() }
      }
    }
    input.waitUntilStopped()
    if let signal = interrupts.signal {
      host.logger.notice("stopping after a signal", metadata: ["signal": "\(signal)"])
    }
    binding.cancel()
    if let server { server.stop() } else { node.stop() }
    let outcome = Result { try blocking { try await serving.value } }
    // A node that never ran must be stopped too, to fail any proposal that is waiting for it.
    node.stop()
    if proposer != nil {
      let deadline = ContinuousClock.now + Self.outputTimeout
      while proposed.currentResult == nil, ContinuousClock.now < deadline { Pause.milliseconds(1) }
      proposed.complete(
        .failure(CommandFailure(.ioError, "standard output is blocked; the output is incomplete")))
    }
    if case .failure(let error) = outcome { throw exposure.refusal ?? error }
    try proposed.currentResult?.get()
  }

  /// Binds the admin server first, so that it answers while the other addresses are unavailable.
  private func bind() async throws {
    if let admin = adminEndpoint {
      let port = try await admin.server.bind(admin.host, port: admin.port)
      let address = PeerAddress.text(host: admin.host, port: port)
      host.logger.notice("admin server listening", metadata: ["address": "http://\(address)/"])
    }
    _ = try await server?.bind()
  }

  /// Runs the node and the server, and stops each when the other exits. On shutdown, the node
  /// outlives the server so that pending requests can complete.
  private static func serve(_ node: Node, _ server: RESPServer?) async throws {
    guard let server else { return try await node.run() }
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

  private func proposeLines(to appender: LineAppender) throws {
    var splitter = LineSplitter(limit: LineAppender.lineBytesMax)
    while let chunk = try input.readChunk(Self.chunkBytes) {
      if chunk.isEmpty {
        if let last = splitter.finish() { try propose([last], to: appender) }
        return
      }
      let (lines, error) = splitter.lines(in: chunk)
      try propose(lines, to: appender)
      if let error {
        throw CommandFailure(
          .badInput,
          "line \(error.line) is longer than \(RangeFormat.count(error.limit, "byte", "bytes")); "
            + "the preceding lines were proposed")
      }
    }
  }

  /// Proposes `lines` and prints their outcomes, retrying after transient rejections.
  private func propose(_ lines: [Bytes], to appender: LineAppender) throws {
    var rest = lines[...]
    while !rest.isEmpty, !input.isStopped {
      let result = Result { [rest] () throws(ReplicatedLogError) in
        try blocking { () async throws(ReplicatedLogError) in try await appender.append(rest) }
      }
      switch result {
      case .success(let outcomes):
        try print(outcomes)
        rest = rest.dropFirst(outcomes.count)
      // Stop reading input without throwing an error, because `node.run()` reports why the node
      // stopped.
      case .failure(let error) where error.code == .stopped: return input.stop()
      // The proposal was rejected, for example because there is no leader or the leader is
      // overloaded. Nothing was appended, so a retry is safe.
      case .failure: Pause.milliseconds(10)
      }
    }
  }

  private func print(_ outcomes: [LineAppender.Outcome]) throws {
    var output = Output.standard
    for outcome in outcomes {
      switch outcome {
      case .appended(let id): try output.line(id)
      case .unknown: try output.line("unknown")
      case .rejected(let message): try output.line("error: \(message)")
      }
    }
    try output.flush()
  }
}
