package import LogFormat
package import LogIO

/// The log with which a cluster member restarts. Computing it does not modify the directory.
///
/// A standalone log refuses to open if durable data is damaged. A member opens anyway, because its
/// peers have copies (Alagappan et al., "Protocol-Aware Recovery for Consensus-Based Storage"). It
/// keeps each entry whose index and term it knows, readable or not, and later fetches the payloads.
///
/// Invariants:
/// - `terms` is a prefix of some leader's log, so Log Matching holds.
/// - If the evidence shows that a durable entry may be missing from `terms`, `loss` is set.
/// - Entries that may have been acknowledged leave the log only by way of `quarantine/`.
package struct MemberLog: Sendable {

  package let diagnosis: Diagnosis
  package let vote: VoteFile
  /// Whether the vote files are lost or older than the log, which requires a `fallbackVote`.
  package private(set) var isVoteLost = false
  /// The index and term of each entry in the recovered log.
  package private(set) var terms = TermTable(firstIndex: 1, previousTerm: 0)
  /// The segments from which those entries can be read before recovery has run. Each has an `end`.
  package private(set) var sources: [SegmentRecord] = []
  /// The loss that this recovery has found, not including a record in `vote`.
  package private(set) var loss: LossRecord?
  /// Whether the loss consists only of an ambiguous tail, which may never have been synced.
  package private(set) var isLossAmbiguous = false
  /// Whether there is a gap between the newest valid snapshot and the start of the log.
  package private(set) var isSnapshotMissing = false

  /// The last entry that the log need not keep: the snapshot's boundary, or a later entry through
  /// which the manifest shows that the log was compacted.
  package private(set) var boundary: LogPosition

  /// The new manifest. If it has no active segment, recovery adds one.
  private(set) var state: ManifestState
  private(set) var lastEditNumber: UInt64
  private(set) var copy: TailCopy?
  /// The part of the active segment to save in `quarantine/`.
  private(set) var discardedTail: (file: String, offset: Int)?
  /// Whether `state` was rebuilt from the segment files.
  package private(set) var isRebuilt = false

  private var evidence: DirectoryEvidence { diagnosis.evidence }

  /// Determines the recovered log.
  ///
  /// - Parameters:
  ///   - diagnosis: The diagnosis of a directory that contains a log.
  ///   - snapshot: The position of the newest valid snapshot, or zero if there is none.
  ///   - boundary: The boundary of that snapshot.
  ///   - directory: The data directory.
  ///   - fallbackVote: If set, a lost or outdated hard state is not an error, and this value
  ///     replaces a lost one. A member must not start from the result.
  /// - Throws: `LogError` if the hard state is lost or out of date, or if a file is
  ///   inaccessible, has an unsupported format or belongs to another cluster.
  package init(
    _ diagnosis: Diagnosis, snapshot: LogPosition, boundary: LogPosition,
    in directory: any StorageDirectory,
    fallbackVote: VoteFile? = nil
  ) throws(LogError) {
    let evidence = diagnosis.evidence
    let fatal = diagnosis.findings.filter {
      if fallbackVote != nil, $0.verdict == .inputOutput, case .votes = $0.evidence { return false }
      return $0.preventsMemberOpen
    }
    guard fatal.isEmpty else { throw LogError(blockedBy: fatal, path: evidence.path) }
    try evidence.requireWritable()
    guard let vote = evidence.vote ?? fallbackVote else {
      throw LogError(voteLostIn: diagnosis)
    }
    self.diagnosis = diagnosis
    self.vote = vote
    state =
      evidence.manifest?.state ?? ManifestState(group: vote.group, incarnation: vote.incarnation)
    lastEditNumber = max(evidence.manifest?.lastEditNumber ?? 0, evidence.highestReferencedEdit)
    let start = LogPosition(term: state.previousTerm, index: state.previousIndex)
    let isCovered = start.index < snapshot.index || start == snapshot
    self.boundary = isCovered && start.index > boundary.index ? start : boundary
    do throws(StorageError) {
      try recover(snapshot, directory)
      if fallbackVote != nil { try skipGaps(before: snapshot, directory) }
    } catch {
      throw LogError(error)
    }
    // A loss record has a higher term if a peer reported that the hard state was rolled back.
    let knownTerm = max(terms.lastTerm, snapshot.term, vote.lossRecord?.term ?? 0, recordedTerm)
    isVoteLost = evidence.vote == nil || knownTerm > vote.state.term
    guard !isVoteLost || fallbackVote != nil else {
      throw LogError(
        voteLostIn: diagnosis,
        because:
          "the vote files have term \(vote.state.term), but the node had reached term \(knownTerm)")
    }
  }

  /// The highest term in the manifest and the watermark, which outlast the entries that they describe.
  private var recordedTerm: Term {
    let listed = evidence.manifest?.state.segments.map { $0.end?.term ?? $0.previousTerm } ?? []
    let watermark = evidence.watermark.record.flatMap {
      $0.incarnation == vote.incarnation ? $0.last.term : nil
    }
    return max(listed.max() ?? 0, watermark ?? 0)
  }

  /// Continues without a loss record for an ambiguous tail, as a standalone log does. This is safe
  /// only for a sole voter, whose log no other node can correct.
  package mutating func acceptAmbiguousTail() {
    if isLossAmbiguous { loss = nil }
  }

  /// Determines which entries of one of the `sources` have been replaced. Returns `nil` if `terms`
  /// already shows that, which it may not after a loss: it can then be an earlier state of the log.
  package func survivingBatches(
    ifOutdated source: SegmentRecord, in directory: any StorageDirectory
  ) throws(StorageError) -> SurvivingBatches? {
    guard loss != nil, isRebuilt || source.uid == sources.last?.uid else { return nil }
    return try SurvivingLog(diagnosis, in: directory).batches(of: source.fileName)
  }

  private mutating func recover(_ snapshot: LogPosition, _ directory: any StorageDirectory)
    throws(StorageError)
  {
    guard let active = evidence.segments.last, diagnosis.isManifestCurrent else {
      recordLoss(upperBound: nil)
      state.boots = [Boot(afterLosing: state.boots, vote: vote)]
      return try rebuild(from: boundary, directory)
    }
    try recoverActiveSegment(active, directory)
    let stored = Self.terms(of: sources)
    let start = LogPosition(term: state.previousTerm, index: state.previousIndex)
    isSnapshotMissing = snapshot.index < start.index
    guard !isSnapshotMissing, stored.contains(start),
      snapshot.index > start.index || snapshot == start
    else {
      recordLoss(upperBound: max(stored.last, start))
      return try rebuild(from: boundary, directory)
    }
    terms = stored
    terms.compact(through: start.index)
    prepareDamagedSegments()
  }

  private mutating func recordLoss(upperBound: LogPosition?) {
    // A node persists a term before it stores entries of that term, so no lost entry is newer.
    loss = LossRecord(term: vote.state.term, upperBound: upperBound).merged(with: loss)
    isLossAmbiguous = false
  }

  private static func terms(of segments: [SegmentRecord]) -> TermTable {
    var terms = TermTable(
      firstIndex: segments[0].firstIndex, previousTerm: segments[0].previousTerm)
    for end in segments.compactMap(\.end) {
      terms.append(TermRuns(end.termRuns), through: end.index)
    }
    return terms
  }

  // MARK: With a manifest

  /// Sets `sources`, and ends the active segment if it has damage that a crash cannot explain.
  private mutating func recoverActiveSegment(
    _ active: SegmentEvidence, _ directory: any StorageDirectory
  ) throws(StorageError) {
    let (record, last) = (active.record, state.segments.count - 1)
    let header = record.header(group: state.group)
    sources = state.segments
    guard let scan = active.scan else {
      recordLoss(upperBound: nil)
      sources[last].end = SegmentEnd(after: header)
      state.segments.removeLast()
      return
    }
    sources[last].end = scan.end(at: scan.end.ordinal)
    let damage = diagnosis.findings.filter {
      $0.file == record.fileName && $0.verdict.severity >= .corrupt
    }
    guard !damage.isEmpty else {
      // A crash cannot erase the header. The fault that erased it may also have erased frames that
      // the watermark does not cover yet.
      if active.isHeaderErased, scan.end.ordinal == 0, !state.isClosed {
        recordLoss(upperBound: nil)
        isLossAmbiguous = true
      }
      return
    }
    let found = try reconstruct(record, directory)
    if found.end.ordinal < found.durableOrdinal
      || damage.contains(where: { $0.offset ?? 0 >= found.end.offset })
    {
      let hasFullSize = active.fileBytes == record.capacity
      let isBounded = evidence.watermark.record != nil && hasFullSize
      recordLoss(upperBound: isBounded ? found.upperBound.map { max($0, found.terms.last) } : nil)
      isLossAmbiguous = hasFullSize && damage.allSatisfy { $0.verdict == .ambiguousTail }
      discardedTail = (record.fileName, found.end.offset)
    } else if scan.fileBytes < record.capacity, !state.isClosed {
      // The file ends inside a frame whose entries are known. Later frames have left no trace.
      recordLoss(upperBound: nil)
    }
    // Normal tail recovery handles a segment whose durable frames are intact.
    guard damage.contains(where: \.verdict.preventsOpen) else { return }
    sources[last].end = found.end
    endLastSegment(record, found)
  }

  /// Ends the last segment after its durable frames. The others may exist only in the page cache, so
  /// recovery copies their batches.
  private mutating func endLastSegment(_ record: SegmentRecord, _ found: SegmentReconstruction) {
    state.segments[state.segments.count - 1] = record.abandoned(at: found.durableEnd)
    copy = TailCopy(source: record, batches: found.unsyncedBatches)
  }

  private func reconstruct(_ record: SegmentRecord, _ directory: any StorageDirectory)
    throws(StorageError) -> SegmentReconstruction
  {
    try SegmentReconstruction(
      directory.open(record.fileName, .read), header: record.header(group: state.group),
      durableThrough: record.durableThrough, watermark: evidence.watermark.record,
      termMax: vote.state.term)
  }

  /// Removes the damaged segments that the log does not need, and marks the other unsealed ones as
  /// abandoned. The scrubber can then rebuild them without waiting for a seal that cannot be
  /// written.
  private mutating func prepareDamagedSegments() {
    let damaged = Set(
      diagnosis.findings.filter { $0.verdict.preventsOpen || $0.failure != nil }.map(\.file))
    guard !damaged.isEmpty else { return }
    state.segments = state.segments.filter(state.needs).map { record in
      guard let end = record.end, record.seal == nil, damaged.contains(record.fileName) else {
        return record
      }
      return record.abandoned(at: end)
    }
  }

  // MARK: Without a manifest

  /// Restarts a rebuilt log after each gap in the retained entries, until it contains `snapshot`.
  /// This gives up retained entries to save later ones, so only quorum recovery may do it.
  private mutating func skipGaps(before snapshot: LogPosition, _ directory: any StorageDirectory)
    throws(StorageError)
  {
    let headers =
      evidence.segments.map { $0.record.header(group: state.group) }
      + evidence.unlistedFiles.compactMap(\.scan?.header)
    let starts = headers.map { LogPosition(term: $0.previousTerm, index: $0.previousIndex) }
    while isRebuilt, !terms.contains(snapshot) {
      let later = starts.filter { $0.index > terms.lastIndex && $0.index < snapshot.index }
      try rebuild(from: later.min() ?? snapshot, directory)
    }
  }

  /// Builds a log from the segment files that continue `start` without a gap.
  ///
  /// A segment is added only if the log contains the index and term that precede it. The result may
  /// be an earlier state of the log, which the loss record makes safe.
  private mutating func rebuild(from start: LogPosition, _ directory: any StorageDirectory)
    throws(StorageError)
  {
    var candidates = evidence.segments.filter { $0.fileBytes != nil && $0.header != .otherSegment }
      .map(\.record)
    for file in evidence.unlistedFiles where file.content != .redundantCopy {
      guard let header = file.scan?.header, header.group == state.group,
        let name = SegmentName(file.file.name), name.firstIndex == header.firstIndex
      else { continue }
      candidates.append(
        SegmentRecord(header: header, localSequence: name.sequence, capacity: file.file.size))
    }
    (sources, copy, isRebuilt) = ([], nil, true)
    terms = TermTable(firstIndex: start.index + 1, previousTerm: start.term)
    var last: (SegmentRecord, SegmentReconstruction)?
    for record in candidates.sorted(by: {
      ($0.firstIndex, $0.sequence) < ($1.firstIndex, $1.sequence)
    }) {
      let join = max(record.previousIndex, start.index)
      guard let term = terms.term(at: join) else { break }
      let found = try reconstruct(record, directory)
      if record.origin == nil { lastEditNumber = max(lastEditNumber, found.manifestEdit) }
      guard found.terms.term(at: join) == term, found.terms.last > terms.last else { continue }
      sources.removeAll { $0.firstIndex > join || join == start.index }
      if let previous = sources.popLast(), let end = previous.end {
        sources.append(
          previous.abandoned(at: end.clamped(before: join + 1, previousTerm: previous.previousTerm))
        )
      }
      sources.append(record.abandoned(at: found.end))
      terms.truncate(after: join)
      terms.append(TermRuns(found.terms.runs), through: found.terms.lastIndex)
      last = (record, found)
    }
    state.segments = sources
    if let (record, found) = last { endLastSegment(record, found) }
    (state.firstIndex, state.previousTerm) = (terms.firstIndex, terms.previousTerm)
  }
}

