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

  func measure(_ report: Report) throws -> RejoinResult {
    report.progress("starting three nodes")
    // Disable automatic snapshots, which would shrink the data to read or transfer by an
    // unpredictable amount.
    let cluster = try DaemonCluster(
      in: workspace.freshPath("group"), options: ["--snapshot-every", "off"])
    defer {
      try? cluster.shutdown()
      workspace.discard("group")
    }
    var result = RejoinResult(kind: kind)
    if kind == .recovery { _ = try write(to: cluster, report) }
    for round in 1...rounds {
      let (node, runProbe) = try killFollower(in: cluster, report)
      Quiescence.waitForWrites(of: cluster.processes)
      report.progress("round \(round) of \(rounds): restarting the follower")
      result.seconds.append(try measureRejoin(of: node, in: cluster.nodes))
      Quiescence.waitForWrites(of: cluster.processes)
      try result.add(runProbe())
    }
    return result
  }

  /// Kills a follower and, for `catchUp`, writes the entries that it will have to fetch.
  ///
  /// - Returns: The follower's ID, and a closure that times the equivalent raw reads or writes.
  private func killFollower(
    in cluster: DaemonCluster, _ report: Report
  ) throws -> (node: Int, probe: () throws -> (bytes: Int, nanoseconds: UInt64)) {
    switch kind {
    case .recovery:
      let node = try blocking { try await cluster.nodes.leader() } % cluster.nodes.count + 1
      try cluster.nodes.kill(node)
      let probe = try ReadProbe(log: cluster.nodes.directory(of: node))
      try probe.readWarm()
      return (node, { (probe.bytes, try probe.readWarm()) })
    case .catchUp:
      let node = try cluster.killFollower()
      let bytes = try write(to: cluster, report)
      let copy = workspace.freshPath("copy")
      return (
        node,
        {
          defer { workspace.discard("copy") }
          return (bytes, try AppendProbe.measureSequentialWrite(copy, bytes: bytes))
        }
      )
    }
  }

  private func write(to cluster: DaemonCluster, _ report: Report) throws -> Int {
    try cluster.write(bytes, inValuesOf: Self.valueBytes) {
      report.progress("writing, \(ReportFormat.percentage($0, of: bytes))")
    }
  }

  /// Restarts a node and returns the time it takes to reach the leader's last index, in seconds.
  private func measureRejoin(of node: Int, in cluster: LocalCluster) throws -> Double {
    try blocking {
      let lastIndex = try await cluster.logIndex(.last, of: cluster.leader())
      let start = Clock.nanoseconds
      try cluster.start(node)
      try await cluster.wait(for: node, toReach: lastIndex, kind == .recovery ? .applied : .durable)
      return Double(Clock.nanoseconds - start) / 1e9
    }
  }
}

struct RejoinResult {
  let kind: RejoinBenchmark.Kind
  var seconds: [Double] = []
  private var probeSeconds: [Double] = []
  private var bytes: [Double] = []

  init(kind: RejoinBenchmark.Kind) { self.kind = kind }

  mutating func add(_ probe: (bytes: Int, nanoseconds: UInt64)) {
    bytes.append(Double(probe.bytes))
    probeSeconds.append(Double(probe.nanoseconds) / 1e9)
  }

  /// The probe's time divided by the node's time, for each round.
  var ratios: [Double] { zip(probeSeconds, seconds).map { $0 / max($1, 1e-9) } }
  private var megabytesPerSecond: Double {
    Statistics.median(zip(bytes, seconds).map { $0 / $1 / 1e6 })
  }
}

extension RejoinResult: Reportable {
  static let columns = [
    Column("scenario", 34, .left), Column("MB", 8), Column("ms", 8), Column("MB/s", 8),
    Column("ratio", 8), Column("min-max", 14),
  ]

  private var name: String {
    kind == .recovery ? "recovery of a killed follower" : "catch-up of a lagging follower"
  }

  var cells: [String] {
    [
      name, TextFormat.decimal(Statistics.median(bytes) / 1e6, 0),
      TextFormat.decimal(Statistics.median(seconds) * 1e3, 0),
      TextFormat.decimal(megabytesPerSecond, 0),
      TextFormat.decimal(Statistics.median(ratios), 2), ReportFormat.range(ratios, 2),
    ]
  }

  func write(to line: inout JSONWriter) {
    line.field("part", kind == .recovery ? "recover" : "catchup")
    line.field("bytes", Statistics.median(bytes), places: 0)
    line.field("seconds", seconds, places: 4)
    line.field("megabytes_per_second", megabytesPerSecond, places: 1)
    line.field("ratio", Statistics.median(ratios), places: 4)
    line.field("ratios", ratios, places: 4)
  }
}
