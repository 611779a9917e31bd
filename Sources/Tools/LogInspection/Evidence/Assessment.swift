import LogFormat
import LogIO
import LogRecovery
import LogStorage
import Raft
import RaftLogToolSupport
import RaftNode

/// The verdict that `verify`, `explain` and `stat` report.
///
/// A dry run of recovery decides whether the directory opens and how each finding is handled. The
/// inspection reads more than recovery does, and contributes the damage that recovery would miss.
struct Assessment {
  let inspection: Inspection
  private(set) var findings: [Finding] = []
  /// The error with which the dry run failed.
  private(set) var refusal: LogError?
  /// The state in which a stopped member would start, if the dry run got far enough to know it.
  private(set) var recovery: NodeRecovery?
  /// What a stopped or running member has in neither its snapshot nor its log.
  private(set) var gap: SnapshotGap?
  /// The findings that recovery detects.
  private var detected: [Finding] = []
  /// The corrupt snapshots that opening a standalone log would quarantine.
  private var snapshotFindings: [Finding] = []

  init(_ path: String, depth: ScanDepth, label: String = "reading") throws {
    let inspection = try Inspection(path, depth: depth, label: label, allowsBootstrap: true)
    try self.init(inspection, isDeep: depth == .full)
  }

  /// Assesses an inspected directory. If `isDeep` is true, every snapshot is verified in full.
  init(_ inspection: Inspection, isDeep: Bool) throws {
    self.inspection = inspection
    let snapshots = inspection.snapshots(isDeep: isDeep).compactMap(\.finding)
    findings = inspection.findings.filter { $0.verdict != .uninitialized } + snapshots
    if try inspection.isDetached || inspection.isLive || !dryRun() {
      let needsScan = !inspection.isDetached && findings.contains(where: \.verdict.preventsOpen)
      detected = needsScan ? try StableScan(inspection.directory).findings : findings
      if inspection.isNode {
        gap = try SnapshotGap(in: inspection.scan) { try StableScan(inspection.directory) }
        if findings.isEmpty, !inspection.diagnosis.isUninitialized { refusal = gap?.failure }
      }
    } else {
      gap = recovery.flatMap(SnapshotGap.init)
    }
    findings += (recovery?.findings ?? snapshotFindings).filter {
      !findings.contains(where: $0.isSameDamage)
    }
    findings = findings.map {
      var finding = $0
      finding.action = action(for: finding)
      return finding
    }
    if let manifest = inspection.manifest, !inspection.isNode,
      let missing = try StandaloneSnapshots.missingSnapshot(for: manifest, in: inspection.directory)
    {
      findings.append(missing)
    }
    findings += (gap?.findings ?? []).filter { !findings.contains(where: $0.isSameDamage) }
  }

  /// Plans the recovery. Returns false, and ignores the result, if a writer has opened the
  /// directory since the inspection.
  private mutating func dryRun() throws -> Bool {
    let directory = inspection.directory
    do throws(LogError) {
      let plan =
        try inspection.isNode
        ? NodeOpener.dryRun(directory, recovery: &recovery) : LogOpener.dryRun(directory)
      detected = plan.findings
      if !inspection.isNode {
        snapshotFindings = try StandaloneSnapshots.select(for: plan.opened, in: directory).findings
        detected += snapshotFindings
      }
    } catch {
      (refusal, detected) = (error, error.findings)
    }
    guard try directory.isLocked() || StableScan.hasChanged(inspection.evidence, directory) else {
      return true
    }
    try requireReadableMetadata()
    (refusal, recovery, snapshotFindings) = (nil, nil, [])
    return false
  }

  /// Throws if a manifest or vote file has become unreadable, which would look like a change by a
  /// writer and hide the error.
  private func requireReadableMetadata() throws(StorageError) {
    let (directory, evidence) = (inspection.directory, inspection.evidence)
    for (name, copy) in zip(ManifestHeader.names, evidence.manifests) where copy.failure == nil {
      if let failure = try ManifestCopy.read(name, in: directory).failure { throw failure.error }
    }
    for (name, copy) in zip(VoteFile.names, evidence.votes) where copy.failure == nil {
      if let failure = try VoteCopy.read(name, in: directory).failure { throw failure.error }
    }
  }

