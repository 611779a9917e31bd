// DaemonGroup: three processes of raftlog, and clients of Redis that ask the leader.

import LogIO
import RaftClusterTools
import RaftLogToolSupport

struct DaemonGroup: MeasuredGroup {
  let group: LocalCluster

  /// - Parameters:
  ///   - path: a new directory is made there.
  ///   - options: more of them, for each node.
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

  /// Has a few clients write so many bytes, or a little more.
  ///
  /// - Returns: how many.
  @discardableResult
  func write(
    _ bytes: Int, inValuesOf valueBytes: Int, _ progress: (Int) -> Void = { _ in }
  ) throws -> Int {
    var (written, failures) = (0, 0)
    while written < bytes {
      progress(written)
      let slice = try serve(8, Load(bytes: valueBytes), for: 200_000_000)
      written += slice.answers * valueBytes
      failures = slice.answers == 0 ? failures + 1 : 0
      guard failures < 50 else {
        throw ChildError(reason: "the group takes no writes: see whether its disk is full")
      }
    }
    return written
  }

  /// A follower, which is killed. It has a snapshot of what it had: nothing of that is to be done again.
  func killFollower() throws -> Int {
    try blocking {
      let node = try await group.leader() % group.count + 1
      try await group.takeSnapshot(on: node)
      try group.kill(node)
      return node
    }
  }

  /// The most memory that one of the nodes has had, in bytes; nil where the system does not say.
  var peakBytes: UInt64? {
    processes.compactMap { PeakMemory.bytes(of: $0) }.max()
  }
}
