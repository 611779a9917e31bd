import ArgumentParser
import LogRecovery
import RaftLogToolSupport

/// The `walinspect explain` command. Verdict letters refer to the table in
/// `Docs/Internals/Recovery.md`.
struct Explain: InspectCommand {
  static let format = "walinspect.explain/1"
  static let configuration = CommandConfiguration(
    abstract: "Shows the evidence and recovery action of each finding, and the next step."
  )

  @OptionGroup var options: CommonOptions

  func inspect(_ report: Report) throws -> ExitStatus {
    let assessment: Assessment
    do {
      assessment = try Assessment(options.path, depth: .full)
    } catch {
      try printSummary(nil, to: report)
      throw error
    }
    try assessment.print(to: report, layOutRemark: Self.wrapped) { $0.lines(on: .output) + [""] }
    try printSummary(assessment, to: report)
    return .clean
  }

  /// Prints the last record. `assessment` is `nil` if the path could not be inspected.
  private func printSummary(_ assessment: Assessment?, to report: Report) throws {
    let step = assessment?.nextStep
    try report.add("summary") { json in
      json.field("path", options.path)
      json.field("findings", assessment?.findings.count ?? 0)
      json.field("isLive", assessment?.inspection.isLive ?? false)
      json.field("opens", assessment?.opens ?? false)
      json.field("nextStep", step?.advice)
      json.field("command", step?.command)
    } text: {
      guard let assessment, let step else { return [] }
      let advice = "next step: \(step.advice)" + (step.command == nil ? "" : ":")
      let lines = [Self.conclusion(assessment), advice].flatMap(Self.wrapped)
      // The command is not wrapped, so that it can be copied.
      return lines + (step.command.map { ["    " + TextFormat.escaped($0)] } ?? [])
    }
  }

  /// Wraps `text` to the terminal width and indents the continuation lines.
  private static func wrapped(_ text: String) -> [String] {
    let lines = TextFormat.wrapped(text, width: Terminal.output.width - 2)
    return lines.enumerated().map { ($0 == 0 ? "" : "  ") + $1 }
  }

  private static func conclusion(_ assessment: Assessment) -> String {
    let (inspection, count) = (assessment.inspection, assessment.findings.count)
    var parts: [String] = []
    if count > 0 { parts.append(TextFormat.count(count, "finding", "findings")) }
    if count == 0, assessment.status == .clean {
      parts.append(inspection.notes.isEmpty ? "no findings; all data verified" : "no findings")
    } else if !inspection.isDetached, !(inspection.isLive && inspection.isNode) {
      parts.append(assessment.outcome)
    }
    return parts.joined(separator: "; ") + (inspection.isLive ? " (a writer has the log open)" : "")
  }
}
