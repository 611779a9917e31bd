import ArgumentParser
import RaftSimulation

/// The `raftlog-sim repairs` command, which runs `RepairExplorer` for each seed.
struct RepairsCommand: ParsableCommand {
  static let configuration = CommandConfiguration(
    commandName: "repairs",
    abstract: "Tests that offline repair is crash-safe.",
    discussion: """
      Corrupts a log so that it refuses to open, then simulates a crash at every step of its \
      repair. Each crash state is repaired again, accepting the same data loss. The log must then \
      open and contain every entry that an uninterrupted repair keeps. The default seeds are 1-20.
      """)

  @OptionGroup var seedOptions: SeedOptions

  @Option(help: "The number of corruptions to test per seed.")
  var corruptions = 6

  @Option(help: "The maximum number of crash images to test per crash point.")
  var images = 8

  func validate() throws {
    guard corruptions >= 1, images >= 1 else {
      throw ValidationError("--corruptions and --images must be at least 1.")
    }
  }

  func run() throws {
    var total = RepairReport()
    for seed in seedOptions.range(defaultLast: 20) where total.failures.count < 5 {
      var explorer = RepairExplorer(seed: seed, imagesPerPoint: images)
      explorer.explore(corruptions: corruptions)
      total.add(explorer.report)
    }
    for failure in total.failures { print("FOUND \(failure)") }
    print("repairs             \(total.repairs)")
    print("  with data loss    \(total.repairsWithLoss)")
    print("torn tails          \(total.tornTails)")
    print("  ranges zeroed     \(total.corruptionsBeforeTornTail)")
    print("crash points        \(total.crashPoints)")
    print("crash states        \(total.images)")
    print("  needing repair    \(total.unrepairedImages)")
    print("failures            \(total.failures.count)")
    for (verdict, count) in total.verdicts.sorted(by: { $0.key < $1.key }) {
      print("verdict @\(verdict)          \(count)")
    }
    guard total.failures.isEmpty else { throw ExitCode(1) }
  }
}
