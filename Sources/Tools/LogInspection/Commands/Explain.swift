import ArgumentParser
import LogRecovery
import RaftLogToolSupport

/// The `walinspect explain` command. Verdict letters refer to the table in
/// `Docs/Internals/Recovery.md`.
struct Explain: InspectCommand {
  static let configuration = CommandConfiguration(
    abstract: "Shows the evidence and recovery action of each finding, and the next step."
  )

  @OptionGroup var options: CommonOptions

  func inspect(_ output: inout Output) throws -> ExitStatus {
    let assessment: Assessment
    do {
      assessment = try Assessment(options.path, depth: .full)
    } catch {
      if options.json { try output.line(summary(nil)) }
      throw error
    }
    if options.json {
      try assessment.printRecords(format: Self.format, to: &output)
      try output.line(summary(assessment))
      return .clean
    }
    for finding in assessment.findings {
      for line in FindingReport(finding, in: assessment).lines(on: .output) {
        try output.line(line)
      }
      try output.line()
    }
    let (remarks, step) = (assessment.remarks, assessment.nextStep)
    let ending = [
      Self.conclusion(assessment, hasRemarks: !remarks.isEmpty),
      "next step: \(step.advice)" + (step.command == nil ? "" : ":"),
    ]
    for line in (remarks + ending).flatMap(Self.wrapped) { try output.line(line) }
    // The command is not wrapped, so that it can be copied.
    if let command = step.command { try output.line("    " + TextFormat.escaped(command)) }
    return .clean
  }

  /// Wraps `text` to the terminal width and indents the continuation lines.
  private static func wrapped(_ text: String) -> [String] {
    let lines = TextFormat.wrapped(text, width: Terminal.output.width - 2)
    return lines.enumerated().map { ($0 == 0 ? "" : "  ") + $1 }
  }

  private static func conclusion(_ assessment: Assessment, hasRemarks: Bool) -> String {
    let (inspection, count) = (assessment.inspection, assessment.findings.count)
    var parts: [String] = []
    if count > 0 { parts.append(TextFormat.count(count, "finding", "findings")) }
    if count == 0, assessment.status == .clean {
      parts.append(hasRemarks ? "no findings" : "no findings; all data verified")
    } else if !inspection.isDetached, !(inspection.isLive && inspection.isNode) {
      parts.append(assessment.outcome)
    }
    return parts.joined(separator: "; ") + (inspection.isLive ? " (a writer has the log open)" : "")
  }

  private static let format = "walinspect.explain/1"

  /// Returns the last JSON object. `assessment` is `nil` if the path could not be inspected.
  private func summary(_ assessment: Assessment?) -> JSONWriter {
    var json = JSONWriter(format: Self.format)
    json.field("type", "summary")
    json.field("path", options.path)
    json.field("findings", assessment?.findings.count ?? 0)
    json.field("isLive", assessment?.inspection.isLive ?? false)
    json.field("opens", assessment?.opens ?? false)
    json.field("nextStep", assessment?.nextStep.advice)
    json.field("command", assessment?.nextStep.command)
    return json
  }
}
