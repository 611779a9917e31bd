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
    try schedule.validate()
  }

  var schedule: Schedule { Schedule(seconds: seconds, rounds: rounds) }

  func run() throws {
    let parts = only.map { [$0] } ?? Part.allCases
    try common.report("logbench.streams/1", legend: Self.legend, waitsForIdle: false) {
      workspace, report in
      for part in parts where diskBytes(part) > workspace.freeBytes {
        throw BenchmarkError(
          reason: "'\(part)' needs \(TextFormat.bytes(diskBytes(part))) of disk space, but only "
            + "\(TextFormat.bytes(workspace.freeBytes)) is free; reduce its size or set --data")
      }
      let bench = StreamBenchmark(options: self, workspace: workspace, report: report)
      for figure in try parts.flatMap(bench.measure) { try report.row(figure) }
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
