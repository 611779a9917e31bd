import ArgumentParser
import LogRecovery
import RaftLogToolSupport

/// The `walinspect verify` command.
struct Verify: InspectCommand {
  static let configuration = CommandConfiguration(
    abstract: "Checks every byte of a log and its snapshots, and prints the findings.",
    discussion: """
      The exit status reflects the most severe finding:
         0  clean
         1  recoverable: no synced entry is affected
         2  corrupt: acknowledged data may be affected
         3  lost: a segment or the manifest is lost
         4  refused: a file is from a newer version or another cluster
         5  I/O error
        66  no log at PATH
      """)

  @OptionGroup var options: CommonOptions

  func inspect(_ output: inout Output) throws -> ExitStatus {
    let inspection: Inspection
    do {
      inspection = try Inspection(options.path, depth: .full, label: "verifying")
    } catch {
      let failure = CommandFailure(error)
      try printVerdict(failure.status, isLive: false, findings: 0, to: &output)
      throw failure
    }
    let snapshots = inspection.snapshots(isDeep: true)
    let faults = snapshots.compactMap(\.fault)
    // The exit status reflects the most severe problem in the log or its snapshots. An I/O error
    // ranks highest, because unreadable data may hide other damage.
    let status = ExitStatus(faults.map(\.severity).reduce(inspection.severity, max))
    for finding in inspection.findings {
      if options.json {
        try output.line(FindingReport(finding, in: inspection).json(format: Self.format))
      } else {
        try output.line(TextFormat.escaped("\(finding)"))
      }
    }
    for snapshot in snapshots {
      if options.json {
        if let json = snapshot.json(format: Self.format) { try output.line(json) }
      } else if let line = snapshot.line {
        try output.line(line)
      }
    }
    for note in inspection.notes {
      if options.json {
        try output.line(note.json(format: Self.format))
      } else {
        try output.line(note.line)
      }
    }
    try printVerdict(
      status, isLive: inspection.isLive,
      findings: inspection.findings.count + faults.count, to: &output)
    return status
  }

  private static let format = "walinspect.verify/1"

  private func printVerdict(
    _ status: ExitStatus, isLive: Bool, findings: Int, to output: inout Output
  ) throws {
    if options.json {
      var json = JSONWriter(format: Self.format)
      json.field("type", "verdict")
      json.field("path", options.path)
      json.field("verdict", status.label)
      json.field("status", status.rawValue)
      json.field("isLive", isLive)
      json.field("findings", findings)
      try output.line(json)
      return
    }
    let tone: TextStyle = status == .clean ? .good : status == .recoverable ? .warning : .bad
    let count = findings == 0 ? "" : ": " + TextFormat.count(findings, "finding", "findings")
    try output.line(
      "verdict: " + Terminal.output.styled(status.label, tone) + (isLive ? " (live)" : "") + count)
  }
}
