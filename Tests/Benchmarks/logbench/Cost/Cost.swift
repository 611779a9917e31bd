import ArgumentParser
import RaftLogToolSupport

/// Reports the cost of an entry as event counts, which are reproducible even on a busy host.
struct Cost: ParsableCommand {
  static let configuration = CommandConfiguration(
    abstract: "Counts the instructions, allocations, retains, system calls and messages per entry.",
    discussion: """
      Runs each workload under callgrind. Cluster workloads run on one thread with real files and \
      a simulated clock and network, and their counts are totals for all nodes. Requires valgrind \
      and strip in PATH.
      """)

  @Option(help: "A budget file. The command fails if a count exceeds its budget.")
  var budget: String?

  @Flag(help: "Print the counts in the format of a budget file.")
  var asBudget = false

  @Option(help: "Run only this workload.")
  var only: CostWorkload?

  @OptionGroup var common: CommonOptions

  func run() throws {
    try common.run(waitsForIdle: false) { workspace in
      let budget = try budget.map { try CostBudget(TextFile.read($0)) }
      let program = workspace.freshPath("program")
      _ = try ProcessRunner.output(
        of: ["strip", "--strip-debug", "-o", program, ChildProcess.sibling("logbench")],
        program: "/usr/bin/env")
      let report = Report(json: common.json, format: "logbench.cost/1")
      var violations: [String] = []
      for workload in CostWorkload.allCases where only == nil || only == workload {
        StandardError.progress("counting: \(workload.name)")
        let cost = try EntryCost.measure(workload, program, in: workspace)
        if asBudget {
          try StandardOutput.line(String(CostBudget.lines(for: cost).dropLast()))
        } else {
          try report.row(cost.cells)
        }
        violations += budget?.violations(of: cost) ?? []
      }
      StandardError.progress("")
      guard violations.isEmpty else {
        throw BudgetError(description: "cost budget exceeded", violations: violations)
      }
    }
  }
}
