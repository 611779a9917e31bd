import ArgumentParser
import RaftLogToolSupport
import RaftSimulation

/// The `raftlog-sim cluster` command, which runs `ClusterExplorer` for each seed.
struct ClusterCommand: ParsableCommand {
  static let configuration = CommandConfiguration(
    commandName: "cluster",
    abstract: "Tests clusters of complete nodes under random faults.",
    discussion: """
      Runs the production Raft, storage and recovery code with simulated disks, clocks and network \
      links. Safety and durability are checked after every step. Each run ends with a liveness \
      phase, in which faults stop on at least a majority of the nodes and the cluster must become \
      available. \(ExplorerOptions.discussion)
      """)

  @OptionGroup var options: ExplorerOptions

  @Option(help: "The number of node steps per run, before the liveness phase.")
  var steps = 5000

  @Flag(help: "Fail if a fault type never took effect or a coverage point was never reached.")
  var requireCoverage = false

  @Flag(help: "Print every event as a line of JSON. Requires --seed.")
  var trace = false

  func validate() throws { try options.check(steps: steps, trace: trace) }

  func run() throws {
    if let seed = options.seed, trace { return try printTrace(of: seed) }
    try options.explore(requiresCoverage: requireCoverage) {
      ClusterExplorer(seed: $0, steps: steps)
    }
  }

  private func printTrace(of seed: UInt64) throws {
    var output = Output.standard
    var failure: OutputError?
    let result = ClusterExplorer(seed: seed, steps: steps).run { event in
      guard failure == nil else { return }
      let line = event.jsonLine
      do throws(OutputError) {
        try unsafe output.line(line.span.bytes)
      } catch {
        failure = error
      }
    }
    if let failure { throw failure }
    try output.flush()
    guard let violation = result.violation else { return }
    StandardError.line("FOUND seed \(seed): \(violation)")
    throw ExitCode(1)
  }
}
