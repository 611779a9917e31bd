import ArgumentParser
import CLogPOSIX
import RaftSimulation

/// The `raftlog-sim cores` command, which runs `CoreExplorer` for each seed.
struct CoresCommand: ParsableCommand {
  static let configuration = CommandConfiguration(
    commandName: "cores",
    abstract: "Tests the Raft core under random faults, without the storage engine.",
    discussion: """
      Drops, duplicates and reorders messages, delays writes, crashes nodes and changes the \
      membership. Raft's safety properties are checked after every step. Each run ends with a \
      liveness phase, in which faults stop and the cluster must become available. A failing run \
      prints its seed and a reduced list of steps that still fails. The default seeds are 1-1000.
      """)

  @OptionGroup var seedOptions: SeedOptions

  @Option(help: "The number of steps per run, before the liveness phase.")
  var steps = 1000

  @Flag(inversion: .prefixedNo, help: "Reduce each failing run to a shorter list of steps.")
  var shrink = true

  func validate() throws {
    guard steps >= 1 else { throw ValidationError("--steps must be at least 1.") }
  }

  func run() throws {
    raftlog_report_seed_on_trap()
    let seeds = seedOptions.range(defaultLast: 1000)
    var failures = 0
    for seed in seeds where failures < 5 {
      raftlog_set_current_seed(seed)
      let explorer = CoreExplorer(seed: seed, steps: steps)
      guard let violation = explorer.run() else { continue }
      failures += 1
      print("FOUND seed \(seed): \(violation)")
      guard shrink else { continue }
      let shrunk = explorer.shrunk()
      print("  reduced from \(steps) to \(shrunk.count) steps: \(explorer.run(shrunk) ?? "")")
      for action in shrunk { print("    \(action)") }
    }
    print("seeds               \(seeds.count)")
    print("failures            \(failures)")
    guard failures == 0 else { throw ExitCode(1) }
  }
}
