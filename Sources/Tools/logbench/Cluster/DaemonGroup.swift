import LogIO
import RaftClusterTools
import RaftLogToolSupport

/// A cluster of three `raftlog` processes, driven by Redis clients connected to the leader.
struct DaemonGroup: MeasuredGroup {
  let group: LocalCluster

  /// Starts the nodes.
  ///
  /// - Parameters:
  ///   - path: The directory to create for the nodes' data.
  ///   - options: Additional command-line arguments for every node.
  init(in path: String, options: [String] = []) throws {
    _ = try POSIXDirectory(path: path, create: true)
    group = try LocalCluster(
      count: 3, in: path, program: ChildProcess.sibling("raftlog"), options: options)
  }

  func end() throws { group.end() }

  var processes: [Int32] { (1...group.count).compactMap(group.process(of:)) }

  func serve(_ clients: Int, _ load: Load, for nanoseconds: UInt64) throws -> ClusterSlice {
    try blocking {
      let port = group.port(of: try await group.leader())
      return try await LoadClient.serve(clients, load, port: port, for: nanoseconds)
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
      let sample = try serve(8, Load(bytes: valueBytes), for: 200_000_000)
      written += sample.answers * valueBytes
      failures = sample.answers == 0 ? failures + 1 : 0
      guard failures < 50 else {
        throw ChildError(reason: "the cluster is rejecting writes; check whether the disk is full")
      }
    }
    return written
  }

  /// Kills a follower and returns its ID.
  ///
  /// The follower takes a snapshot first, so that it does not reapply old entries on restart.
  func killFollower() throws -> Int {
    try blocking {
      let node = try await group.leader() % group.count + 1
      try await group.takeSnapshot(on: node)
      try group.kill(node)
      return node
    }
  }

  /// The highest peak RSS of any node, or `nil` if it is unavailable.
  var peakBytes: UInt64? {
    processes.compactMap { PeakMemory.bytes(of: $0) }.max()
  }
}
