import ArgumentParser
import LogStorage
import RaftLogToolSupport

struct Wal: ParsableCommand {
  static let configuration = CommandConfiguration(
    abstract: "Measures the append, replay and open performance of a standalone log.",
    discussion: """
      Appends and replays alternate with a probe that performs the equivalent raw I/O. Results \
      are medians over all rounds. Compare ratios rather than absolute numbers, which vary between \
      hosts and from day to day. Run this command on an idle host.
      """)

  @Option(help: "The duration of each append sample, in seconds.")
  var seconds = 2.0

  @Option(help: "The number of samples per scenario.")
  var rounds = 5

  @Option(help: "Run only this part.")
  var only: WalPart?

  @Option(help: "Run only the append scenarios whose name contains this text, such as 'threads'.")
  var scenario: String?

  @Option(
    name: .customLong("compare"),
    help: """
      A program to compare appends with, as NAME=COMMAND. The placeholders {bytes}, {batch}, \
      {threads}, {seconds} and {dir} in COMMAND are replaced with their values. The program must \
      print recs/s=NUMBER. It may also print p50=, p99= and p999= with a latency in us or ms.
      """)
  var externalBenchmarks: [ExternalBenchmark] = []

  @Option(help: "The size of the log to replay, in bytes.")
  var replayBytes = 1 << 30

  @Option(
    help: """
      The size of the log to open, in bytes. It is compared with a log of one tenth the size. \
      (default: 1 GiB, or 10 GiB with --only open)
      """)
  var openBytes: Int?

  @Option(help: "The compression codec for batches. The payloads are incompressible.")
  var codec: CodecChoice = .auto

  @OptionGroup var common: CommonOptions

  func validate() throws {
    try schedule.validate()
    guard externalBenchmarks.isEmpty || includes(.append) else {
      throw ValidationError("--compare cannot be used with --only replay or --only open.")
    }
    guard !scenarios.isEmpty else {
      let names = AppendScenario.all.map(\.name).joined(separator: "; ")
      throw ValidationError("--scenario must match one of: \(names).")
    }
    guard replayBytes >= 1 << 20 else {
      throw ValidationError("--replay-bytes must be at least \(1 << 20).")
    }
    guard openBytes ?? .max >= 10 << 20 else {
      throw ValidationError("--open-bytes must be at least \(10 << 20).")
    }
  }

  func run() throws {
    try common.report("logbench.wal/2", legend: Self.legend) { workspace, report in
      for scenario in scenarios where includes(.append) {
        let bench = AppendBenchmark(
          workspace: workspace, options: options, schedule: schedule,
          externalBenchmarks: externalBenchmarks)
        for row in try bench.measure(scenario).rows { try report.row(row) }
      }
      if includes(.replay) {
        let bench = ReplayBenchmark(
          workspace: workspace, options: options, rounds: rounds, bytes: replayBytes)
        for result in try bench.measure() { try report.row(result.cells) }
      }
      if includes(.open) {
        let bytes = openBytes ?? (only == .open ? 10 << 30 : 1 << 30)
        let bench = OpenBenchmark(
          workspace: workspace, options: options, rounds: rounds, bytes: bytes)
        for result in try bench.measure() { try report.row(result.cells) }
      }
    }
  }

  private static let legend = """
    device: raw synced writes of the same payload, buffered or O_DIRECT, whichever is faster
    ops/s and CPU: records per second, and CPU time per record
    inline: tasks on the log's task executor
    cached: the fraction of the log in the page cache before the replay
    raw: a raw read of the same segments, with O_DIRECT (cold) or from the page cache (warm)
    ratio: the log's throughput divided by that of the device, the raw read or the named program
    vs. 1/10: the open time divided by that of a log of one tenth the size
    """

  private var schedule: Schedule { Schedule(seconds: seconds, rounds: rounds) }

  private func includes(_ part: WalPart) -> Bool { only == nil || only == part }

  private var scenarios: [AppendScenario] {
    guard let pattern = scenario else { return AppendScenario.all }
    return AppendScenario.all.filter { " \($0.name) ".contains(pattern) }
  }

  private var options: LogOptions {
    var options = LogOptions()
    options.engine.compression = codec.compression
    return options
  }
}

/// A part of `logbench wal` that `--only` can select.
enum WalPart: String, ExpressibleByArgument, CaseIterable {
  case append, replay, open
}
