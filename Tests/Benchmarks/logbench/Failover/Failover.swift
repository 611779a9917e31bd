import ArgumentParser
import RaftLogToolSupport

struct Failover: ParsableCommand {
  static let configuration = CommandConfiguration(
    abstract: "Measures how long writes are unavailable after the leader is killed.",
    discussion: """
      Runs a cluster of three processes. The result includes the election timeout of 150 to \
      300 ms. It depends on the protocol rather than on the hardware, so it is not compared with \
      the device.
      """)

  @Option(help: "The number of times to kill the leader.")
  var rounds = 21

  @OptionGroup var common: CommonOptions

  func validate() throws {
    guard (1...10_000).contains(rounds) else {
      throw ValidationError("--rounds must be between 1 and 10000.")
    }
  }

  func run() throws {
    try common.run { workspace in
      var report = Report(json: common.json, format: "logbench.failover/1", legend: Self.legend)
      let before = workspace.hostCounters
      try report.beginTable(FailoverResult.columns)
      let times = try FailoverBenchmark(workspace: workspace, rounds: rounds).measure(report)
      try report.row(FailoverResult(milliseconds: times))
      try report.finish(workspace.hostCounters.backgroundLoad(since: before))
    }
  }

  private static let legend = """
    failover time: from just before the leader is killed until another node acknowledges a write
    """
}

struct FailoverResult {
  /// The failover time of each round.
  let milliseconds: [Double]
}

extension FailoverResult: Reportable {
  static let columns = [
    Column("", 16, .left), Column("median ms", 10), Column("min-max", 12), Column("rounds", 7),
  ]

  var cells: [String] {
    [
      "failover time", TextFormat.decimal(Statistics.median(milliseconds), 0),
      ReportFormat.range(milliseconds, 0), "\(milliseconds.count)",
    ]
  }

  func write(to line: inout JSONWriter) {
    line.field("median_ms", Statistics.median(milliseconds), places: 1)
    line.field("times_ms", milliseconds, places: 1)
  }
}
