// logbench failover: how long clients wait after the leader was killed.

import ArgumentParser
import RaftLogToolSupport

struct Failover: ParsableCommand {
  static let configuration = CommandConfiguration(
    abstract:
      "Kills the leader of three processes, and measures until a write is acknowledged again.",
    discussion: """
      Followers campaign after 150 to 300 ms without a leader; what comes on top of that is the group's. \
      There is no probe beside it: the time is the protocol's, and not the machine's.
      """)

  @Option(help: "How often the leader is killed.")
  var rounds = 21

  @OptionGroup var work: WorkOptions

  func validate() throws {
    guard (1...10_000).contains(rounds) else {
      throw ValidationError("--rounds takes 1 to 10000.")
    }
  }

  func run() throws {
    try work.run { workspace in
      var report = Report(json: work.json, format: "logbench.failover/1", legend: Self.legend)
      let before = workspace.machineTime
      try report.begin(FailoverResult.columns)
      let times = try FailoverBench(workspace: workspace, rounds: rounds).measure(report)
      try report.row(FailoverResult(milliseconds: times))
      try report.finish(workspace.machineTime.use(since: before))
    }
  }

  private static let legend = """
    a write waits: from before the leader is killed until another node has acknowledged it
    """
}

struct FailoverResult {
  /// Of each time.
  let milliseconds: [Double]
}

extension FailoverResult: Reportable {
  static let columns = [
    Column("", 16, .left), Column("median ms", 10), Column("min-max", 12), Column("times", 7),
  ]

  var cells: [String] {
    [
      "a write waits", TextFormat.decimal(Samples.median(milliseconds), 0),
      Text.range(milliseconds, 0), "\(milliseconds.count)",
    ]
  }

  func write(to line: inout JSONWriter) {
    line.field("median_ms", Samples.median(milliseconds), places: 1)
    line.field("times_ms", milliseconds, places: 1)
  }
}
