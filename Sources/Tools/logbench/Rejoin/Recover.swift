// logbench recover, logbench catchup: how long it takes until a node is back.

import ArgumentParser
import RaftLogToolSupport

struct Recover: ParsableCommand {
  static let configuration = CommandConfiguration(
    abstract: "Kills a follower, and measures until it has its state again.",
    discussion: """
      From the start of its process until its state machine has all that was committed, beside a raw read of \
      its log.
      """)

  @OptionGroup var options: ReturnOptions

  func run() throws { try options.run(.recovery) }
}

struct CatchUp: ParsableCommand {
  static let configuration = CommandConfiguration(
    commandName: "catchup",
    abstract: "Kills a follower, writes, and measures until it has what was written.",
    discussion: """
      From the start of its process until all of it is on its disk, beside raw writes of as many bytes, synced \
      by mebibytes.
      """)

  @OptionGroup var options: ReturnOptions

  func run() throws { try options.run(.catchUp) }
}

struct ReturnOptions: ParsableArguments {
  @Option(help: "Bytes of values that are written.")
  var bytes = 256 << 20

  @Option(help: "How often the node is killed.")
  var rounds = 5

  @OptionGroup var work: WorkOptions

  func validate() throws {
    guard bytes >= 1 << 20, (1...1000).contains(rounds) else {
      throw ValidationError("--bytes takes at least \(1 << 20), --rounds 1 to 1000.")
    }
  }

  func run(_ kind: RejoinBenchmark.Kind) throws {
    try work.run { workspace in
      var report = Report(
        json: work.json, format: "logbench.return/1",
        legend: "ratio: the time of the raw reads or writes to that of the node")
      let before = workspace.machineTime
      try report.begin(ReturnResult.columns)
      let bench = RejoinBenchmark(workspace: workspace, kind: kind, rounds: rounds, bytes: bytes)
      try report.row(bench.measure(report))
      try report.finish(workspace.machineTime.use(since: before))
    }
  }
}
