import ArgumentParser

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
    try common.report("logbench.failover/1", legend: Self.legend) { workspace, report in
      let times = try FailoverBenchmark(workspace: workspace, rounds: rounds).measure()
      try report.row([
        .label("", "failover time", width: 16, json: [:]),
        .number("median ms", times.median, key: "median_ms"), .range(times, key: "times_ms"),
        .count("rounds", rounds),
      ])
    }
  }

  private static let legend = """
    failover time: from just before the leader is killed until another node acknowledges a write
    """
}