  /// Whether the log opens or the node starts. While a writer is running, this is an estimate from
  /// the findings.
  var opens: Bool { refusal == nil && !findings.contains(where: preventsOpen) }

  /// Returns whether `finding` is a reason that the log does not open or the node does not start.
  func preventsOpen(_ finding: Finding) -> Bool {
    if recovery?.refusal != nil { return finding.verdict.severity >= .corrupt }
    if case .snapshot = finding.evidence { return refusal != nil && finding.verdict.preventsOpen }
    let isDetected = detected.contains(where: finding.isSameDamage)
    guard inspection.isNode else { return finding.verdict.preventsOpen && isDetected }
    return finding.verdict == .voteLost || finding.preventsMemberOpen && isDetected
  }

  /// The refusal, unless a finding already accounts for it.
  var unexplainedRefusal: LogError? { findings.contains(where: preventsOpen) ? nil : refusal }

  /// The status of the most severe problem. It is never `clean` if the directory does not open.
  var status: ExitStatus {
    var statuses = findings.map { ExitStatus($0.severity) }
    if let refusal = unexplainedRefusal { statuses.append(ExitStatus(refusal: refusal)) }
    if recovery?.unreadable.isEmpty == false { statuses.append(.corrupt) }
    if gap?.note != nil { statuses.append(.recoverable) }
    return statuses.max() ?? .clean
  }

  /// Whether the node is known to have no peers.
  var isOnlyMember: Bool {
    recovery?.refusal != nil || inspection.evidence.watermark.record?.memberCount == 1
  }

  /// Says whether the log opens or the node starts.
  var outcome: String {
    if inspection.isNode { return opens ? "the node can start" : "the node refuses to start" }
    return opens ? "the log can still be opened" : "the log cannot be opened"
  }

  private func action(for finding: Finding) -> String {
    let planned = detected.first(where: finding.isSameDamage)
    guard inspection.isNode else {
      if case .snapshot = finding.evidence {
        if refusal != nil { return "the log refuses to open and does not modify the directory" }
        return planned == nil
          ? "the log cannot load this snapshot" : StandaloneSnapshots.fallbackAction
      }
      guard finding.verdict.preventsOpen, planned == nil else { return finding.action }
      return "the log opens because recovery does not check this range, but reading these entries "
        + "fails; run `walinspect repair` to see a repair plan"
    }
    if refusal != nil { return "the node refuses to start and does not modify the directory" }
    if let planned, let recovery {
      guard finding.verdict == .corruptSnapshot, let fallback = recovery.snapshot else {
        return planned.action
      }
      return planned.action + "; it falls back to \(fallback.info.name)"
    }
    if preventsOpen(finding) || finding.verdict.severity < .corrupt { return finding.action }
    if case .snapshot = finding.evidence {
      return "the node does not start from this snapshot"
    }
    return isOnlyMember
      ? "the node has no peers to repair this from, and starts only if a snapshot covers the damage"
      : "the running node finds the damage when it scrubs this file, and repairs it from its peers"
  }

  /// Prints one record for each finding and note, and one for an unexplained refusal.
  ///
  /// `describe` returns the text of a finding, and `layOutRemark` that of the other records.
  func print(
    to report: Report, layOutRemark: (String) -> [String] = { [$0] },
    describe: (FindingReport) -> [String]
  ) throws {
    for finding in findings.map({ FindingReport($0, in: self) }) {
      try report.add("finding", fields: finding.write) { describe(finding) }
    }
    for note in inspection.notes + [gap?.note].compactMap(\.self) {
      try report.add("note", fields: note.write) { layOutRemark(note.line) }
    }
    guard let refusal = unexplainedRefusal else { return }
    try report.add("refusal") { json in
      json.field("severity", ExitStatus(refusal: refusal).label)
      json.field("detail", refusal.message)
    } text: {
      layOutRemark(TextFormat.escaped("error: \(refusal.message)"))
    }
  }
}

extension Finding {
  /// Returns whether a finding from another scan describes the same damage.
  fileprivate func isSameDamage(as other: Finding) -> Bool {
    verdict == other.verdict && file == other.file && offset == other.offset
  }
}
