import NIOCore
import NIOPosix
import RESPCodec
import RaftLogToolSupport
import Synchronization
import SystemPackage

/// A cluster of `raftlog serve` child processes on the loopback interface, for demos and
/// benchmarks.
package final class LocalCluster: Sendable {
  /// A node did not exit with status 0 after SIGTERM.
  package struct UncleanExit: Error, CustomStringConvertible {
    let node: Int
    let termination: ChildProcess.Termination

    package var description: String { "node \(node) did not shut down cleanly: \(termination)" }
  }

  private struct Nodes {
    var processes: [Int: ChildProcess] = [:]
    var isShutDown = false
  }

  package let path: String
  /// The number of nodes. Their IDs are `1...count`.
  package let count: Int
  /// The path of the `raftlog` executable, or `nil` for the current executable.
  private let executable: String?
  /// Additional command-line arguments for every node.
  private let options: [String]
  private let peers: String
  private let ports: [Int]
  private let nodes = Mutex(Nodes())

  /// Starts the nodes. Node N stores its data in `path/nodeN` and its output in `path/nodeN.log`.
  package init(
    count: Int, in path: String, executable: String? = nil, options: [String] = []
  ) throws {
    self.count = count
    self.path = path
    self.executable = executable
    self.options = options
    let ports = try blocking { try await Self.reservePorts(2 * count) }
    peers = (0..<count).map { "\($0 + 1)=127.0.0.1:\(ports[$0])" }.joined(separator: ",")
    self.ports = Array(ports[count...])
    do {
      for node in 1...count { try start(node) }
    } catch {
      killAll()
      throw error
    }
  }

  /// Returns unused ports that the kernel will not assign as ephemeral ports for about a minute.
  package static func reservePorts(_ count: Int) async throws -> [Int] {
    var ports: [Int] = []
    for _ in 0..<count { ports.append(try await reservePort()) }
    return ports
  }

  /// Reserves a port by leaving a connection on it in `TIME_WAIT`. The kernel does not assign such
  /// a port automatically, but a listener with `SO_REUSEADDR` can bind it.
  private static func reservePort() async throws -> Int {
    let loops = MultiThreadedEventLoopGroup.singleton
    let server = try await ServerBootstrap(group: loops)
      .serverChannelOption(.socketOption(.so_reuseaddr), value: 1)
      .childChannelInitializer { $0.close() }
      .bind(host: "127.0.0.1", port: 0).get()
    let address = server.localAddress!
    let client = try await ClientBootstrap(group: loops).connect(to: address).get()
    try await client.closeFuture.get()
    try await server.close()
    return address.port!
  }

  // MARK: Processes

  package func directory(of node: Int) -> String { "\(path)/node\(node)" }

  package func start(_ node: Int) throws {
    let logFile = try FileDescriptor.open(
      FilePath("\(path)/node\(node).log"), .writeOnly, options: [.create, .append],
      permissions: .ownerReadWrite)
    try logFile.closeAfter {
      try nodes.withLock { nodes in
        guard !nodes.isShutDown else { return }
        nodes.processes[node] = try ChildProcess(
          [
            "serve", "--id", "\(node)", "--data", directory(of: node), "--peers", peers,
            "--client", "127.0.0.1:\(port(of: node))",
          ] + options, executable: executable, excludingEnvironmentPrefix: "RAFTLOG_",
          output: logFile, errors: logFile)
      }
    }
  }

  /// Returns the node's process ID, or `nil` if the node has been stopped or killed.
  package func processID(of node: Int) -> Int32? { nodes.withLock { $0.processes[node]?.id } }

  /// Kills a node with SIGKILL and waits for it to exit.
  package func kill(_ node: Int) throws {
    let process = nodes.withLock { $0.processes.removeValue(forKey: node) }
    process?.forceExit()
    _ = try process?.wait()
  }

  /// Kills all nodes with SIGKILL and waits for them to exit. Nodes cannot be restarted afterwards.
  package func killAll() {
    let processes = nodes.withLock { nodes in
      nodes.isShutDown = true
      defer { nodes.processes = [:] }
      return nodes.processes
    }
    for process in processes.values { process.forceExit() }
    for process in processes.values { _ = try? process.wait() }
  }

  /// Sends SIGTERM to all nodes and waits for them to exit.
  ///
  /// - Throws: `UncleanExit`, after all nodes have exited, if any node did not exit with status 0.
  package func stop() throws {
    let processes = nodes.withLock { $0.processes }
    for process in processes.values { process.requestExit() }
    var failure: UncleanExit?
    for (node, process) in processes {
      let termination = try process.wait()
      nodes.withLock { $0.processes[node] = nil }
      if termination != .exited(0) { failure = UncleanExit(node: node, termination: termination) }
    }
    if let failure { throw failure }
  }

  private func lastOutputLine(of node: Int) -> String {
    let text = (try? TextFile.read("\(path)/node\(node).log")) ?? ""
    return text.split(whereSeparator: \.isNewline).last.map(String.init) ?? "(no output)"
  }

  // MARK: Clients

  package func port(of node: Int) -> Int { ports[node - 1] }

  package func client(of node: Int) async throws(ClientError) -> RESPClient {
    try await .connect(host: "127.0.0.1", port: port(of: node), timeout: .seconds(10))
  }

  /// Waits until a node reports a leader, and returns the leader's ID.
  ///
  /// - Throws: `ClientError` if a node exits unexpectedly or no leader is elected within 60
  ///   seconds.
  package func leader() async throws(ClientError) -> Int {
    let deadline = ContinuousClock.now + .seconds(60)
    var node = 0
    while true {
      let exited = nodes.withLock { $0.processes.first { !$0.value.isRunning }?.key }
      if let exited {
        throw ClientError("node \(exited) exited unexpectedly: \(lastOutputLine(of: exited))")
      }
      guard ContinuousClock.now < deadline else {
        throw ClientError(
          "no leader after 60 seconds; last output of node 1: \(lastOutputLine(of: 1))")
      }
      node = node % count + 1
      if let client = try? await client(of: node) {
        let reply = try? await client.send(["RAFT", "LEADER"])
        await client.close()
        if case .integer(let leader)? = reply { return Int(leader) }
      }
      try? await Task.sleep(for: .milliseconds(20))
    }
  }
}
