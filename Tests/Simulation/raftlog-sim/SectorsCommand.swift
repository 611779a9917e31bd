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

  @OptionGroup var options: SearchOptions

  func run() throws {
    let search = options.search(defaultLast: 1)
    try search.run { seed, _ in
      for stop in StopKind.allCases {
        for hasManyBatches in [false, true] {
          var explorer =
            hasManyBatches
            ? try SectorExplorer(manyBatches: stop, seed: seed)
            : try SectorExplorer(stop: stop, seed: seed)
          explorer.exploreAll()
          let report = explorer.report
          search.printLine(
            "seed \(seed), \(stop.rawValue) stop: \(report.sectors) sectors, "
              + "\(report.files) files, \(report.reads) reads, "
              + "\(report.successfulOpens) opens succeeded, \(report.failedOpens) opens refused, "
              + "\(report.failures.count) failures; \(describeVerdicts(report.verdicts))")
          search.report(failures: report.failures, of: seed)
        }
      }
    }
    try search.finish()
  }
}
