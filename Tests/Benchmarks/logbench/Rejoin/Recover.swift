import ArgumentParser

struct Recover: ParsableCommand {
  static let configuration = CommandConfiguration(
    abstract: "Measures how long a killed follower takes to recover its state.",
    discussion: """
      The time runs from process start until the follower has applied all committed entries. It \
      is compared with a raw read of the follower's log from the page cache.
      """)

  @OptionGroup var options: RejoinOptions

  func run() throws { try options.run(.recovery) }
}

struct CatchUp: ParsableCommand {
  static let configuration = CommandConfiguration(
    commandName: "catchup",
    abstract: "Measures how long a restarted follower takes to catch up on missed writes.",
    discussion: """
      The time runs from process start until the missed entries are durable on the follower. It \
      is compared with writing the same number of bytes to a raw file, with one sync per MiB.
      """)

  @OptionGroup var options: RejoinOptions

  func run() throws { try options.run(.catchUp) }
}

/// The options shared by `logbench recover` and `logbench catchup`.
struct RejoinOptions: ParsableArguments {
  @Option(help: "The total size of the values to write, in bytes.")
  var bytes = 256 << 20

  @Option(help: "The number of times to kill and restart a follower.")
  var rounds = 5

  @OptionGroup var common: CommonOptions

  func validate() throws {
    guard bytes >= 1 << 20, (1...1000).contains(rounds) else {
      throw ValidationError("--bytes must be at least \(1 << 20), and --rounds between 1 and 1000.")
    }
  }

  func run(_ kind: RejoinBenchmark.Kind) throws {
    let legend = "ratio: raw I/O time divided by the follower's time; higher is better"
    try common.report("logbench.rejoin/2", legend: legend) { workspace, report in
      let bench = RejoinBenchmark(workspace: workspace, kind: kind, rounds: rounds, bytes: bytes)
      try report.row(bench.measure().cells)
    }
  }
}
