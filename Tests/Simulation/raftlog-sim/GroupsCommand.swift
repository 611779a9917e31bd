import ArgumentParser
import RaftSimulation
import RuntimeSimulation

/// The `raftlog-sim groups` command, which runs `GroupExplorer` for each seed.
struct GroupsCommand: ParsableCommand {
  static let configuration = CommandConfiguration(
    commandName: "groups",
    abstract: "Tests many groups on shared hosts under random faults.",
    discussion: """
      Creates, moves and deletes groups and replaces hosts. Each group must stay linearizable, \
      settle, sleep, and elect a new leader from its sleep. \
      \(ExplorerOptions.discussion)
      """)

  @OptionGroup var options: ExplorerOptions

  @Option(help: "The number of actions per run.")
  var steps = GroupExplorer.defaultSteps

  @Flag(help: "Fail if one of the reported events never occurred.")
  var requireCoverage = false

  @Flag(help: "Print every action, client operation and log message. Requires --seed.")
  var trace = false

  func validate() throws { try options.check(steps: steps, trace: trace) }

  func run() throws {
    try options.explore(requiresCoverage: requireCoverage) {
      GroupExplorer(seed: $0, steps: steps, trace: trace ? { print($0) } : nil)
    }
  }
}
