import LogFormat
import LogIO
import LogRecovery
import RaftLogToolSupport

/// Formats a finding and its evidence as text or JSON.
struct FindingReport {
  let finding: Finding
  private let preventsOpen: Bool
  private var facts: [EvidenceField]

  init(_ finding: Finding, in assessment: Assessment) {
    self.finding = finding
    preventsOpen = assessment.preventsOpen(finding)
    facts = finding.evidence.fields
    let evidence = assessment.inspection.evidence
    if finding.firstIndex != nil, let synced = evidence.watermark.record,
      let active = evidence.segments.last?.record, active.uid == synced.segment,
      active.fileName == finding.file
    {
      let explanation = "the watermark file records a sync through entry \(synced.last.index)"
      facts.append(EvidenceField("syncedThrough", synced.last.index, explanation))
    }
  }

  func write(to json: inout JSONWriter) {
    json.field("row", finding.verdict.rawValue)
    json.field("title", finding.verdict.title)
    json.field("severity", ExitStatus(finding.severity).label)
    json.field("preventsOpen", preventsOpen)
    json.field("file", finding.file)
    // A finding about the entire file is reported at offset 0.
    json.field("offset", finding.offset ?? 0)
    json.indices(finding.firstIndex, finding.lastIndex)
    json.field("detail", finding.detail)
    json.field("action", finding.action)
    if let failure = finding.failure {
      json.objects("unreadable", failure.unreadable) { json, range in
        json.field("offset", range.lowerBound)
        json.field("bytes", range.count)
      }
      json.field("error", "\(failure.error)")
      json.field("errno", failure.error.errorNumber)
    }
    json.object("evidence") { json in
      json.field("kind", finding.evidence.kind)
      for fact in facts { json.field(fact.name, fact.value) }
    }
  }

  /// Returns the text report: the verdict, location, evidence, severity and recovery action.
  func lines(on terminal: Terminal) -> [String] {
    let verdict = finding.verdict
    let tone: TextStyle = finding.severity >= .corrupt ? .bad : .warning
    var lines = [terminal.styled("[\(verdict.rawValue)] \(verdict.title)", tone)]
    func add(_ name: String, _ text: String, bullet: String = "") {
      lines += terminal.labeled("  " + name.padded(10) + bullet, text)
    }
    add("file", TextFormat.escaped(finding.file) + offsetSuffix)
    add("affects", affectedData)
    if showsDetail { add("detail", TextFormat.escaped(finding.detail)) }
    if let failure = finding.failure {
      for range in failure.unreadable {
        let length = TextFormat.count(range.count, "byte", "bytes")
        add("bad read", "\(length) at byte \(range.lowerBound)")
      }
      add("error", TextFormat.escaped("\(failure.error)"))
    }
    for (i, fact) in facts.filter({ !$0.explanation.isEmpty }).enumerated() {
      add(i == 0 ? "evidence" : "", fact.explanation, bullet: "- ")
    }
    add("severity", ExitStatus(finding.severity).label)
    add("recovery", finding.action)
    return lines
  }

  /// Whether the text includes the finding's detail. The details of the manifest and vote files
  /// compare edit numbers and generations, which the evidence already describes in words.
  private var showsDetail: Bool {
    switch finding.evidence {
    case .manifest, .votes: finding.verdict == .unsupported
    default: !finding.detail.isEmpty
    }
  }

  private var offsetSuffix: String { finding.offset.map { ", byte \($0)" } ?? ", entire file" }

  /// Describes the affected data, as an index range if one is known.
  private var affectedData: String {
    if let indices = finding.rangeDescription { return indices }
    switch finding.verdict {
    case .corruptManifest, .manifestLost: return "metadata stored only in the manifest"
    case .corruptSnapshot, .snapshotLost: return "the state and membership in this snapshot"
    case .unsupported, .foreign: return "unknown; the contents were not read"
    default: return "no entries"
    }
  }
}
