import RaftClusterTools
import RaftLogToolSupport

/// Measures how long a killed follower takes to rejoin its cluster.
///
/// The time runs from process start until the follower reports that it has reached the leader's
/// last index. It is compared with a probe that reads or writes the same number of bytes.
struct RejoinBenchmark {
  enum Kind {
    /// The follower already has all entries on disk and must replay them.
    case recovery
    /// The follower must fetch the entries that were written while it was down.
    case catchUp
  }

  let workspace: Workspace
  let kind: Kind
  let rounds: Int
  /// The total size of the values to write: once for `recovery`, and per round for `catchUp`.
  let bytes: Int

  private static let valueBytes = 64 << 10

  func measure() throws -> RejoinResult {
    StandardError.progress("starting three nodes")
    // Disable automatic snapshots, which would shrink the data to read or transfer by an
    // unpredictable amount.
    return try DaemonCluster.run(in: workspace, options: ["--snapshot-every", "off"]) { cluster in
      var result = RejoinResult(kind: kind)
      if kind == .recovery { try cluster.write(bytes, inValuesOf: Self.valueBytes) }
      try ProgressLine.rounds(rounds, of: "restarting a follower") {
        let node = try blocking { try await cluster.nodes.leader() } % cluster.nodes.count + 1
        let (bytes, runProbe) = try kill(node, in: cluster)
        Quiescence.waitForWrites(of: cluster.processes)
        result.milliseconds.append(try measureRejoin(of: node, in: cluster.nodes))
        Quiescence.waitForWrites(of: cluster.processes)
        result.probeMilliseconds.append(Double(try runProbe()) / 1e6)
        result.megabytes.append(Double(bytes) / 1e6)
      }
      return result
    }
  }

  /// Kills a follower and, for `catchUp`, writes the entries that it will have to fetch.
  ///
  /// - Returns: The number of bytes that the follower must read or fetch, and a closure that
  ///   returns the nanoseconds that the equivalent raw reads or writes take.
  private func kill(
    _ node: Int, in cluster: DaemonCluster
  ) throws -> (bytes: Int, probe: () throws -> UInt64) {
    switch kind {
    case .recovery:
      try cluster.nodes.kill(node)
      let probe = try ReadProbe(log: cluster.nodes.directory(of: node))
      try probe.readWarm()
      return (probe.bytes, probe.readWarm)
    case .catchUp:
      // The snapshot keeps the follower from reapplying old entries on restart.
      try blocking { try await cluster.nodes.takeSnapshot(on: node) }
      try cluster.nodes.kill(node)
      let bytes = try cluster.write(bytes, inValuesOf: Self.valueBytes)
      func probe() throws -> UInt64 {
        defer { workspace.discard("copy") }
        return try AppendProbe.measureSequentialWrite(workspace.freshPath("copy"), bytes: bytes)
      }
      return (bytes, probe)
    }
  }

  /// Restarts a node and returns the milliseconds that it takes to reach the leader's last index.
  private func measureRejoin(of node: Int, in cluster: LocalCluster) throws -> Double {
    try blocking {
      let lastIndex = try await cluster.logIndex(.last, of: cluster.leader())
      let start = Clock.nanoseconds
      try cluster.start(node)
      try await cluster.wait(for: node, toReach: lastIndex, kind == .recovery ? .applied : .durable)
      return Double(Clock.nanoseconds - start) / 1e6
    }
  }
}

/// The measurements of each round.
struct RejoinResult {
  let kind: RejoinBenchmark.Kind
  var megabytes: [Double] = []
  var milliseconds: [Double] = []
  var probeMilliseconds: [Double] = []

  var cells: [Cell] {
    let name =
      kind == .recovery ? "recovery of a killed follower" : "catch-up of a lagging follower"
    let speeds = megabytes.ratios(to: milliseconds).map { $0 * 1e3 }
    return [
      .label(
        "scenario", name, width: 32, json: ["part": kind == .recovery ? "recover" : "catchup"]),
      .number("MB", megabytes.median, key: "megabytes"),
      .number("ms", milliseconds.median, key: "median_ms"), .range(milliseconds, key: "times_ms"),
      .number("MB/s", speeds.median, key: "megabytes_per_second"),
    ] + Cell.ratio(probeMilliseconds.ratios(to: milliseconds))
  }
}
