package import LogFormat
public import LogIO

/// A read-only diagnosis of a log directory that is safe to run concurrently with a writer.
///
/// A race with a writer can look like damage, so the directory may be scanned several times.
/// Without a writer, one scan suffices if the manifests and vote files did not change during it.
/// With a writer, a finding that it can have caused must appear in two scans in a row. Manifest or
/// vote updates that have reached only one copy are ignored.
public struct StableScan: Sendable {
  /// The diagnosis from the last scan, including unconfirmed findings.
  package let diagnosis: Diagnosis
  /// The findings from the last scan, excluding those attributed to a race with a writer.
  public let findings: [Finding]
  /// Whether a writer had the directory locked at the last check.
  public let isLive: Bool
  private let retaining: RetainingDirectory
  /// The directory through which the scanned segments stay readable even if a writer repacks them.
  package var retainingDirectory: any StorageDirectory { retaining }

  /// The highest severity among the findings, or `clean` if there are none.
  public var severity: Verdict.Severity { findings.map(\.severity).max() ?? .clean }

  /// The diagnosis without the findings that are attributed to a race with a writer.
  package var confirmed: Diagnosis { diagnosis.keeping(findings) }

  /// The number of scans after which findings are accepted even if the directory keeps changing.
  private static let attemptsMax = 5

  /// Scans a log directory without locking it.
  ///
  /// - Parameters:
  ///   - directory: The log directory.
  ///   - depth: How much to read. Defaults to the data that recovery needs.
  ///   - progress: Called after each segment. Progress restarts with each scan.
  ///   - pause: Called between scans to let a writer make progress. Does nothing by default.
  /// - Throws: `StorageError` if an I/O error prevents the scan. Errors confined to one file are
  ///   normally reported as findings. `LogError` with `notALogDirectory` if a restore or quorum
  ///   recovery into the directory did not finish, or with `trimmed` if the writer outruns every scan.
  public init(
    _ directory: any StorageDirectory, depth: ScanDepth = .recovery,
    progress: ProgressHandler? = nil, pause: () -> Void = {}
  ) throws {
    let retaining = RetainingDirectory(directory)
    let directory: any StorageDirectory = retaining
    // The findings of the previous scan that started under a writer.
    var suspects: Set<FindingKey>?
    for attempt in 1... {
      let wasLive = try directory.isLocked()
      let diagnosis = Diagnosis(
        try DirectoryEvidence.collect(
          directory, depth: depth, isLive: wasLive, progress: progress))
      // A file that shrinks during the scan seems to end cleanly.
      if attempt < Self.attemptsMax, let last = diagnosis.evidence.segments.last,
        let size = try? directory.open(last.record.fileName, .read).size(),
        retaining.hasMovedTail(of: last, size: size)
      {
        continue
      }
      if diagnosis.findings.isEmpty {
        self.init(diagnosis, [], isLive: wasLive, retaining)
        return
      }
      let isLive = try directory.isLocked()
      let didChange = try Self.hasChanged(diagnosis.evidence, directory)
      let isUnchanged = isLive == wasLive && !didChange
      if isUnchanged, !isLive {
        self.init(diagnosis, diagnosis.findings, isLive: false, retaining)
        return
      }
      let findings = Self.unexplainedFindings(diagnosis)
      func isRepeated(_ finding: Finding) -> Bool {
        suspects?.contains(FindingKey(finding, diagnosis.evidence)) == true
      }
      let isSettled = findings.allSatisfy {
        isRepeated($0) || suspects != nil && !$0.verdict.preventsOpen
      }
      guard isUnchanged && isSettled || attempt == Self.attemptsMax else {
        if wasLive { suspects = Set(findings.map { FindingKey($0, diagnosis.evidence) }) }
        pause()
        continue
      }
      let listed = retaining.currentSegments().map { Set($0.map(\.uid)) }
      if let active = diagnosis.evidence.segments.last, active.fileBytes == nil,
        listed?.contains(active.record.uid) == false
      {
        throw LogError(
          .trimmed, "\(directory.path): the writer deletes segments too fast for a scan; read again"
        )
      }
      // Without an earlier scan under a writer, nothing can be dismissed.
      let confirmed = findings.filter {
        suspects == nil || isRepeated($0) || !Self.canBeRace($0, diagnosis.evidence, listed: listed)
      }
      self.init(diagnosis, confirmed, isLive: isLive, retaining)
      return
    }
    preconditionFailure("unreachable: the last scan attempt always returns")
  }

