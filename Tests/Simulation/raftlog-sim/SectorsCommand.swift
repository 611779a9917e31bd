import ArgumentParser
import RaftSimulation

/// The `raftlog-sim sectors` command, which runs `SectorExplorer` for each seed.
struct SectorsCommand: ParsableCommand {
  static let configuration = CommandConfiguration(
    commandName: "sectors",
    abstract: "Tests recovery from unreadable sectors and files.",
    discussion: """
      Injects an I/O error for each sector of a small log, each file that is opened, and each read \
      during recovery. For the manifest and the vote file, it also tests every combination of one \
      unreadable sector in each of the two copies. The default seed is 1.
      """)

  @OptionGroup var seedOptions: SeedOptions

  func run() throws {
    var failures = 0
    for seed in seedOptions.range(defaultLast: 1) {
      for stop in StopKind.allCases {
        for hasManyBatches in [false, true] {
          var explorer =
            hasManyBatches
            ? try SectorExplorer(manyBatches: stop, seed: seed)
            : try SectorExplorer(stop: stop, seed: seed)
          explorer.exploreAll()
          failures += printReport(explorer.report, "seed \(seed), \(stop.rawValue) stop")
        }
      }
    }
    if failures > 0 { throw ExitCode(1) }
  }

  /// Prints a report and returns the number of failures.
  private func printReport(_ report: SectorReport, _ title: String) -> Int {
    let verdicts = report.verdicts.sorted { $0.key < $1.key }.map { "@\($0.key) \($0.value)" }
    print(
      "\(title): \(report.sectors) sectors, \(report.files) files, \(report.reads) reads, "
        + "\(report.successfulOpens) opens succeeded, \(report.failedOpens) opens refused, "
        + "\(report.failures.count) failures; verdicts: " + verdicts.joined(separator: ", "))
    for failure in report.failures { print("FOUND \(failure)") }
    return report.failures.count
  }
}
