import ArgumentParser
import RaftSimulation
import RuntimeSimulation

/// The `raftlog-sim backups` command, which runs `BackupExplorer` for each seed.
struct BackupsCommand: ParsableCommand {
  static let configuration = CommandConfiguration(
    commandName: "backups",
    abstract: "Tests backups, archiving and restores under random faults.",
    discussion: """
      Backs up running, crashed, damaged, removed and cloned nodes to a store that fills up and \
      corrupts objects. Restored nodes must have a state that a cluster really had. \
      \(ExplorerOptions.discussion)
      """)

  @OptionGroup var options: ExplorerOptions

  @Option(help: "The number of actions per run.")
  var steps = BackupExplorer.defaultSteps

  @Flag(help: "Fail if one of the reported events never occurred.")
  var requireCoverage = false

  func validate() throws { try options.check(steps: steps, trace: false) }

  func run() throws {
    try options.explore(requiresCoverage: requireCoverage) {
      BackupExplorer(seed: $0, steps: steps)
    }
  }
}
