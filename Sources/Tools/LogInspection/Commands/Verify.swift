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
         3  lost: a segment, the manifest or a required snapshot is lost
         4  refused: a file is from a newer version or another cluster
         5  I/O error
        66  no log at PATH
      """)

  @OptionGroup var options: CommonOptions

  func inspect(_ output: inout Output) throws -> ExitStatus {
    let assessment: Assessment
    do {
      if let archive = try ArchiveInspection(options) {
        let (status, findings) = try archive.verify(format: Self.format, to: &output)
        try printVerdict(status, isLive: false, findings: findings, to: &output)
        return status
      }
      assessment = try Assessment(options.path, depth: .full, label: "verifying")
    } catch {
      let failure = CommandFailure(error)
      try printVerdict(failure.status, isLive: false, findings: 0, to: &output)
      throw failure
    }
    if options.json {
      try assessment.printRecords(format: Self.format, to: &output)
    } else {
      for finding in assessment.findings { try output.line(TextFormat.escaped("\(finding)")) }
      for line in assessment.remarks { try output.line(line) }
    }
    try printVerdict(
      assessment.status, isLive: assessment.inspection.isLive, findings: assessment.findings.count,
      to: &output)
    return assessment.status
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
