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

  init(in path: String, members: Int = 3) throws {
    let ports = try blocking { try await LocalCluster.reservePorts(members) }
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

  func shutdown() throws {
    for node in nodes { node.stop() }
    try blocking { for task in runTasks { try await task.value } }
  }

  var processes: [Int32] { [] }

  func runClients(_ clients: Int, _ load: ClientLoad, for nanoseconds: UInt64) throws
    -> ClusterSample
  {
    let payloads = Payloads.random(count: clients, bytes: load.bytes)
    return try blocking {
      let leader = try await leader()
      return try await withThrowingTaskGroup(of: ClusterSample.self) { tasks in
        let start = Clock.nanoseconds
        for payload in payloads {
          tasks.addTask { try await Self.append(payload, to: leader, until: start + nanoseconds) }
        }
        var total = ClusterSample()
        for try await sample in tasks { total.merge(sample) }
        total.nanoseconds = Clock.nanoseconds - start
        return total
      }
    }
  }

  private func leader() async throws -> Node {
    while true {
      for node in nodes where try await node.status()?.role == .leader { return node }
      try await Task.sleep(for: .milliseconds(10))
    }
  }

  @concurrent
  private static func append(
    _ payload: Bytes, to node: Node, until deadline: UInt64
  ) async throws -> ClusterSample {
    var sample = ClusterSample()
    var now = Clock.nanoseconds
    while now < deadline {
      if try await append(payload, to: node) { sample.add(Clock.nanoseconds - now) }
      now = Clock.nanoseconds
    }
    return sample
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
