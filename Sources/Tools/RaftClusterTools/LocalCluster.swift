// LocalCluster: nodes as processes of their own on this machine, for programs that kill or measure them.
//
// What must always hold: once `end` has returned no process is left, and none is started any more.

import NIOCore
import NIOPosix
import RESPCodec
import RaftLogToolSupport
import Synchronization
import SystemPackage

#if canImport(Darwin)
  import Darwin
#elseif canImport(Musl)
  import Musl
#else
  import Glibc
#endif

package final class LocalCluster: Sendable {
  private struct Nodes {
    var processes: [Int: ChildProcess] = [:]
    var isOver = false
  }

  package let path: String
  /// Nodes are numbered from 1 on.
  package let count: Int
  /// What `raftlog` is; nil for this program itself.
  private let program: String?
  /// What each node is started with besides.
  private let options: [String]
  private let peers: String
  private let ports: [Int]
  private let nodes = Mutex(Nodes())

  /// Starts the nodes, each with a directory and a file of its messages in `path`.
  package init(
    count: Int, in path: String, program: String? = nil, options: [String] = []
  ) throws {
    self.count = count
    self.path = path
    self.program = program
    self.options = options
    let ports = try blocking { try await Self.freePorts(2 * count) }
    peers = (0..<count).map { "\($0 + 1)=127.0.0.1:\(ports[$0])" }.joined(separator: ",")
    self.ports = Array(ports[count...])
    do {
      for node in 1...count { try start(node) }
    } catch {
      end()
      throw error
    }
  }

  /// Ports that nobody listens on, and that the system gives to nobody who does not ask for them by number,
  /// for about a minute: until then the group has them.
  package static func freePorts(_ count: Int) async throws -> [Int] {
    var ports: [Int] = []
    for _ in 0..<count { ports.append(try await reservePort()) }
    return ports
  }

  /// A port whose own side was the first to close a connection waits for what may still arrive (TIME_WAIT).
  /// Whoever reuses addresses may listen on it, and it is drawn for nobody else.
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
    let errors = try FileDescriptor.open(
      FilePath("\(path)/node\(node).log"), .writeOnly, options: [.create, .append],
      permissions: .ownerReadWrite)
    try errors.closeAfter {
      try nodes.withLock { nodes in
        guard !nodes.isOver else { return }
        nodes.processes[node] = try ChildProcess(
          [
            "serve", "--id", "\(node)", "--data", directory(of: node), "--peers", peers,
            "--client", "127.0.0.1:\(port(of: node))",
          ] + options, of: program, without: "RAFTLOG_", output: errors, errors: errors)
      }
    }
  }

  /// The number of a node's process; nil if none runs.
  package func process(of node: Int) -> Int32? { nodes.withLock { $0.processes[node]?.id } }

  /// Ends a node as a crash does.
  package func kill(_ node: Int) throws {
    let process = nodes.withLock { $0.processes.removeValue(forKey: node) }
    process?.send(SIGKILL)
    _ = try process?.wait()
  }

  /// Ends all nodes as a crash does.
  package func end() {
    let processes = nodes.withLock { nodes in
      nodes.isOver = true
      defer { nodes.processes = [:] }
      return nodes.processes
    }
    for process in processes.values { process.send(SIGKILL) }
    for process in processes.values { _ = try? process.wait() }
  }

  /// Asks all nodes to end, and waits for them.
  ///
  /// - Returns: how one ended that did not do so properly.
  package func stop() throws -> String? {
    let processes = nodes.withLock { $0.processes }
    for process in processes.values { process.send(SIGTERM) }
    var complaint: String?
    for (node, process) in processes {
      let end = try process.wait()
      nodes.withLock { $0.processes[node] = nil }
      if end != .exited(0) { complaint = "node \(node): \(end)" }
    }
    return complaint
  }

  private func lastWords(of node: Int) -> String {
    let text = (try? TextFile.read("\(path)/node\(node).log")) ?? ""
    return text.split(whereSeparator: \.isNewline).last.map(String.init) ?? "nothing"
  }

  // MARK: Clients

  package func port(of node: Int) -> Int { ports[node - 1] }

  package func client(of node: Int) async throws(ClientError) -> RESPClient {
    try await .connect(host: "127.0.0.1", port: port(of: node), patience: .seconds(10))
  }

  /// The same of a node that is about to start.
  package func patientClient(of node: Int) async throws(ClientError) -> RESPClient {
    let deadline = ContinuousClock.now + .seconds(60)
    while true {
      do throws(ClientError) {
        return try await client(of: node)
      } catch {
        guard ContinuousClock.now < deadline else { throw error }
        try? await Task.sleep(for: .milliseconds(20))
      }
    }
  }

  /// Who leads, as soon as somebody does.
  ///
  /// - Throws: if a node has ended by itself, or nobody leads for a minute.
  package func leader() async throws(ClientError) -> Int {
    let deadline = ContinuousClock.now + .seconds(60)
    var node = 0
    while true {
      let ended = nodes.withLock { $0.processes.first { !$0.value.isRunning }?.key }
      if let ended {
        throw ClientError("node \(ended) has ended: \(lastWords(of: ended))")
      }
      guard ContinuousClock.now < deadline else {
        throw ClientError("nobody has led for a minute; node 1 said last: \(lastWords(of: 1))")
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
