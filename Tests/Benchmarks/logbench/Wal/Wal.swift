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

  @Flag(
    help: """
      Compare appends with raw writes that include a log's overheads: unwritten extents, CPU time \
      and appender threads.
      """)
  var loadedBaseline = false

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
    guard !loadedBaseline || only == nil || only == .append else {
      throw ValidationError("--loaded-baseline cannot be used with --only replay or --only open.")
    }
    guard externalBenchmarks.isEmpty || (!loadedBaseline && (only == nil || only == .append)) else {
      throw ValidationError(
        "--compare cannot be used with --loaded-baseline, --only replay or --only open.")
    }
    guard seconds > 0, seconds <= 600 else {
      throw ValidationError("--seconds must be greater than 0 and at most 600.")
    }
    guard rounds >= 1, rounds <= 1000 else {
      throw ValidationError("--rounds must be between 1 and 1000.")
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
    try common.run(measure)
  }

  private func measure(in workspace: Workspace) throws {
    var report = Report(
      json: common.json, format: "logbench.wal/1",
      legend: loadedBaseline ? Self.loadedBaselineLegend : Self.legend)
    let before = workspace.hostCounters
    if only == nil || only == .append {
      try AppendBenchmark(
        workspace: workspace, options: options, seconds: seconds, rounds: rounds,
        scenarios: scenarios,
        externalBenchmarks: externalBenchmarks, includesLoadedBaseline: loadedBaseline
      ).run(&report)
    }
    if loadedBaseline {
      return try report.finish(workspace.hostCounters.backgroundLoad(since: before))
    }
    if only == nil || only == .replay {
      try ReplayBenchmark(
        workspace: workspace, options: options, rounds: rounds, bytes: replayBytes
      ).run(&report)
    }
    if only == nil || only == .open {
      let bytes = openBytes ?? (only == .open ? 10 << 30 : 1 << 30)
      try OpenBenchmark(workspace: workspace, options: options, rounds: rounds, bytes: bytes)
        .run(&report)
    }
    try report.finish(workspace.hostCounters.backgroundLoad(since: before))
  }

  private static let loadedBaselineLegend = """
    All values are throughput relative to raw synced overwrites from one thread, buffered or
    O_DIRECT, whichever is faster.
    log: raftlog
    extent: raw writes to the unwritten extents of a new file, with zero fill after small writes
    + CPU: like extent, with the CPU time per write raised to the log's, on one thread
    + threads: like extent, with one thread per appender that blocks until its record is synced
    """

  private static let legend = """
    probe: raw synced writes of the same payload, buffered or O_DIRECT, whichever is faster
    raw: a raw read of the same segments, with O_DIRECT (cold) or from the page cache (warm)
    ratio: the log's throughput divided by that of the probe, the raw read or the named program
    vs. 1/10: the open time divided by that of a log of one tenth the size
    """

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
