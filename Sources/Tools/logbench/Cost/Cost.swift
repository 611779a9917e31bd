// logbench cost: counts instead of timing: what an entry costs is the same on a busy machine.
//
// What must always hold: with a budget the status says whether it was kept.

import ArgumentParser
import RaftLogToolSupport

struct Cost: ParsableCommand {
  static let configuration = CommandConfiguration(
    abstract:
      "Counts what an entry costs: instructions, allocations, references, system calls, messages.",
    discussion: """
      The work is done under valgrind's callgrind, by one thread: a group on real files, with a clock and a \
      network that are simulated. What is shown is for all of its nodes. Needs valgrind and strip in PATH.
      """)

  @Option(help: "A file with what an entry may cost: more than that is an error.")
  var budget: String?

  @Flag(help: "Print such a file.")
  var asBudget = false

  @Option(help: "Count this work only: record, batch, group, crowd, commands or keys.")
  var only: CostWork?

  @OptionGroup var work: WorkOptions

  func run() throws {
    try work.run(isTimed: false) { workspace in
      let budget = try budget.map { try CostBudget(TextFile.read($0)) }
      let program = workspace.file("program")
      _ = try Child.output(
        of: ["strip", "--strip-debug", "-o", program, ChildProcess.sibling("logbench")],
        program: "/usr/bin/env")
      var report = Report(json: work.json, format: "logbench.cost/1", legend: "")
      if !asBudget { try report.begin(EntryCost.columns) }
      var excesses: [String] = []
      for work in CostWork.allCases where only == nil || only == work {
        report.progress("counting: \(work.name)")
        let cost = try EntryCost.of(work, program, in: workspace)
        if asBudget {
          try StandardOutput.line(String(CostBudget.lines(for: cost).dropLast()))
        } else {
          try report.row(cost)
        }
        excesses += budget?.excesses(of: cost) ?? []
      }
      report.progress("")
      guard excesses.isEmpty else {
        throw BudgetError(
          description: "more than the budget allows\n" + excesses.joined(separator: "\n"))
      }
    }
  }
}
