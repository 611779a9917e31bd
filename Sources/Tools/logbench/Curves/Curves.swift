// logbench curves: not how fast a group is, but how that changes.

import ArgumentParser
import RaftLogToolSupport

struct Curves: ParsableCommand {
  static let configuration = CommandConfiguration(
    abstract: "Measures how answers change with clients, sizes and members.",
    discussion: """
      A group within this program, beside the ceiling of such a group, and one log as it grows. The model of a \
      curve has two numbers: what an answer takes, and what it takes besides for each byte or member, or by the \
      share that it has in a group of entries. So has that of its 99th percentile.
      """)

  @Option(help: "Seconds of each slice.")
  var seconds = 1.0

  @Option(help: "Slices of each point.")
  var rounds = 3

  @Option(help: "Measure this only: clients, bytes, members, log or conditions.")
  var only: CurvesPart?

  @OptionGroup var work: WorkOptions

  func validate() throws {
    guard seconds > 0, seconds <= 600, (1...1000).contains(rounds) else {
      throw ValidationError("--seconds takes more than 0, up to 600; --rounds 1 to 1000.")
    }
  }

  func run() throws {
    try work.run { workspace in
      var report = Report(json: work.json, format: "logbench.curves/1", legend: Self.legend)
      let before = workspace.machineTime
      for kind in CurveKind.allCases where isWanted(kind.part) {
        let curve = try measure(kind, in: workspace, report)
        try report.begin(CurveRow.columns)
        for point in curve.points {
          try report.row(CurveRow(kind: kind, point: point))
        }
      }
      if isWanted(.conditions) {
        let bench = ConditionsBench(workspace: workspace, rounds: rounds, seconds: seconds)
        let rows = try bench.measure(report)
        try report.begin(ConditionRow.columns)
        for row in rows { try report.row(row) }
      }
      try report.finish(workspace.machineTime.use(since: before))
    }
  }

  private func isWanted(_ part: CurvesPart) -> Bool { only == nil || only == part }

  private static let legend = """
    model: answers a second if the time of one is a line over its share in a group of entries, its bytes, or members;
    and the 99th percentile as a line over the time that all clients' answers take. While something else goes on:
    answers to undisturbed ones, if the processors are as busy, and each takes its CPU (of nodes and clients)
    ceiling: a program in C that replicates among three, with group commit and a quorum, and does nothing else; for a
    lone log raw writes, each of them synced
    """

  private func measure(
    _ kind: CurveKind, in workspace: Workspace, _ report: Report
  ) throws -> Curve {
    var curve = Curve(kind)
    func add(_ x: Int, _ clients: [Int], bytes: Int = 256, members: Int = 3) throws {
      let bench = ClusterBench(
        workspace: workspace, ceiling: ReplicationBaseline(overSockets: false),
        load: Load(bytes: bytes),
        seconds: seconds, rounds: rounds, peers: [])
      try bench.measure(clients, report) {
        try EmbeddedGroup(in: $0, members: members)
      } _: { cell, _ in
        curve.add(
          Curve.Point(
            x: kind == .clients ? cell.own.clients : x, own: cell.own,
            ceiling: members == 3 ? cell.ceiling : nil))
      }
    }
    switch kind {
    case .clients: try add(0, [1, 4, 16, 64, 256, 1024, 4096])
    case .bytes:
      for size in [64, 1 << 10, 8 << 10, 64 << 10, 1 << 20] { try add(size, [64], bytes: size) }
    case .members: for count in [1, 2, 3, 5, 7] { try add(count, [64], members: count) }
    case .log:
      for point in try LogSizes(workspace: workspace, rounds: rounds, seconds: seconds)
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
