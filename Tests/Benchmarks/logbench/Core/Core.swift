import ArgumentParser
import LogFormat
import Raft
import RaftLogToolSupport

/// Benchmarks `RaftCore` in isolation.
///
/// Writes and messages complete instantly, but no protocol step is skipped: an entry counts only
/// after a majority has acknowledged it and the leader has committed it.
struct Core: ParsableCommand {
  static let configuration = CommandConfiguration(
    abstract: "Measures the Raft core alone, on one thread and without disk or network I/O.",
    discussion: """
      Covers the protocol logic for proposing, replicating, committing and applying entries on \
      all nodes. Entries have no payloads. The results are absolute rates, so compare two builds \
      by running them alternately on the same host.
      """)

  @Option(help: "The number of nodes, from 1 to 9.")
  var nodes = 3

  @Option(help: "The number of entries per batch.")
  var batch = 64

  @Option(help: "The number of batches in flight.")
  var depth = 4

  @Option(help: "The number of entries to commit per round.")
  var entries = 5_000_000

  @Option(help: "The number of rounds.")
  var rounds = 5

  func validate() throws {
    guard (1...9).contains(nodes) else { throw ValidationError("--nodes must be between 1 and 9.") }
    guard batch >= 1, batch <= Layout.batchEntriesMax else {
      throw ValidationError("--batch must be between 1 and \(Layout.batchEntriesMax).")
    }
    guard (1...200).contains(depth) else {
      throw ValidationError("--depth must be between 1 and 200.")
    }
    guard entries >= batch, rounds >= 1 else {
      throw ValidationError("--entries must be at least --batch, and --rounds at least 1.")
    }
  }

  @OptionGroup var common: CommonOptions

  func run() throws {
    try common.run { workspace in
      var report = Report(json: common.json, format: "logbench.core/1", legend: Self.legend)
      let before = workspace.hostCounters
      try report.beginTable(CoreResult.columns)
      let cluster = InMemoryCluster(nodes)
      var result = CoreResult(nodes: nodes, batch: batch, depth: depth)
      for round in 1...rounds {
        report.progress("core: round \(round) of \(rounds)")
        let start = Clock.nanoseconds
        let committed = cluster.commit(entries: entries, batch: batch, depth: depth)
        result.rates.append(Double(committed) * 1e9 / Double(Clock.nanoseconds - start))
      }
      try report.row(result)
      try report.finish(workspace.hostCounters.backgroundLoad(since: before))
    }
  }

  private static let legend = """
    ns/batch: the time to commit one batch, summed over all nodes
    """
}

struct CoreResult {
  let nodes: Int
  let batch: Int
  let depth: Int
  /// The entries committed per second in each round.
  var rates: [Double] = []

  var nanosecondsPerBatch: Double { 1e9 * Double(batch) / Statistics.median(rates) }
}

extension CoreResult: Reportable {
  static let columns = [
    Column("nodes", 5), Column("batch", 7), Column("in flight", 14),
    Column("million entries/s", 19), Column("min-max", 14), Column("ns/batch", 12),
  ]

  var cells: [String] {
    [
      "\(nodes)", "\(batch)", "\(depth)", TextFormat.decimal(Statistics.median(rates) / 1e6, 2),
      ReportFormat.range(rates.map { $0 / 1e6 }, 2), TextFormat.decimal(nanosecondsPerBatch, 0),
    ]
  }

  func write(to line: inout JSONWriter) {
    line.field("nodes", nodes)
    line.field("batch", batch)
    line.field("depth", depth)
    line.field("entries_per_second", Statistics.median(rates), places: 0)
    line.field("rates", rates, places: 0)
    line.field("ns_per_batch", nanosecondsPerBatch, places: 1)
  }
}
