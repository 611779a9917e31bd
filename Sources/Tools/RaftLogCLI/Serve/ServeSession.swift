// ServeSession: one run of `serve`: the node beside the lines that are proposed.
//
// What must always hold: each line has one line of output, in order, and an index is printed only once
// its entry is committed; a line whose outcome is not known is never proposed again.

import LogBuffers
import LogFormat
import LogIO
import LogStorage
import Logging
import RESPServer
import RaftLog
import RaftLogToolSupport
import RaftTransport

struct ServeSession {
  /// Keys are kept with or without clients: a snapshot of this node may be another's state.
  typealias Node = ReplicatedLog<KeyspaceMachine>

  private let node: Node
  /// Nil without clients of Redis.
  private let server: RESPServer?
  private let pages: (server: AdminHTTPServer, host: String, port: Int)?
  private let input: StandardInput
  private let takesLines: Bool
  private let logger: Logger

  private static let chunkBytes = 256 << 10

  init(_ settings: ServeSettings, _ input: StandardInput, takesLines: Bool) throws {
    let logger = Logger(label: "raftlog") { StreamLogHandler.standardError(label: $0) }
    let metrics = MetricsRegistry()
    var host: TCPHost?
    var node = ReplicatedLogOptions(
      id: settings.id, path: settings.path, peers: settings.peers, logger: logger, metrics: metrics)
    node.join = settings.join
    node.node = settings.node
    // The server and `propose` retry requests themselves, for as long as their client is there.
    node.leaderTimeout = .zero
    self.node = try ReplicatedLog(node, machine: KeyspaceMachine()) {
      let made = try TCPHost(logger: logger, certificates: settings.certificates)
      host = made
      return made
    }
    server = settings.server.flatMap { [node = self.node] server in
      host.map { RESPServer(node, on: $0, server, logger: logger) }
    }
    let monitor = NodeMonitor(self.node, metrics)
    pages = settings.page.flatMap { page in
      host.map { (AdminHTTPServer(on: $0) { await monitor.page(at: $0) }, page.host, page.port) }
    }
    self.logger = logger
    self.input = input
    self.takesLines = takesLines
  }

  /// Serves until a signal comes, or the node stops by itself.
  func run() throws {
    let (node, server, input, pages, logger) = (node, server, input, pages, logger)
    let end = Task.detached {
      // Whatever ends the node ends the wait for more lines.
      defer { input.stop() }
      if let pages {
        let port = try await pages.server.bind(pages.host, port: pages.port)
        logger.notice("showing the node", metadata: ["address": "http://\(pages.host):\(port)/"])
      }
      try await Self.serve(node, server)
    }
    // Whoever asks it to end does not wait for lines that nobody answers.
    _ = BlockingThread.start {
      input.waitUntilStopped()
      if let server { server.stop() } else { node.stop() }
    }
    let lines = takesLines ? Result { try proposeLines() } : .success(())
    // At the end of the input the node goes on, until somebody asks it to end.
    if case .failure = lines { input.stop() }
    try blocking { try await end.value }
    try lines.get()
  }

  /// Clients get their answers before their node ends; and without one, or the other, nothing goes on.
  private static func serve(_ node: Node, _ server: RESPServer?) async throws {
    guard let server else { return try await node.run() }
    // An address that cannot be had ends the program before it is a member that comes and goes.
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
    while let chunk = try input.next(Self.chunkBytes) {
      if chunk.isEmpty {
        if let last = splitter.last() { try propose([last]) }
        return
      }
      let (lines, error) = splitter.lines(in: chunk)
      try propose(lines)
      if let error {
        throw Failure(
          .badInput,
          "line \(error.line) is longer than \(TextFormat.plain(error.limit, "byte", "bytes")); the lines "
            + "before it were proposed")
      }
    }
  }

  /// Proposes lines together, until they are taken.
  private func propose(_ lines: [Bytes]) throws {
    guard !lines.isEmpty else { return }
    while !input.isStopped {
      switch append(lines) {
      case .success(let position):
        return try print(lines.count) { position.index + 1 - LogIndex(lines.count - $0) }
      case .failure(let error) where error.code == .unknownOutcome:
        return try print(lines.count) { _ in nil }
      // The node says why it ended.
      case .failure(let error) where error.code == .stopped: return input.stop()
      case .failure(let error) where error.code == .tooLarge:
        throw Failure(.badInput, "lines are too long: \(error)")
      // Nothing was done: there is no leader yet, or it has too much to do.
      case .failure: Pause.milliseconds(10)
      }
    }
  }

  private func append(_ lines: [Bytes]) -> Result<LogPosition, ReplicatedLogError> {
    let node = node
    return Result { () throws(ReplicatedLogError) in
      try blocking { () async throws(ReplicatedLogError) in try await node.append(lines) }
    }
  }

  private func print(_ count: Int, _ index: (Int) -> LogIndex?) throws {
    var output = Output.standard
    for i in 0..<count {
      if let index = index(i) { try output.line(index) } else { try output.line("unknown") }
    }
    try output.flush()
  }
}
