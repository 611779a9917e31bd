import RaftClusterTools
import RaftLogToolSupport

/// A cluster of `raftlog` processes, driven by Redis clients connected to the leader.
struct DaemonCluster: SystemUnderTest {
  let nodes: LocalCluster

  /// Runs `body` with a new cluster, then kills the nodes and deletes their data.
  ///
  /// `options` are additional command-line arguments for every node.
  static func run<Value>(
    in workspace: Workspace, count: Int = 3, options: [String] = [],
    _ body: (DaemonCluster) throws -> Value
  ) throws -> Value {
    let nodes = try LocalCluster(
      count: count, in: workspace.makeDirectory("group"),
      executable: ChildProcess.sibling("raftlog"), options: options)
    defer {
      nodes.killAll()
      workspace.discard("group")
    }
    return try body(DaemonCluster(nodes: nodes))
  }

  var processes: [Int32] { (1...nodes.count).compactMap(nodes.processID(of:)) }

  func runClients(_ clients: Int, _ load: ClientLoad, for nanoseconds: UInt64) throws -> Sample {
    try blocking {
      let port = nodes.port(of: try await nodes.leader())
      return try await LoadClient.runClients(clients, load, port: port, for: nanoseconds)
    }
  }

  /// Writes values totaling at least `bytes` from eight clients, and returns the actual total.
  @discardableResult
  func write(_ bytes: Int, inValuesOf valueBytes: Int) throws -> Int {
    var (written, failures) = (0, 0)
    while written < bytes {
      ProgressLine.show("writing", written, of: bytes)
      let sample = try runClients(8, ClientLoad(bytes: valueBytes), for: 200_000_000)
      written += sample.operations * valueBytes
      failures = sample.operations == 0 ? failures + 1 : 0
      guard failures < 50 else {
        throw BenchmarkError(
          reason: "the cluster is rejecting writes; check whether the disk is full")
      }
    }
    return written
  }
}