  private init(
    _ diagnosis: Diagnosis, _ findings: [Finding], isLive: Bool, _ retaining: RetainingDirectory
  ) {
    retaining.finishScan(of: diagnosis.evidence.segments)
    self.retaining = retaining
    self.diagnosis = diagnosis
    self.findings = findings
    self.isLive = isLive
  }

  /// Returns the doubts that the confirmed findings raise about the entries in `range`.
  package func doubts(about range: ClosedRange<LogIndex> = 1...LogIndex.max) throws(StorageError)
    -> [Doubt]
  {
    try confirmed.doubts(in: retaining, about: range)
  }

  /// Closes the files of `retainingDirectory`, so that a long-lived reader does not hold their space.
  package func closeRetainedFiles() { retaining.finishScan(of: []) }

  /// Returns whether a manifest or vote file has changed since `evidence` was collected.
  package static func hasChanged(
    _ evidence: DirectoryEvidence, _ directory: any StorageDirectory
  ) throws(StorageError) -> Bool {
    for (name, copy) in zip(ManifestHeader.names, evidence.manifests) {
      if try ManifestCopy.read(name, in: directory).scan?.lastEditNumber
        != copy.scan?.lastEditNumber
      {
        return true
      }
    }
    for (name, copy) in zip(VoteFile.names, evidence.votes) {
      if try VoteCopy.read(name, in: directory) != copy { return true }
    }
    return false
  }

  /// Returns the diagnosis's findings, excluding those that a manifest or vote update in progress
  /// could have caused.
  ///
  /// A writer updates the two copies one after the other, so one copy may briefly be one update
  /// behind. If the writer crashes between the two writes, the mismatch is reported by a later
  /// scan, which finds the directory unlocked.
  private static func unexplainedFindings(_ diagnosis: Diagnosis) -> [Finding] {
    diagnosis.findings.filter { finding in
      switch finding.verdict {
      case .badManifestCopy: !isEditInProgress(diagnosis.evidence)
      case .badVoteCopy: !isVoteInProgress(diagnosis.evidence)
      default: true
      }
    }
  }

  /// Returns whether a finding is about bytes that a writer may have changed during the scan.
  ///
  /// A writer only appends beyond the watermark, which was read first, and deletes the segments that
  /// are no longer `listed` in the manifest.
  private static func canBeRace(
    _ finding: Finding, _ evidence: DirectoryEvidence, listed: Set<UID>?
  )
    -> Bool
  {
    if ManifestHeader.names.contains(finding.file) {
      return evidence.watermark.record?.manifestEdit ?? 0 <= evidence.manifest?.lastEditNumber ?? 0
    }
    guard let segment = evidence.segments.last(where: { $0.record.fileName == finding.file }) else {
      return true
    }
    guard let scan = segment.scan, segment.isActive, case .segmentBreak = finding.evidence else {
      let isGone = segment.fileBytes == nil || segment.header == .otherSegment
      return !finding.verdict.preventsOpen
        || isGone && listed?.contains(segment.record.uid) == false
    }
    return evidence.watermark.durableOrdinal(of: segment.record.uid) <= scan.end.ordinal
  }

  private static func isEditInProgress(_ evidence: DirectoryEvidence) -> Bool {
    let scans = evidence.manifests.compactMap(\.scan)
    guard scans.count == 2, scans.allSatisfy(\.isClean) else { return false }
    return max(scans[0].lastEditNumber, scans[1].lastEditNumber)
      - min(scans[0].lastEditNumber, scans[1].lastEditNumber) == 1
  }

  private static func isVoteInProgress(_ evidence: DirectoryEvidence) -> Bool {
    let votes = evidence.votes.compactMap { $0.file?.generation }
    return votes.count == 2 && max(votes[0], votes[1]) - min(votes[0], votes[1]) == 1
  }
}

/// Identifies the same finding across scans.
///
/// A race moves with the writer, and damage stays in its place. The verdict and the detail are
/// omitted, because they also depend on what the writer does elsewhere.
private struct FindingKey: Hashable {
  let preventsOpen: Bool
  let file: String
  let offset: Int?
  /// The first edit of a manifest, whose name and offsets recur after each rewrite.
  let generation: UInt64?

  init(_ finding: Finding, _ evidence: DirectoryEvidence) {
    generation =
      zip(ManifestHeader.names, evidence.manifests).first { $0.0 == finding.file }?.1.scan?.edits
      .first?.number
    (preventsOpen, file, offset) = (finding.verdict.preventsOpen, finding.file, finding.offset)
  }
}
