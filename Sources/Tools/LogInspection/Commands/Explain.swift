import ArgumentParser
import LogRecovery
import RaftLogToolSupport

/// The `walinspect explain` command. Verdict letters refer to the table in
/// `Docs/Internals/Recovery.md`.
struct Explain: InspectCommand {
  static let configuration = CommandConfiguration(
    abstract: "Shows the location, evidence, affected entries and recovery action of each finding."
  )

  @OptionGroup var options: CommonOptions

  func inspect(_ output: inout Output) throws -> ExitStatus {
    let inspection = try Inspection(options.path, depth: .full, label: "reading")
    let snapshots = inspection.snapshots(isDeep: true)
    if options.json {
      for finding in inspection.findings {
        try output.line(FindingReport(finding, in: inspection).json(format: Self.format))
      }
      for json in snapshots.compactMap({ $0.json(format: Self.format) }) { try output.line(json) }
      for note in inspection.notes { try output.line(note.json(format: Self.format)) }
      try output.line(summary(inspection, snapshots))
      return .clean
    }
    for finding in inspection.findings {
      for line in FindingReport(finding, in: inspection).lines(on: .output) {
        try output.line(line)
      }
      try output.line()
    }
    let snapshotFaults = snapshots.compactMap(\.line)
    let notes = inspection.notes
    for note in snapshotFaults + notes.map(\.line) {
      for line in Self.wrapped(note) { try output.line(line) }
    }
    let live = inspection.isLive ? " (a writer has the log open)" : ""
    let count = inspection.findings.count + snapshotFaults.count
    let conclusion =
      if count > 0 {
        TextFormat.count(count, "finding", "findings") + live + Self.advice(inspection)
      } else if notes.isEmpty {
        "no findings; all data verified\(live)"
      } else {
        "no findings\(live)"
      }
    for line in Self.wrapped(conclusion) { try output.line(line) }
    return .clean
  }

  /// Wraps `text` to the terminal width and indents the continuation lines.
  private static func wrapped(_ text: String) -> [String] {
    let lines = TextFormat.wrapped(text, width: Terminal.output.width - 2)
    return lines.enumerated().map { ($0 == 0 ? "" : "  ") + $1 }
  }

  /// Returns advice to append to the last line of the report, or an empty string if recovery can
  /// resolve all findings.
  private static func advice(_ inspection: Inspection) -> String {
    let blocking = inspection.findings.filter(\.verdict.preventsOpen)
    if blocking.isEmpty { return "" }
    if inspection.isDetached {
      return "; run `walinspect salvage \(inspection.path) --to FILE` to save the readable entries"
    }
    // Repair cannot resolve I/O errors or files from a newer version or another cluster.
    let isRepairable = blocking.contains { $0.verdict.severity < .refused }
    return
      (inspection.refusesToOpen ? "; the log cannot be opened" : "; the log can still be opened")
      + (isRepairable ? "; run `walinspect repair \(inspection.path)` to see a repair plan" : "")
  }

  private static let format = "walinspect.explain/1"

  private func summary(_ inspection: Inspection, _ snapshots: [SnapshotCheck]) -> JSONWriter {
    let unusable = snapshots.filter { $0.fault != nil }
    var json = JSONWriter(format: Self.format)
    json.field("type", "summary")
    json.field("path", options.path)
    json.field("findings", inspection.findings.count + unusable.count)
    json.field("isLive", inspection.isLive)
    json.field("opens", !inspection.refusesToOpen && unusable.allSatisfy { $0.fallback != nil })
    return json
  }
}
