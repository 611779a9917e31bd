import ArgumentParser
import RaftLogToolSupport

struct Streams: ParsableCommand {
  enum Part: String, ExpressibleByArgument, CaseIterable {
    case throughput, large, small, cleaning
  }

  static let configuration = CommandConfiguration(
    abstract: "Measures the throughput, memory and disk use of streams against their targets.",
    discussion: """
      'throughput' compares one node with a Redis server that syncs every write. 'large' appends \
      1 KiB records to three nodes and restarts each node. 'small' appends 16-byte records to one \
      node. 'cleaning' keeps one old record on three nodes while 1 KiB records pass through a \
      stream with a size limit. The goals apply to the default sizes. 'large' and 'small' require \
      Linux.
      """)

  @Option(help: "Run only this part.")
  var only: Part?

  @Option(help: "The number of records that XRANGE reads from in 'throughput'.")
  var oldRecords = 1_000_000

  @Option(help: "The duration of each sample in 'throughput', in seconds.")
  var seconds = 2.0

  @Option(help: "The number of rounds in 'throughput'.")
  var rounds = 7

  @Option(help: "The Redis executable to compare with, as a path or a name in PATH.")
  var redis = "redis-server"

  @Option(help: "The total size of the records in 'large', in bytes.")
  var largeBytes = 10_000_000_000

  @Option(help: "The number of records in 'small'.")
  var smallRecords = 20_000_000

  @Option(help: "The total size of the records in 'cleaning', in bytes.")
  var cleaningBytes = 5_000_000_000

  @Option(help: "The size limit of the stream in 'cleaning', in bytes.")
  var retainedBytes = 100_000_000

  @OptionGroup var common: CommonOptions

  func validate() throws {
    let sizes = [oldRecords, largeBytes, smallRecords, cleaningBytes, retainedBytes]
    guard sizes.allSatisfy((2000...1 << 50).contains) else {
      throw ValidationError("Sizes and record counts must be between 2000 and \(1 << 50).")
    }
    guard seconds > 0, seconds <= 600, (1...1000).contains(rounds) else {
      throw ValidationError(
        "--seconds must be greater than 0 and at most 600, and --rounds between 1 and 1000.")
    }
  }

  func run() throws {
    let parts = only.map { [$0] } ?? Part.allCases
    try common.run(waitsForIdle: false) { workspace in
      for part in parts where diskBytes(part) > workspace.freeBytes {
        throw BenchmarkError(
          reason: "'\(part)' needs \(TextFormat.bytes(diskBytes(part))) of disk space, but only "
            + "\(TextFormat.bytes(workspace.freeBytes)) is free; reduce its size or set --data")
      }
      var report = Report(json: common.json, format: "logbench.streams/1", legend: Self.legend)
      let before = workspace.hostCounters
      try report.beginTable(TargetResult.columns)
      let bench = StreamBenchmark(options: self, workspace: workspace, report: report)
      let figures = try parts.flatMap(bench.measure)
      try report.beginTable(StreamFigure.columns)
      for figure in figures { try report.row(figure) }
      try report.finish(workspace.hostCounters.backgroundLoad(since: before))
    }
  }

  /// Estimates the disk space that a part needs if the nodes reclaim none of it.
  private func diskBytes(_ part: Part) -> Int {
    switch part {
    case .throughput: oldRecords * 800 + Int(seconds * 100e6) * rounds
    case .large: 3 * largeBytes * 13 / 10
    case .small: smallRecords * 150
    case .cleaning: 3 * cleaningBytes * 13 / 10
    }
  }

  private static let legend = """
    measured: the median of all rounds; values without a unit are ratios
    Redis: one server with appendfsync always
    """
}

/// A measurement that has no target.
struct StreamFigure: Reportable {
  static let columns = [Column("figure", 58, .left), Column("measured", 10), Column("min-max", 18)]

  private let name: String
  private let values: [Double]
  private let places: Int

  init(_ name: String, _ values: [Double], places: Int = 0) {
    (self.name, self.values, self.places) = (name, values, places)
  }

  var cells: [String] {
    [
      name, TextFormat.decimal(Statistics.median(values), places),
      ReportFormat.range(values, places),
    ]
  }

  func write(to line: inout JSONWriter) {
    line.field("figure", name)
    line.field("median", Statistics.median(values), places: 4)
    line.field("values", values, places: 4)
  }
}
