// logbench wal: appending, replaying and opening, each cell beside its raw probe.

import ArgumentParser
import LogStorage
import RaftLogToolSupport

struct Wal: ParsableCommand {
  static let configuration = CommandConfiguration(
    abstract: "Appends, replays and opens logs, each beside what the device does alone.",
    discussion: """
      Slices of the log and of the probe take turns; what is shown are medians, and a ratio is the \
      median of the rounds' ratios. Compare ratios; times carry over to no other machine, and to \
      no other day. Run it while the machine has nothing else to do.
      """)

  @Option(help: "Seconds of each slice of an append cell.")
  var seconds = 2.0

  @Option(help: "Slices of the log in each cell, and as many of its probe.")
  var rounds = 5

  @Option(help: "Measure this part only: append, replay or open.")
  var only: Part?

  @Option(help: "Of the append cells, measure those whose name contains this, such as “threads”.")
  var cell: String?

  @Flag(
    help: """
      Append beside what the device does with a log's work: in space that is only reserved, with its \
      processor time, and with appenders that are threads.
      """)
  var burdened = false

  @Option(
    name: .customLong("peer"),
    help: """
      Another log that is measured in the same run: NAME=COMMAND. In its words {bytes}, {batch}, {threads}, \
      {seconds} and {dir} are replaced; it prints recs/s=NUMBER, and p50=, p99= and p999= if it knows them.
      """)
  var peers: [ExternalBenchmark] = []

  @Option(help: "Bytes of the log that is replayed.")
  var replayBytes = 1 << 30

  @Option(
    help: """
      Bytes of the log that is opened; a tenth of it is opened as well. (default: 1 GiB; 10 GiB \
      with --only open)
      """)
  var openBytes: Int?

  @Option(help: "Compression of batches: auto, none or lz4. Payloads are noise.")
  var codec: CodecChoice = .auto

  @OptionGroup var work: WorkOptions

  func validate() throws {
    guard !burdened || only == nil || only == .append else {
      throw ValidationError("--burdened is for appending; leave out --only, or ask for append.")
    }
    guard peers.isEmpty || (!burdened && (only == nil || only == .append)) else {
      throw ValidationError(
        "--peer is for appending: leave out --burdened and --only, or ask for append.")
    }
    guard seconds > 0, seconds <= 600 else {
      throw ValidationError("--seconds takes more than 0, up to 600.")
    }
    guard rounds >= 1, rounds <= 1000 else {
      throw ValidationError("--rounds takes 1 to 1000.")
    }
    guard !cells.isEmpty else {
      let names = AppendCell.all.map(\.name).joined(separator: "; ")
      throw ValidationError("--cell: no cell is called that; there are: \(names).")
    }
    guard replayBytes >= 1 << 20 else {
      throw ValidationError("--replay-bytes takes at least \(1 << 20).")
    }
    guard openBytes ?? .max >= 10 << 20 else {
      throw ValidationError("--open-bytes takes at least \(10 << 20).")
    }
  }

  func run() throws {
    try work.run(measure)
  }

  private func measure(in workspace: Workspace) throws {
    var report = Report(
      json: work.json, format: "logbench.wal/1", legend: burdened ? Self.burdens : Self.legend)
    let before = workspace.machineTime
    if only == nil || only == .append {
      try AppendBench(
        workspace: workspace, options: options, seconds: seconds, rounds: rounds, cells: cells,
        peers: peers, isBurdened: burdened
      ).run(&report)
    }
    if burdened { return try report.finish(workspace.machineTime.use(since: before)) }
    if only == nil || only == .replay {
      try ReplayBench(
        workspace: workspace, options: options, rounds: rounds, bytes: replayBytes
      ).run(&report)
    }
    if only == nil || only == .open {
      let bytes = openBytes ?? (only == .open ? 10 << 30 : 1 << 30)
      try OpenBench(workspace: workspace, options: options, rounds: rounds, bytes: bytes)
        .run(&report)
    }
    try report.finish(workspace.machineTime.use(since: before))
  }

  private static let burdens = """
    log: its share of the records that raw writes and syncs could carry, one thread, the better of buffered and O_DIRECT
    space: the share that those have left in a new file whose space is only reserved, small writes with zeros behind them
    and work: the same, and each write uses as much processor time as the log does for one; all of it on one thread
    and appenders: space, and each appender is a thread that sleeps until its record is synced
    """

  private static let legend = """
    probe: syncs a second of raw writes of the same payload, the better of buffered and O_DIRECT
    raw: a raw read of the same segments, cold around the page cache, warm through it
    ratio: the log's share of that, the median of the rounds' ratios; 1 is the device. Of another program: the
    log's records to its
    to a tenth: how many times as long as opening a log of a tenth of the size
    """

  private var cells: [AppendCell] {
    guard let cell else { return AppendCell.all }
    return AppendCell.all.filter { " \($0.name) ".contains(cell) }
  }

  private var options: LogOptions {
    var options = LogOptions()
    options.engine.compression = codec.compression
    return options
  }
}

/// The parts of the measurement.
enum Part: String, ExpressibleByArgument, CaseIterable {
  case append, replay, open
}
