import ArgumentParser

struct All: ParsableCommand {
  static let configuration = CommandConfiguration(
    abstract: "Measures all performance targets and reports which are met.",
    discussion: """
      Most targets are ratios to a reference measured in the same run. The log is compared with \
      the raw device, a cluster with a minimal replication program, and reads with an in-memory \
      Redis server. Each part first waits for the host to become idle. The report ends with the \
      background load during the run.
      """)

  @Flag(help: "Take fewer, shorter samples. Finishes in a few minutes, with noisier results.")
  var quick = false

  @Option(help: "Run only this part.")
  var only: TargetPart?

  @Option(help: "The Redis executable to compare reads with, as a path or a name in PATH.")
  var redis = "redis-server"

  @OptionGroup var common: CommonOptions

  func run() throws {
    // `TargetRun` waits for an idle host before each part.
    try common.report("logbench.all/1", legend: Self.legend, waitsForIdle: false) {
      workspace, report in
      let run = TargetRun(
        workspace: workspace, report: report, isQuick: quick, redis: redis,
        idleWaitSeconds: common.idleWait)
      for part in TargetPart.allCases where only == nil || only == part { try run.measure(part) }
    }
  }

  private static let legend = """
    measured: the median of all rounds; values without a unit are ratios to the named reference
    baseline: a minimal C program that replicates to three nodes with group commit
    """
}
