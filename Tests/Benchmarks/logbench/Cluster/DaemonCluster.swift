import LogIO
import RaftClusterTools
import RaftLogToolSupport

/// A cluster of `raftlog` processes, driven by Redis clients connected to the leader.
struct DaemonCluster: SystemUnderTest {
  let nodes: LocalCluster

  /// Starts the nodes.
  ///
  /// - Parameters:
  ///   - path: The directory to create for the nodes' data.
  ///   - count: The number of nodes.
  ///   - options: Additional command-line arguments for every node.
  init(in path: String, count: Int = 3, options: [String] = []) throws {
    _ = try POSIXDirectory(path: path, create: true)
    nodes = try LocalCluster(
      count: count, in: path, executable: ChildProcess.sibling("raftlog"), options: options)
  }

  func shutdown() throws { nodes.killAll() }

  var processes: [Int32] { (1...nodes.count).compactMap(nodes.processID(of:)) }

  func runClients(_ clients: Int, _ load: ClientLoad, for nanoseconds: UInt64) throws
    -> ClusterSample
  {
    try blocking {
      let port = nodes.port(of: try await nodes.leader())
      return try await LoadClient.runClients(clients, load, port: port, for: nanoseconds)
    }
  }

  /// Writes values totaling at least `bytes` from eight clients, and returns the actual total.
  @discardableResult
  func write(
    _ bytes: Int, inValuesOf valueBytes: Int, _ progress: (Int) -> Void = { _ in }
  ) throws -> Int {
    var (written, failures) = (0, 0)
    while written < bytes {
      progress(written)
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

  /// Kills a follower and returns its ID.
  ///
  /// The follower takes a snapshot first, so that it does not reapply old entries on restart.
  func killFollower() throws -> Int {
    try blocking {
      let node = try await nodes.leader() % nodes.count + 1
      try await nodes.takeSnapshot(on: node)
      try nodes.kill(node)
      return node
    }
  }

  /// The highest peak RSS of any node, or `nil` if it is unavailable.
  var peakBytes: UInt64? {
    processes.compactMap { PeakMemory.bytes(of: $0) }.max()
  }
}
