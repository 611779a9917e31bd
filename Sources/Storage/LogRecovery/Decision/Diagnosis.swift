import LogBuffers
import LogFormat
import LogIO

/// The findings that result from applying the decision table to a directory's evidence.
///
/// Creating a diagnosis performs no I/O.
package struct Diagnosis: Sendable {
  package let evidence: DirectoryEvidence
  /// The findings for the manifests, vote files, listed segments and unlisted files, in that order.
  /// Findings with the verdict `clean` are omitted.
  package private(set) var findings: [Finding]
  /// Whether read errors may conceal manifest edits, so that the log's segments are unknown.
  package let isManifestUnreadable: Bool

  package var severity: Verdict.Severity { findings.map(\.severity).max() ?? .clean }

  /// The findings that prevent a standalone log from opening.
  package var blockingFindings: [Finding] { findings.filter(\.verdict.preventsOpen) }

  /// Whether the manifest is known to list all segments of the log.
  package var isManifestCurrent: Bool {
    let verdicts: [Verdict] = [.corruptManifest, .manifestLost, .unlistedContinuation]
    return !isManifestUnreadable && !findings.contains { verdicts.contains($0.verdict) }
  }

  /// Whether no log has been created in the directory yet.
  package var isUninitialized: Bool { findings.contains { $0.verdict == .uninitialized } }

  package init(_ evidence: DirectoryEvidence) {
    self.evidence = evidence
    let manifests = Self.manifestFindings(evidence)
    isManifestUnreadable = manifests.contains { $0.verdict == .inputOutput }
    var findings = Self.voteFindings(evidence) + Self.watermarkFindings(evidence)
    for segment in evidence.segments { findings += Self.findings(segment, in: evidence) }
    findings += evidence.unlistedFiles.compactMap { Self.finding($0, in: evidence) }
    if isManifestUnreadable {
      // Without a reliable manifest, only read errors and unsupported or foreign files are certain.
      findings.removeAll { $0.failure == nil && $0.verdict.severity != .refused }
    }
    self.findings = (manifests + findings).filter { $0.verdict != .clean }
  }

  /// Returns this diagnosis with only those of its findings that are `confirmed`.
  func keeping(_ confirmed: [Finding]) -> Diagnosis {
    var diagnosis = self
    diagnosis.findings = confirmed
    return diagnosis
  }

  private static func finding(
    _ file: UnlistedFileEvidence, in evidence: DirectoryEvidence
  ) -> Finding? {
    // Without a manifest, every segment is unlisted. Verdict P covers them, so do not report them
    // as orphans.
    let isLogSegment =
      file.scan != nil && file.content != .unsupportedFormat && file.content != .unreadable
    if evidence.manifest == nil, isLogSegment { return nil }
    let continues = file.content == .continuesLog
    return Finding(
      deciding: .unlisted(file.content, isLive: evidence.isLive), file: file.file.name,
      firstIndex: continues ? file.scan?.header.firstIndex : nil,
      lastIndex: continues ? file.scan?.end.index : nil, detail: file.detail,
      failure: file.failure)
  }

  /// Returns one finding for each copy that has a read error, or `[finding]` if there are no read
  /// errors.
  private static func findingsPerCopy(
    _ finding: Finding, _ copies: [(name: String, failure: ReadFailure?)]
  ) -> [Finding] {
    let failed = copies.compactMap { name, failure -> Finding? in
      guard let failure else { return nil }
      var finding = finding
      if finding.verdict == .clean {
        finding = Finding(deciding: .unusedSpace, file: name, detail: "file contents are valid")
      }
      finding.file = name
      finding.offset = failure.unreadable.first?.lowerBound
      finding.failure = failure
      return finding
    }
    return failed.isEmpty ? [finding] : failed
  }

  private static func watermarkFindings(_ evidence: DirectoryEvidence) -> [Finding] {
    let watermark = evidence.watermark
    guard evidence.manifest != nil, let fault = watermark.fault else { return [] }
    return [
      Finding(
        deciding: .watermark(isUnsupportedFormat: fault.code == .unsupported),
        file: WatermarkRecord.fileName, offset: fault.offset, detail: fault.message,
        failure: watermark.failure)
    ]
  }

  private static func manifestFindings(_ evidence: DirectoryEvidence) -> [Finding] {
    let (first, second) = (evidence.manifests[0], evidence.manifests[1])
    let latestEdit = evidence.manifest?.lastEditNumber ?? 0
    let referencedEdit = evidence.highestReferencedEdit
    let facts = ManifestFacts(
      first: condition(first), second: condition(second), order: order(first.scan, second.scan),
      referencesMissingEdit: referencedEdit > latestEdit, isInitialized: evidence.isInitialized)
    let details = zip(ManifestHeader.names, evidence.manifests).compactMap { name, copy in
      detail(copy, name: name, latestEdit: latestEdit)
    }
    let conflict = facts.order == .conflict ? ["the manifest copies contradict each other"] : []
    let missingEdit =
      referencedEdit > latestEdit
      ? [
        "another file references edit \(referencedEdit), which is in neither MANIFEST-0 nor MANIFEST-1"
      ] : []
    let reported = copyToReport(first, second, latestEdit: latestEdit)
    let finding = Finding(
      deciding: .manifest(facts), file: ManifestHeader.names[reported],
      offset: facts.order == .conflict
        ? conflictOffset(evidence.manifests[reported].scan, evidence.manifests[1 - reported].scan)
        : offset(evidence.manifests[reported]),
      detail: (details + conflict + missingEdit).joined(separator: "; "))
    let failures = [first.failure, second.failure]
    return findingsPerCopy(finding, Array(zip(ManifestHeader.names, failures)))
  }

  /// Returns the index of the copy to name in the finding.
  ///
  /// A copy with an unsupported format takes priority. Otherwise, the result is the first copy if
  /// that copy is damaged or outdated, and the second copy if not.
  private static func copyToReport(
    _ first: ManifestCopy, _ second: ManifestCopy, latestEdit: UInt64
  ) -> Int {
    if case .unsupported = first { return 0 }
    if case .unsupported = second { return 1 }
    if case .usable(let scan) = first, scan.lastEditNumber == latestEdit, scan.isClean { return 1 }
    return 0
  }

  /// Returns the byte offset to report for a manifest copy: the end of the last valid edit if the
  /// copy is usable, the offset of the error if it failed to decode, or 0 if it is missing or
  /// unreadable.
  private static func offset(_ copy: ManifestCopy) -> Int {
    switch copy {
    case .missing, .unreadable: 0
    case .unusable(let error), .unsupported(let error): error.offset
    case .usable(let scan): scan.end
    }
  }

  /// Returns the byte offset of the first edit in `scan` that differs from `other`. If no
  /// incremental edit differs, returns the offset of the initial full-state edit.
  private static func conflictOffset(_ scan: ManifestScan?, _ other: ManifestScan?) -> Int {
    let numbered = (other?.edits ?? []).dropFirst().map { ($0.number, $0) }
    let others = Dictionary(numbered, uniquingKeysWith: { $1 })
    var offset = Layout.manifestHeader
    for (i, edit) in (scan?.edits ?? []).enumerated() {
      if i > 0, let copy = others[edit.number], copy != edit { return offset }
      offset += edit.encoded(previousChecksum: 0).bytes.count
    }
    return Layout.manifestHeader
  }

  private static func condition(_ copy: ManifestCopy) -> ManifestFacts.Copy {
    switch copy {
    case .missing: .missing
    case .unusable: .unusable
    case .unreadable: .unreadable
    case .unsupported: .unsupportedFormat
    case .usable(let scan):
      scan.isClean ? .clean : scan.hasUnreadableTail ? .unreadableTail : .corruptTail
    }
  }

  private static func order(_ a: ManifestScan?, _ b: ManifestScan?) -> ManifestFacts.Order {
    guard let a, let b else { return .same }
    // The copies may have been rewritten at different times, so compare only their common edits.
    let bByNumber = Dictionary(b.edits.map { ($0.number, $0) }, uniquingKeysWith: { $1 })
    let firstA = a.edits.first?.number
    let firstB = b.edits.first?.number
    for edit in a.edits {
      // A file's first edit contains the full state, so it may differ from the other copy's edit
      // with the same number.
      guard let other = bByNumber[edit.number], edit.number != firstA, edit.number != firstB
      else { continue }
      if other != edit { return .conflict }
    }
    if a.lastEditNumber == b.lastEditNumber { return a.state == b.state ? .same : .conflict }
    return a.lastEditNumber > b.lastEditNumber ? .firstIsLonger : .secondIsLonger
  }

  private static func detail(_ copy: ManifestCopy, name: String, latestEdit: UInt64) -> String? {
    switch copy {
    case .missing: "\(name) is missing"
    case .unusable(let error), .unsupported(let error): "\(name): \(error.message)"
    case .unreadable: "\(name) cannot be read"
    case .usable(let scan):
      if case .corrupt(let error) = scan.tail {
        "\(name): \(error.message) at byte \(error.offset), after edit \(scan.lastEditNumber)"
      } else if scan.lastEditNumber < latestEdit {
        "\(name) ends at edit \(scan.lastEditNumber), but the latest edit is \(latestEdit)"
      } else {
        nil
      }
    }
  }

  private static func voteFindings(_ evidence: DirectoryEvidence) -> [Finding] {
    // Without a manifest, the vote files may come from an interrupted initialization. Check only
    // their format version.
    guard evidence.manifest != nil else {
      return zip(VoteFile.names, evidence.votes).compactMap { name, copy in
        guard case .unsupported(let error) = copy else { return nil }
        let facts = VoteFacts(first: .unsupportedFormat, second: .unsupportedFormat, order: .same)
        return Finding(
          deciding: .votes(facts), file: name, offset: error.offset, detail: error.message)
      }
    }
    let (first, second) = (evidence.votes[0], evidence.votes[1])
    let order: VoteFacts.Order =
      if let a = first.file, let b = second.file {
        a == b ? .same : a.generation == b.generation ? .conflict : .different
      } else {
        .same
      }
    let facts = VoteFacts(first: condition(first), second: condition(second), order: order)
    var details: [String] = []
    for (name, copy) in zip(VoteFile.names, evidence.votes) {
      switch copy {
      case .missing: details.append("\(name) is missing")
      case .unusable(let error), .unsupported(let error):
        details.append("\(name): \(error.message)")
      case .unreadable: details.append("\(name) cannot be read")
      case .usable(let file): details.append("\(name) has generation \(file.generation)")
      }
    }
    let reportsFirst =
      first.file == nil || (first.file?.generation ?? 0) < (second.file?.generation ?? 0)
    let finding = Finding(
      deciding: .votes(facts), file: VoteFile.names[reportsFirst ? 0 : 1],
      offset: offset(reportsFirst ? first : second), detail: details.joined(separator: "; "))
    return findingsPerCopy(finding, Array(zip(VoteFile.names, evidence.votes.map(\.failure))))
  }

  /// Returns the byte offset of the decoding error, or 0 if there is none.
  private static func offset(_ copy: VoteCopy) -> Int {
    switch copy {
    case .missing, .unreadable, .usable: 0
    case .unusable(let error), .unsupported(let error): error.offset
    }
  }

  private static func condition(_ copy: VoteCopy) -> VoteFacts.Copy {
    switch copy {
    case .missing: .missing
    case .unusable: .unusable
    case .unreadable: .unreadable
    case .unsupported: .unsupportedFormat
    case .usable: .usable
    }
  }

  private static func findings(
    _ segment: SegmentEvidence, in evidence: DirectoryEvidence
  ) -> [Finding] {
    let record = segment.record
    let name = record.fileName
    let lastIndex = record.end?.index
    guard segment.fileBytes != nil else {
      let holdsEntries = (lastIndex ?? .max) > record.previousIndex
      // A running writer may drop and delete an empty segment at any time.
      if evidence.isLive, !holdsEntries { return [] }
      return [
        Finding(
          deciding: .missing(holdsEntries: holdsEntries), file: name,
          firstIndex: record.firstIndex, lastIndex: lastIndex,
          detail: "segment is listed in the manifest, but the file is missing")
      ]
    }
    if segment.isUnopenable, let failure = segment.failure {
      return [
        Finding(
          deciding: .unopenable(UnopenableFile(failure.error)), file: name,
          firstIndex: record.firstIndex, lastIndex: lastIndex,
          detail: "segment is listed in the manifest, but the file cannot be read", failure: failure
        )
      ]
    }
    let headerFailure = segment.failure?.within(0..<Layout.segmentHeader)
    let header: HeaderFacts =
      segment.header == .corrupt && headerFailure != nil ? .unreadable : segment.header
    var findings = [
      Finding(
        deciding: .header(header), file: name, offset: 0,
        firstIndex: segment.header == .otherSegment ? record.firstIndex : nil,
        lastIndex: segment.header == .otherSegment ? lastIndex : nil,
        detail: segment.headerDetail, failure: header == .valid ? nil : headerFailure)
    ]
    if let error = segment.scan?.unsupported {
      findings.append(
        Finding(
          deciding: .unknownKind, file: name, offset: error.offset, detail: error.message))
    }
    let breaks = Self.breakFindings(segment, in: evidence)
    findings += breaks
    if record.seal != nil, breaks.isEmpty, segment.header == .valid || segment.header == .corrupt {
      let footerFailure = segment.failure?.within(Layout.segmentHeader..<Int.max)
      let facts: FooterFacts =
        segment.footer != nil ? .valid : footerFailure == nil ? .corrupt : .unreadable
      findings.append(
        Finding(
          deciding: .footer(facts), file: name, offset: record.end?.offset,
          detail: segment.footerDetail, failure: facts == .valid ? nil : footerFailure))
    }
    if record.end != nil, record.seal == nil, !record.hasDiscardedTail, !evidence.isLive {
      findings.append(
        Finding(
          deciding: .unsealed, file: name, offset: record.end?.offset,
          detail: "segment ended at entry \(record.end!.index) but was not sealed"))
    }
    return findings + unusedSpaceFindings(segment, excluding: findings)
  }

  /// Returns a finding for any read errors in the segment that `findings` do not already report.
  private static func unusedSpaceFindings(_ segment: SegmentEvidence, excluding findings: [Finding])
    -> [Finding]
  {
    let all = ReadFailure.merging(segment.failure, segment.scan?.failure)
    let reported = findings.filter { $0.verdict != .clean }.compactMap(\.failure)
    guard let unreported = all?.subtracting(reported) else { return [] }
    return [
      Finding(
        deciding: .unusedSpace, file: segment.record.fileName,
        offset: unreported.unreadable.first?.lowerBound,
        detail: "the unreadable bytes contain no entries",
        failure: unreported)
    ]
  }

  private static func breakFindings(
    _ segment: SegmentEvidence, in evidence: DirectoryEvidence
  ) -> [Finding] {
    guard let scan = segment.scan else { return [] }
    let record = segment.record
    let lastOrdinal = record.end?.ordinal
    let durableThrough = max(record.durableThrough, scan.durableOrdinal)
    var findings: [Finding] = []
    // For the breaks before the discarded tail, use the versions in `retainedScan`. Their lost
    // ranges were computed without the truncations in that tail, which recovery will not apply.
    let retained = segment.retainedScan?.breaks ?? []
    for segmentBreak in retained + scan.breaks.dropFirst(retained.count) {
      // Frames after the end recorded in the manifest are not part of the log.
      if let lastOrdinal, segmentBreak.ordinal > lastOrdinal { continue }
      let facts = segment.facts(of: segmentBreak, evidence.shutdown)
      // Discarding the tail loses all later entries. Otherwise, the loss ends at the next valid
      // frame.
      let discardsTail = !Verdict.decide(.segmentBreak(facts)).preventsOpen
      let loss =
        discardsTail
        ? scan.lossIfDiscarded(at: segmentBreak, durableThrough: durableThrough)
        : scan.loss(at: segmentBreak, durableThrough: durableThrough)
      findings.append(
        Finding(
          deciding: .segmentBreak(facts), file: record.fileName, offset: segmentBreak.offset,
          firstIndex: segmentBreak.firstIndex, lastIndex: loss.last ?? record.end?.index,
          detail: facts.shape == .zeros ? "synced data was replaced by zeros" : segmentBreak.detail)
      )
      if segment.isActive, !discardsTail {
        let first = max(record.firstIndex, evidence.manifest?.state.firstIndex ?? 1)
        findings[findings.count - 1].setPossiblyTruncated(
          segmentBreak.possiblyTruncated(durableThrough: durableThrough, from: first))
      }
      if findings.last?.verdict == .ambiguousTail,
        let restored = scan.restoredIfDiscarded(at: segmentBreak)
      {
        // Discarding a truncation restores the entries that it removed. The truncation may have
        // been acknowledged, so report those entries too.
        findings[findings.count - 1].setPossiblyTruncated(restored)
        findings[findings.count - 1].firstIndex = min(segmentBreak.firstIndex, restored.lowerBound)
        if let lastIndex = findings.last?.lastIndex {
          findings[findings.count - 1].lastIndex = max(lastIndex, restored.upperBound)
        }
      }
      if segment.isActive, segmentBreak.resumesAt == nil, let synced = evidence.watermark.record,
        synced.segment == record.uid, synced.ordinal >= segmentBreak.ordinal
      {
        findings[findings.count - 1].detail +=
          "; the log had been synced at least through entry \(synced.last.index)"
      }
      let end = discardsTail ? Int.max : segmentBreak.resumesAt ?? .max
      findings[findings.count - 1].failure = scan.failure?.within(
        segmentBreak.offset..<max(end, segmentBreak.offset))
      // Later breaks are in the discarded tail.
      if discardsTail { break }
    }
    return findings
  }
}

extension Finding {
  /// Records the range of possibly truncated entries and adds a warning to `detail`.
  fileprivate mutating func setPossiblyTruncated(_ range: ClosedRange<LogIndex>?) {
    guard let range else { return }
    self.possiblyTruncated = range
    detail += "; \(Doubt(followedByLostFrame: range))"
  }
}

extension UnopenableFile {
  fileprivate init(_ error: StorageError) {
    if error.isSymbolicLink {
      self = .symbolicLink
    } else if error.isNotRegularFile {
      self = .notAFile
    } else {
      self = error.isPermissionDenied ? .denied : .failed
    }
  }
}
