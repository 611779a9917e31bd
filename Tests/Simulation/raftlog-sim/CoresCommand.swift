import ArgumentParser
import RaftSimulation

/// The `raftlog-sim cores` command, which runs `CoreExplorer` for each seed.
struct CoresCommand: ParsableCommand {
  static let configuration = CommandConfiguration(
    commandName: "cores",
    abstract: "Tests the Raft core under random faults, without the storage engine.",
    discussion: """
      Drops, duplicates and reorders messages, delays writes, crashes nodes and changes the \
      membership. Raft's safety properties are checked after every step. Each run ends with a \
      liveness phase, in which faults stop and the cluster must become available. \
      \(ExplorerOptions.discussion)
      """)

  @OptionGroup var options: ExplorerOptions

  @Option(help: "The number of steps per run, before the liveness phase.")
  var steps = 1000

  func validate() throws { try options.check(steps: steps) }

  func run() throws { try options.explore { CoreExplorer(seed: $0, steps: steps) } }
}
