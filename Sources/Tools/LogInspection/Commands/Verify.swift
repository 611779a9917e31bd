import ArgumentParser
import LogRecovery
import RaftLogToolSupport

/// The `walinspect verify` command.
struct Verify: InspectCommand {
  static let format = "walinspect.verify/1"
  static let configuration = CommandConfiguration(
    abstract: "Checks every byte of a log and its snapshots, and prints the findings.",
    discussion: """
      The exit status reflects the most severe finding:
         0  clean
         1  recoverable: no synced entry is affected
         2  corrupt: acknowledged data may be affected
         3  lost: a segment, the manifest or a required snapshot is lost
         4  refused: a file has an unsupported format or is from another cluster
         5  I/O error
        66  no log at PATH
      """)

  @OptionGroup var options: CommonOptions
  @OptionGroup var history: HistoryOption

  func inspect(_ report: Report) throws -> ExitStatus {
    let assessment: Assessment
    do {
      if let archive = try ArchiveInspection(options) {
        let (status, findings) = try archive.verify(history.value, to: report)
        try printVerdict(status, isLive: false, findings: findings, to: report)
        return status
      }
      if let host = try HostInspection(options) {
        let (status, findings) = try host.summarize(depth: .full, listsAll: false, to: report)
        try printVerdict(status, isLive: host.isLive, findings: findings, to: report)
        return status
      }
      assessment = try Assessment(options.path, depth: .full, label: "verifying")
    } catch {
      let failure = CommandFailure(error)
      try printVerdict(failure.status, isLive: false, findings: 0, to: report)
      throw failure
    }
    try assessment.print(to: report) { [TextFormat.escaped("\($0.finding)")] }
    try printVerdict(
      assessment.status, isLive: assessment.inspection.isLive, findings: assessment.findings.count,
      to: report)
    return assessment.status
  }

  private func printVerdict(_ status: ExitStatus, isLive: Bool, findings: Int, to report: Report)
    throws
  {
    try report.add("verdict") { json in
      json.field("path", options.path)
      json.field("verdict", status.label)
      json.field("status", status.rawValue)
      json.field("isLive", isLive)
      json.field("findings", findings)
    } text: {
      let verdict = Terminal.output.styled(status.label, status.tone) + (isLive ? " (live)" : "")
      let count = findings == 0 ? "" : ": " + TextFormat.count(findings, "finding", "findings")
      return ["verdict: " + verdict + count]
    }
  }
}
