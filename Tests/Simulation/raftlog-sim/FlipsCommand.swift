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

  @OptionGroup var seedOptions: SeedOptions

  func run() throws {
    var failures = 0
    for seed in seedOptions.range(defaultLast: 1) {
      for stop in StopKind.allCases {
        var explorer = try FlipExplorer(stop: stop, seed: seed)
        explorer.flipAll()
        explorer.truncateAll()
        let flips = explorer.report
        failures += printReport(
          flips,
          "seed \(seed), \(stop.rawValue) stop: \(flips.bytes) bytes flipped, "
            + "\(flips.lengths) truncations")
        explorer = try FlipExplorer(misdirecting: stop, seed: seed)
        explorer.misdirectAll()
        let pages = explorer.report
        failures += printReport(
          pages, "seed \(seed), \(stop.rawValue) stop: \(pages.pages) misdirected pages")
      }
    }
    if failures > 0 { throw ExitCode(1) }
  }

  /// Prints a report and returns the number of failures.
  private func printReport(_ report: FlipReport, _ title: String) -> Int {
    let verdicts = report.verdicts.sorted { $0.key < $1.key }.map { "@\($0.key) \($0.value)" }
    print(
      "\(title), \(report.failures.count) failures; verdicts: " + verdicts.joined(separator: ", "))
    for failure in report.failures { print("FOUND \(failure)") }
    return report.failures.count
  }
}