extension SegmentRecord {
  /// Returns the record for this segment if it ends at `end` and will never be sealed.
  fileprivate func abandoned(at end: SegmentEnd) -> SegmentRecord {
    var record = self
    (record.end, record.seal, record.hasDiscardedTail) = (end, nil, true)
    record.durableThrough = end.ordinal
    record.capacity = max(capacity, end.offset)
    return record
  }
}

extension Boot {
  /// Creates a boot that replaces a lost or outdated boot history.
  ///
  /// Peers remember the last boot counter and reject a lower one. The vote generation increases
  /// with every boot, so a counter derived from it exceeds all earlier counters.
  fileprivate init(afterLosing history: [Boot], vote: VoteFile) {
    let derived = 1 << 41 + min(vote.generation, 1 << 40) << 8
    self.init(counter: max(derived, history.last?.counter ?? 0), random: 0)
  }
}

extension Finding {
  /// Whether a cluster member refuses to open because of this finding.
  ///
  /// Unreadable sectors count as damage that peers can repair. A file that cannot be opened at all
  /// points to a configuration error, such as wrong permissions.
  package var preventsMemberOpen: Bool {
    guard verdict == .inputOutput else { return verdict.severity == .refused }
    if case .votes = evidence { return true }
    return failure?.affectsEntireFile == true
  }
}
