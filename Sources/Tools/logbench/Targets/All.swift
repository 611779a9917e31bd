// logbench all: every target, measured in one run.

import ArgumentParser
import RaftLogToolSupport

struct All: ParsableCommand {
  static let configuration = CommandConfiguration(
    abstract: "Measures everything that has a target, and says which are met.",
    discussion: """
      Each row is a ratio of two things that took turns in the same run: the log and the raw device, a group \
      and the ceiling of such a group on this machine, reads and a Redis that answers from its memory. It waits \
      a little for neighbours who use the machine, and says what they took.
      """)

  @Flag(help: "Few and short slices: a few minutes, and a wider spread.")
  var quick = false

  @Option(help: "Measure this part only: log, replay, open, embedded, daemons, reads or failover.")
  var only: TargetPart?

  @Option(help: "The Redis that reads are held against; looked for in PATH.")
  var redis = "redis-server"

  @OptionGroup var work: WorkOptions

  func run() throws {
    // Each part waits by itself.
    try work.run(isTimed: false) { workspace in
      var report = Report(json: work.json, format: "logbench.all/1", legend: Self.legend)
      let before = workspace.machineTime
      try report.begin(TargetResult.columns)
      let run = TargetRun(
        workspace: workspace, report: report, isQuick: quick, redis: redis, patience: work.patience)
      for part in TargetPart.allCases where only == nil || only == part { try run.measure(part) }
      try report.finish(workspace.machineTime.use(since: before))
    }
  }

  private static let legend = """
    measured: the median of the rounds' ratios, or of what has a unit; 1 is the device, or the ceiling
    ceiling: a program in C that replicates among three, with group commit and a quorum, and does nothing else
    """
}
