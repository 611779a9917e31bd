import RaftSimulation
import TestSupport
import Testing

/// Injects crashes during repairs. Use `raftlog-sim repairs` for longer runs.
@Suite struct RepairExplorationTests {
  @Test(.enabled(if: isReleaseBuild, "needs -c release"))
  func repairsSurviveEveryCrash() {
    var report = RepairReport()
    for seed in UInt64(1)...48 {
      var explorer = RepairExplorer(seed: seed, imagesPerPoint: 2)
      explorer.explore(corruptions: 2)
      report.add(explorer.report)
    }
    #expect(report.failures.isEmpty, "\(report.failures)")
    #expect(report.repairs >= 16, "only \(report.repairs) repairs")
    #expect(report.repairsWithLoss >= 6, "only \(report.repairsWithLoss) repairs with data loss")
    #expect(report.images >= 250, "only \(report.images) crash states")
    #expect(
      report.tornTails >= 3 && report.corruptionsBeforeTornTail >= 2,
      "\(report.tornTails) torn tails, \(report.corruptionsBeforeTornTail) preceded by corruption")
    // Crashes must occur both before and after the manifest is replaced.
    #expect(report.unrepairedImages >= 100 && report.unrepairedImages < report.images)
    for verdict in ["F", "P", "R"] {
      #expect(report.verdicts[verdict] ?? 0 > 0, "verdict @\(verdict) was not covered")
    }
  }

  @Test func sameSeedProducesSameRepairReport() {
    func run() -> RepairReport {
      var explorer = RepairExplorer(seed: 3, imagesPerPoint: 2)
      explorer.explore(corruptions: 2)
      return explorer.report
    }
    let (a, b) = (run(), run())
    #expect(a.images == b.images && a.images > 0)
    #expect(a.crashPoints == b.crashPoints && a.unrepairedImages == b.unrepairedImages)
    #expect(a.verdicts == b.verdicts)
  }
}
