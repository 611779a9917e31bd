import ArgumentParser
import RaftSimulation
import Synchronization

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

  @OptionGroup var options: SearchOptions

  @Option(help: "The number of corruptions to test per seed.")
  var corruptions = 6

  @Option(help: "The maximum number of crash images to test per crash point.")
  var images = 8

  func validate() throws {
    try requireAtLeastOne(corruptions, "--corruptions")
    try requireAtLeastOne(images, "--images")
  }

  func run() throws {
    let search = options.search(defaultLast: 20)
    let sum = Mutex(RepairReport())
    try search.run { seed, _ in
      var explorer = RepairExplorer(seed: seed, imagesPerPoint: images)
      explorer.explore(corruptions: corruptions)
      sum.withLock { $0.add(explorer.report) }
      search.report(failures: explorer.report.failures, of: seed)
    }
    let total = sum.withLock { $0 }
    search.printRow("repairs", total.repairs)
    search.printRow("  with data loss", total.repairsWithLoss)
    search.printRow("torn tails", total.tornTails)
    search.printRow("  ranges zeroed", total.corruptionsBeforeTornTail)
    search.printRow("crash points", total.crashPoints)
    search.printRow("crash states", total.images)
    search.printRow("  needing repair", total.unrepairedImages)
    search.printLine(describeVerdicts(total.verdicts))
    try search.finish()
  }
}
