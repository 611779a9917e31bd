import LogBuffers
import LogFormat
import Logging
import Raft
import RaftClusterTools
import RaftLog
import RaftLogToolSupport
import RaftTransport

/// A cluster whose nodes run in this process and communicate over loopback TCP.
struct EmbeddedCluster: SystemUnderTest {
  private typealias Node = ReplicatedLog<Bytes>

  private let nodes: [Node]
  private let runTasks: [Task<Void, any Error>]

  /// Runs `body` with a new cluster of three nodes, then stops the nodes.
  static func run(in workspace: Workspace, _ body: (EmbeddedCluster) throws -> Void) throws {
    let cluster = try EmbeddedCluster(in: workspace.freshPath("group"))
    do {
      try body(cluster)
    } catch {
      try? cluster.shutdown()
      throw error
    }
    try cluster.shutdown()
  }

  private init(in path: String) throws {
    let ports = try blocking { try await LocalCluster.reservePorts(3) }
    let peers = ports.enumerated().map {
      PeerAddress(id: NodeID($0 + 1), host: "127.0.0.1", port: $1)
    }
    nodes = peers.map { peer in
      var configuration = NodeConfiguration(
        id: peer.id, directory: "\(path)/node\(peer.id)", peers: peers)
      configuration.logger = Logger(label: "logbench") { _ in SwiftLogNoOpLogHandler() }
      return Node(configuration: configuration)
    }
    runTasks = nodes.map { node in Task { try await node.run() } }
  }

  private func shutdown() throws {
    for node in nodes { node.stop() }
    try blocking { for task in runTasks { try await task.value } }
  }

  var processes: [Int32] { [] }

  func runClients(_ clients: Int, _ load: ClientLoad, for nanoseconds: UInt64) throws -> Sample {
    let payloads = Payloads.random(count: clients, bytes: load.bytes)
    return try blocking {
      let leader = try await leader()
      return try await Sample.ofTasks(
        payloads, for: nanoseconds, on: load.isInline ? leader.taskExecutor : nil
      ) {
        try await Self.append($0, to: leader)
      }
    }
  }

  private func leader() async throws -> Node {
    while true {
      for node in nodes where try await node.status()?.role == .leader { return node }
      try await Task.sleep(for: .milliseconds(10))
    }
  }

  /// Appends one entry. Returns `false` if it was rejected or its outcome is unknown, which can
  /// happen when the leader changes on a busy host.
  private static func append(_ payload: Bytes, to node: Node) async throws -> Bool {
    do {
      try await node.append(payload)
      return true
    } catch {
      if error.code == .stopped { throw error }
      try await Task.sleep(for: .milliseconds(1))
      return false
    }
  }
}
