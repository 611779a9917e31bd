import ArgumentParser
import RaftLogToolSupport
import RaftSimulation
import Synchronization

/// The `raftlog-sim cluster` command, which runs `ClusterExplorer` for each seed.
struct ClusterCommand: ParsableCommand {
  static let configuration = CommandConfiguration(
    commandName: "cluster",
    abstract: "Tests clusters of complete nodes under random faults.",
    discussion: """
      Runs the production Raft, storage and recovery code with simulated disks, clocks and network \
      links. Safety and durability are checked after every step. Each run ends with a liveness \
      phase, in which faults stop on at least a majority of the nodes and the cluster must become \
      available. A failing run prints its seed and a reduced list of actions that still fails. The \
      default seeds are 1-1000.
      """)

  @OptionGroup var seedOptions: SeedOptions

  @Option(help: "The number of node steps per run, before the liveness phase.")
  var steps = 5000

  @Option(help: "The number of worker threads.")
  var threads = 2

  @Flag(inversion: .prefixedNo, help: "Reduce each failing run to a shorter list of actions.")
  var shrink = true

  @Flag(help: "Fail if a fault type never took effect or a coverage point was never reached.")
  var requireCoverage = false

  func validate() throws {
    guard steps >= 1 else { throw ValidationError("--steps must be at least 1.") }
    guard !trace || seedOptions.seed != nil else {
      throw ValidationError("--trace requires --seed.")
    }
    guard threads >= 1, threads <= 64 else {
      throw ValidationError("--threads must be between 1 and 64, got \(threads).")
    }
  }

  @Flag(help: "Print every event as a line of JSON. Requires --seed.")
  var trace = false

  func run() throws {
    if let seed = seedOptions.seed, trace { return try printTrace(of: seed) }
    let report = Mutex(ClusterReport())
    let start = ContinuousClock.now
    let search = try SeedSearch.run(seedOptions.range(defaultLast: 1000), threads: threads) {
      seed in
      let explorer = ClusterExplorer(seed: seed, steps: steps)
      let result = explorer.run()
      report.withLock { $0.add(result.report) }
      if let violation = result.violation { printFailure(violation, explorer, result) }
      return (result.traceHash, result.violation != nil)
    }
    try printReport(report.withLock { $0 }, search, elapsed: ContinuousClock.now - start)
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

  private func printFailure(
    _ violation: String, _ explorer: ClusterExplorer, _ result: ClusterRunResult
  ) {
    var lines = ["FOUND seed \(explorer.seed): \(violation)", "  \(explorer.plan.summary)"]
    if shrink {
      let shrunk = explorer.shrunk(result.actions)
      lines.append("  reduced from \(result.actions.count) to \(shrunk.count) actions:")
      let replay = explorer.run(shrunk)
      lines.append("  \(replay.violation ?? "the failure did not reproduce")")
      lines += replay.actionLog.map { "    \($0)" }
    }
    print(lines.joined(separator: "\n"))
  }

  private func printReport(_ report: ClusterReport, _ search: SeedSearch, elapsed time: Duration)
    throws
  {
    let line = SeedSearch.line
    let hours = Double(report.time) / 3.6e12
    let seconds = Double(time.components.seconds) + Double(time.components.attoseconds) / 1e18
    line("seeds", report.seeds)
    line("seeds per minute", Int(Double(report.seeds) * 60 / max(seconds, 0.001)))
    line("node steps", report.steps)
    line("simulated hours", (hours * 10).rounded() / 10)
    line("elections won", report.elections)
    line("proposals acknowledged", report.acknowledgements)
    line("membership changes and leadership transfers", report.changes)
    line("node starts", report.starts)
    line("runs blocked by data loss", report.blockedByDataLoss)
    print("faults:")
    for fault in ClusterFault.allCases {
      line("  \(fault.rawValue)", report.faultCounts[fault] ?? 0)
    }
    print("coverage:")
    for point in CoveragePoint.allCases { line("  \(point.rawValue)", report.coverage[point] ?? 0) }
    try search.printVerdict()
    let missing =
      ClusterFault.allCases.filter { report.faultCounts[$0] ?? 0 == 0 }.map(\.rawValue)
      + CoveragePoint.allCases.filter {
        report.seeds >= $0.seedsMin && report.coverage[$0] ?? 0 == 0
      }
      .map(\.rawValue)
    guard !requireCoverage || missing.isEmpty else {
      print("missing coverage: \(missing.joined(separator: "; "))")
      throw ExitCode(1)
    }
  }
}
