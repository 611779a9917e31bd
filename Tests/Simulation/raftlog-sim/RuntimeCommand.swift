import ArgumentParser
import RaftSimulation
import RuntimeSimulation

extension RuntimePlan.ClientKind: ExpressibleByArgument {}

/// The `raftlog-sim runtime` command, which runs `RuntimeExplorer` for each seed.
struct RuntimeCommand: ParsableCommand {
  static let configuration = CommandConfiguration(
    commandName: "runtime",
    abstract: "Tests the node runtime and the Redis server under random faults.",
    discussion: """
      Runs the production event loop, handshakes, embedding API and Redis server on simulated \
      hosts, and checks that the history of concurrent clients is linearizable. Each run ends with \
      a liveness phase, in which faults stop, all requests must complete and all members must \
      converge. \(ExplorerOptions.discussion)
      """)

  @OptionGroup var options: ExplorerOptions

  @Option(help: "The number of faults and administrative requests per run.")
  var steps = RuntimeExplorer.defaultSteps

  @Option(help: "The kind of clients in all runs. By default, the seed selects it.")
  var clients: RuntimePlan.ClientKind?

  @Flag(help: "Archive to a faulty store in all runs. By default, runs with an odd seed do.")
  var archive = false

  @Flag(help: "Fail if one of the reported events never occurred.")
  var requireCoverage = false

  @Flag(help: "Print every action, client operation and log message. Requires --seed.")
  var trace = false

  @Flag(help: "Fill small disks and quotas, with stream or in-memory clients.")
  var smallDisks = false

  func validate() throws {
    guard !smallDisks || !requireCoverage && [nil, .streams, .inMemory].contains(clients) else {
      throw ValidationError(
        "--small-disks takes only stream or in-memory clients, and no --require-coverage.")
    }
    try options.check(steps: steps, trace: trace)
    guard !requireCoverage || clients == nil else {
      throw ValidationError("--require-coverage needs all kinds of clients; omit --clients.")
    }
  }

  func run() throws {
    try options.explore(requiresCoverage: requireCoverage) { seed in
      RuntimeExplorer(
        seed: seed, steps: steps, clientKind: clients, alwaysArchives: archive,
        hasSmallDisks: smallDisks,
        trace: trace ? { print($0) } : nil)
    }
  }
}
