// logbench core: how many entries a second the protocol decides on, where nothing else costs anything.
//
// What must always hold: every entry that is counted was committed by the leader with a majority's
// acknowledgements; disk and network take no time, and are not skipped.

import ArgumentParser
import LogFormat
import Raft
import RaftLogToolSupport

struct Core: ParsableCommand {
  static let configuration = CommandConfiguration(
    abstract: "Commits batches with nodes in memory, on one thread: no disk, no network.",
    discussion: """
      What is measured is the protocol alone: deciding, sending, acknowledging, committing and \
      applying, on every node. Payloads are no part of it. There is no probe beside it, for there is no \
      device; compare two builds on one machine, turn and turn about.
      """)

  @Option(help: "Nodes of the group, 1 to 9.")
  var nodes = 3

  @Option(help: "Entries of a batch.")
  var batch = 64

  @Option(help: "Batches that are on their way at any time.")
  var depth = 4

  @Option(help: "Entries that a round commits.")
  var entries = 5_000_000

  @Option(help: "Rounds.")
  var rounds = 5

  func validate() throws {
    guard (1...9).contains(nodes) else { throw ValidationError("--nodes takes 1 to 9.") }
    guard batch >= 1, batch <= Layout.batchEntriesMax else {
      throw ValidationError("--batch takes 1 to \(Layout.batchEntriesMax).")
    }
    guard (1...200).contains(depth) else { throw ValidationError("--depth takes 1 to 200.") }
    guard entries >= batch, rounds >= 1 else {
      throw ValidationError("--entries takes a batch or more, --rounds 1 or more.")
    }
  }

  @OptionGroup var work: WorkOptions

  func run() throws {
    try work.run { workspace in
      var report = Report(json: work.json, format: "logbench.core/1", legend: Self.legend)
      let before = workspace.machineTime
      try report.begin(CoreResult.columns)
      let group = MemoryGroup(nodes)
      var result = CoreResult(nodes: nodes, batch: batch, depth: depth)
      for round in 1...rounds {
        report.progress("core: round \(round) of \(rounds)")
        let start = Clock.nanoseconds
        let committed = group.commit(entries: entries, batch: batch, depth: depth)
        result.rates.append(Double(committed) * 1e9 / Double(Clock.nanoseconds - start))
      }
      try report.row(result)
      try report.finish(workspace.machineTime.use(since: before))
    }
  }

  private static let legend = """
    ns a batch: what all nodes together take to decide on one
    """
}

struct CoreResult {
  let nodes: Int
  let batch: Int
  let depth: Int
  /// Entries a second, by round.
  var rates: [Double] = []

  var nanosecondsPerBatch: Double { 1e9 * Double(batch) / Samples.median(rates) }
}

extension CoreResult: Reportable {
  static let columns = [
    Column("nodes", 5), Column("batch", 7), Column("on their way", 14),
    Column("million entries/s", 19), Column("min-max", 14), Column("ns a batch", 12),
  ]

  var cells: [String] {
    [
      "\(nodes)", "\(batch)", "\(depth)", TextFormat.decimal(Samples.median(rates) / 1e6, 2),
      Text.range(rates.map { $0 / 1e6 }, 2), TextFormat.decimal(nanosecondsPerBatch, 0),
    ]
  }

  func write(to line: inout JSONWriter) {
    line.field("nodes", nodes)
    line.field("batch", batch)
    line.field("depth", depth)
    line.field("entries_per_second", Samples.median(rates), places: 0)
    line.field("rates", rates, places: 0)
    line.field("ns_per_batch", nanosecondsPerBatch, places: 1)
  }
}
