import ArgumentParser
import RuntimeSimulation
import Synchronization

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
      converge. A failing run prints its seed and a reduced list of actions that still fails. The \
      default seeds are 1-1000.
      """)

  @OptionGroup var seedOptions: SeedOptions

  @Option(help: "The number of faults and administrative requests per run.")
  var steps = RuntimeExplorer.defaultSteps

  @Option(help: "The kind of clients in all runs. By default, the seed selects it.")
  var clients: RuntimePlan.ClientKind?

  @Flag(help: "Archive to a faulty store in all runs. By default, runs with an odd seed do.")
  var archive = false

  @Option(help: "The number of worker threads.")
  var threads = 2

  @Flag(inversion: .prefixedNo, help: "Reduce each failing run to a shorter list of actions.")
  var shrink = true

  @Flag(help: "Fail if one of the reported events never occurred.")
  var requireCoverage = false

  @Flag(help: "Print every action, client operation and log message. Requires --seed.")
  var trace = false

  func validate() throws {
    guard steps >= 1 else { throw ValidationError("--steps must be at least 1.") }
    guard !trace || seedOptions.seed != nil else {
      throw ValidationError("--trace requires --seed.")
    }
    guard !requireCoverage || clients == nil else {
      throw ValidationError("--require-coverage needs all kinds of clients; omit --clients.")
    }
    guard threads >= 1, threads <= 64 else {
      throw ValidationError("--threads must be between 1 and 64, got \(threads).")
    }
  }

  func run() throws {
    let totals = Mutex<[RuntimeRunResult.Event: Int]>([:])
    let start = ContinuousClock.now
    let search = try SeedSearch.run(seedOptions.range(defaultLast: 1000), threads: threads) {
      seed in
      let explorer = RuntimeExplorer(
        seed: seed, steps: steps, clientKind: clients, alwaysArchives: archive)
      let result = explorer.run(trace: trace ? { print($0) } : nil)
      totals.withLock { $0.merge(result.counts, uniquingKeysWith: +) }
      if let violation = result.violation { printFailure(violation, seed: seed, explorer) }
      return (result.traceHash, result.violation != nil)
    }
    let (counts, events) = (totals.withLock { $0 }, RuntimeRunResult.Event.allCases)
    let elapsed = max(ContinuousClock.now - start, .milliseconds(1))
    SeedSearch.line("seeds", search.completed)
    SeedSearch.line("seeds per minute", Int(Duration.seconds(60 * search.completed) / elapsed))
    for event in events { SeedSearch.line(event.rawValue, counts[event] ?? 0) }
    try search.printVerdict()
    let missing = events.filter { counts[$0] == nil }.map(\.rawValue)
    guard !requireCoverage || missing.isEmpty else {
      print("missing coverage: \(missing.joined(separator: "; "))")
      throw ExitCode(1)
    }
  }

  private func printFailure(_ violation: String, seed: UInt64, _ explorer: RuntimeExplorer) {
    var lines = ["FOUND seed \(seed): \(violation)", "  \(explorer.plan.summary)"]
    if shrink {
      let shrunk = explorer.shrunk()
      lines.append("  reduced from \(explorer.actions.count) to \(shrunk.count) actions:")
      let replay = explorer.run(shrunk)
      lines.append("  \(replay.violation ?? "the failure did not reproduce")")
      lines += replay.actionLog.map { "    \($0)" }
    }
    print(lines.joined(separator: "\n"))
  }
}
