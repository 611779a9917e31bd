import ArgumentParser
import RaftSimulation

/// The `raftlog-sim flips` command, which runs `FlipExplorer` for each seed.
struct FlipsCommand: ParsableCommand {
  static let configuration = CommandConfiguration(
    commandName: "flips",
    abstract: "Tests recovery from bit flips, truncated files and misdirected writes.",
    discussion: """
      Flips one bit in each byte of a small log, truncates its last segment to every possible \
      length, and overwrites each page of a segment with every other page. Each fault is tested \
      separately. The default seed is 1.
      """)

  @OptionGroup var options: SearchOptions

  func run() throws {
    let search = options.search(defaultLast: 1)
    try search.run { seed, _ in
      for stop in StopKind.allCases {
        func printReport(_ report: FlipReport, _ cases: String) {
          search.printLine(
            "seed \(seed), \(stop.rawValue) stop: \(cases), \(report.failures.count) failures; "
              + describeVerdicts(report.verdicts))
          search.report(failures: report.failures, of: seed)
        }
        var explorer = try FlipExplorer(stop: stop, seed: seed)
        explorer.flipAll()
        explorer.truncateAll()
        let flips = explorer.report
        printReport(flips, "\(flips.bytes) bytes flipped, \(flips.lengths) truncations")
        explorer = try FlipExplorer(misdirecting: stop, seed: seed)
        explorer.misdirectAll()
        printReport(explorer.report, "\(explorer.report.pages) misdirected pages")
      }
    }
    try search.finish()
  }
}
