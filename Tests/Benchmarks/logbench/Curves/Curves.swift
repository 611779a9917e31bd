import ArgumentParser
import RaftLogToolSupport

struct Curves: ParsableCommand {
  static let configuration = CommandConfiguration(
    abstract: "Measures how throughput and latency scale with load and cluster size.",
    discussion: """
      The benchmark has five parts. 'clients', 'bytes' and 'members' vary the client count, entry \
      size and node count of an embedded cluster. 'log' appends to a standalone log as it grows to \
      10 GiB. 'conditions' measures three raftlog processes during a follower outage, catch-up and \
      snapshots.
      """)

  @Option(help: "The duration of each sample, in seconds.")
  var seconds = 1.0

  @Option(help: "The number of samples per point.")
  var rounds = 3

  @Option(help: "Run only this part.")
  var only: CurvesPart?

  @OptionGroup var common: CommonOptions

  func validate() throws {
    guard seconds > 0, seconds <= 600, (1...1000).contains(rounds) else {
      throw ValidationError(
        "--seconds must be greater than 0 and at most 600, and --rounds between 1 and 1000.")
    }
  }

  func run() throws {
    try common.run { workspace in
      var report = Report(json: common.json, format: "logbench.curves/1", legend: Self.legend)
      let before = workspace.hostCounters
      for kind in CurveKind.allCases where isSelected(kind.part) {
        let curve = try measure(kind, in: workspace, report)
        try report.beginTable(CurveRow.columns)
        for point in curve.points {
          try report.row(CurveRow(kind: kind, point: point))
        }
      }
      if isSelected(.conditions) {
        let bench = ConditionsBenchmark(workspace: workspace, rounds: rounds, seconds: seconds)
        let rows = try bench.measure(report)
        try report.beginTable(ConditionRow.columns)
        for row in rows { try report.row(row) }
      }
      try report.finish(workspace.hostCounters.backgroundLoad(since: before))
    }
  }

  private func isSelected(_ part: CurvesPart) -> Bool { only == nil || only == part }

  private static let legend = """
    baseline: ops/s of a minimal C program that replicates to three nodes with group commit;
      for the log curve, raw synced writes per second
    CPU: CPU time per operation, including all nodes and clients
    ratio: throughput relative to normal operation
    by CPU: the ratio to expect from the change in CPU time per operation alone
    """

  private func measure(
    _ kind: CurveKind, in workspace: Workspace, _ report: Report
  ) throws -> Curve {
    var curve = Curve(kind)
    func add(_ x: Int, _ clients: [Int], bytes: Int = 256, members: Int = 3) throws {
      let bench = ClusterBenchmark(
        workspace: workspace, baseline: ReplicationBaseline(overSockets: false),
        load: ClientLoad(bytes: bytes),
        seconds: seconds, rounds: rounds, externalBenchmarks: [])
      try bench.measure(clients, report) {
        try EmbeddedCluster(in: $0, members: members)
      } _: { result, _ in
        curve.add(
          Curve.Point(
            x: kind == .clients ? result.raftlog.clients : x, raftlog: result.raftlog,
            baseline: members == 3 ? result.baseline : nil))
      }
    }
    switch kind {
    case .clients: try add(0, [1, 4, 16, 64, 256, 1024, 4096])
    case .bytes:
      for size in [64, 1 << 10, 8 << 10, 64 << 10, 1 << 20] { try add(size, [64], bytes: size) }
    case .members: for count in [1, 2, 3, 5, 7] { try add(count, [64], members: count) }
    case .log:
      for point in try LogSizeBenchmark(workspace: workspace, rounds: rounds, seconds: seconds)
        .measure(report)
      { curve.add(point) }
    }
    return curve
  }
}

enum CurvesPart: String, ExpressibleByArgument, CaseIterable {
  case clients, bytes, members, log, conditions
}

extension CurveKind {
  fileprivate var part: CurvesPart {
    switch self {
    case .clients: .clients
    case .bytes: .bytes
    case .members: .members
    case .log: .log
    }
  }
}
