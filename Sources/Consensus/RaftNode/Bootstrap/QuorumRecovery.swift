import LogBuffers
package import LogFormat
package import LogIO
package import LogRecovery
package import LogStorage
package import Raft

/// Creates a single-node cluster from one surviving member after a permanent loss of quorum.
///
/// Invariants:
/// - The survivor's directory is never modified.
/// - The new cluster has a new group ID, so returning members of the old cluster cannot take part.
/// - The entries that follow the survivor's snapshot are copied to the new cluster, including any
///   uncommitted entries. Without a quorum, there is no way to determine which were committed.
/// - `loss` covers every entry that the survivor stored or may have stored after `last`.
/// - `staleEntries` covers every copied entry that the survivor may have replaced.
/// - The entries that the snapshot retains are copied too, except for `retainedLoss`.
package struct QuorumRecovery: Sendable {
  /// The state in which the survivor would start.
  package let survivor: NodeRecovery
  /// The position of the last entry to copy, which precedes the first unreadable or replaced one.
  package private(set) var last = LogPosition()
  /// The entry after which the new log starts. The entries from there to the snapshot are readable.
  package private(set) var boundary = LogPosition()
  /// The name of the new cluster. It is the old name, unless both vote files are lost.
  package var clusterName: ClusterName?
  private let directory: any StorageDirectory

  /// The group ID of the old cluster.
  package var group: UID { survivor.log.vote.group }
  /// The identity of the survivor's data directory, or zero if no file records it.
  package var incarnation: UID { survivor.log.vote.incarnation }
  /// The latest readable configuration, which is empty if there is none.
  package var members: Configuration { survivor.configuration }
  /// Whether a peer has reported the survivor's removal, which its own log need not contain.
  package var isRemoved: Bool {
    survivor.log.diagnosis.evidence.watermark.record?.isRemoved == true
  }
  /// The position of the newest valid snapshot, or zero if there is no snapshot.
  package var snapshot: LogPosition { survivor.snapshot?.info.position ?? LogPosition() }

  /// The entries after `last` that are missing or are part of a corrupt batch.
  package var unreadable: [Loss] {
    survivor.unreadable.subtracting(RangeSet(0..<last.index + 1)).ranges.map {
      Loss(ClosedRange($0))
    }
  }

  /// The reason that the survivor may have acknowledged entries beyond the end of its log, if any.
  package var openEndedLossReason: String? {
    let log = survivor.log
    if log.vote.lossRecord != nil { return "the node has a loss record" }
    if log.loss != nil || log.isLossAmbiguous { return "damage hides the end of the log" }
    if log.isVoteLost { return "the vote files, which record losses, are lost or stale" }
    let isSuperseded = survivor.snapshots.corrupt.contains {
      !log.terms.contains(LogPosition(term: $0.name.term, index: $0.name.index))
    }
    if isSuperseded { return "a corrupt snapshot is newer than the log" }
    return log.diagnosis.doubtAboutMetadata?.reason
  }

  /// The survivor's own entries that the new cluster will or may lack. The operator must accept
  /// this loss before the caller creates the cluster.
  package var loss: Loss? {
    if openEndedLossReason != nil { return Loss(first: last.index + 1) }
    let terms = survivor.log.terms
    guard terms.contains(snapshot), last.index < terms.lastIndex else { return nil }
    return Loss(first: last.index + 1, last: terms.lastIndex)
  }

  /// The retained entries that the new cluster will lack. A log has no gaps, so these are all
  /// entries through the last unreadable one. The operator must accept this loss as well.
  package var retainedLoss: Loss? {
    // A node that compacts corrupt entries can pass the boundary of its own snapshot.
    let first = (survivor.snapshot?.info.boundary.index ?? 0) + 1
    return first <= boundary.index ? Loss(first...boundary.index) : nil
  }

  /// Returns the entries to copy that are in doubt and not known to be committed, and the doubts.
  /// The operator must agree to keep these entries, because the new cluster commits them.
  package func staleEntries() throws(StorageError) -> (entries: [Loss], doubts: [Doubt]) {
    let first = committedIndex + 1
    guard first <= last.index else { return ([], []) }
    var doubts = try survivor.log.diagnosis.doubts(in: directory, about: first...last.index)
    // The writes that the node has lost may have replaced any entry that was not committed.
    if let reason = openEndedLossReason { doubts = [Doubt(Loss(first: first), because: reason)] }
    return (doubts.entries(from: first, through: last.index), doubts)
  }

  /// The index through which the survivor's entries are known to be committed.
  ///
  /// The recovered log is a prefix of some leader's log. If it has an entry of the commit hint's term
  /// at or before the hint, it therefore equals the committed log up to there (Log Matching).
  private var committedIndex: LogIndex {
    let hint = survivor.log.diagnosis.evidence.watermark.record?.commit ?? LogPosition()
    let index = min(hint.index, survivor.log.terms.lastIndex)
    return max(snapshot.index, survivor.log.terms.term(at: index) == hint.term ? index : 0)
  }

  /// The highest term known to the survivor.
  private var term: Term {
    max(survivor.log.vote.state.term, survivor.log.terms.lastTerm, last.term)
  }

  /// Reads the directory of a stopped member.
  ///
  /// - Throws: `LogError` with the code `foreign` if the directory does not belong to a cluster
  ///   member, `noLog` if that never received data, or `corrupt` if its state cannot be
  ///   reconstructed.
  package init(from directory: any StorageDirectory) throws(LogError) {
    self.directory = directory
    do {
      let evidence = try DirectoryEvidence.collect(directory)
      let diagnosis = Diagnosis(evidence)
      let unsupported = diagnosis.findings.filter { $0.verdict == .unsupported }
      guard unsupported.isEmpty else {
        throw LogError(blockedBy: unsupported, path: directory.path)
      }
      guard evidence.isClusterMember || evidence.watermark.record?.memberCount ?? 0 > 0 else {
        throw LogError(.foreign, "\(directory.path) does not contain the log of a cluster member")
      }
      survivor = try NodeRecovery(
        diagnosis, in: directory, fallbackVote: Self.fallbackVote(evidence))
      clusterName = evidence.newestVote?.clusterName
      try requireSnapshot()
      if survivor.isEmpty, loss == nil {
        throw LogError(.noLog, "the node in \(directory.path) has no data yet")
      }
      boundary = try findBoundary()
      last = try replay(from: boundary.index + 1) { _, _ in } ?? boundary
    } catch {
      throw LogError(wrapping: error)
    }
  }

  /// Returns a replacement for lost vote files, with the identity that the other files record. The
  /// vote itself does not matter, because the new cluster has a new group ID.
  private static func fallbackVote(_ evidence: DirectoryEvidence) throws(LogError) -> VoteFile {
    let state = evidence.manifest?.state
    let header = evidence.unlistedFiles.compactMap(\.scan?.header).first
    guard let group = state?.group ?? evidence.vote?.group ?? header?.group else {
      throw LogError(
        .corrupt,
        "\(evidence.path) has no usable manifest, vote file or segment; recover from another member"
      )
    }
    return VoteFile(
      generation: 0, state: HardState(), incarnation: state?.incarnation ?? UID(high: 0, low: 0),
      group: group)
  }

  /// Throws if no valid snapshot reaches the start of the log.
  private func requireSnapshot() throws(LogError) {
    let (log, evidence) = (survivor.log, survivor.log.diagnosis.evidence)
    var start = evidence.manifest?.state.firstIndex ?? 1
    if log.sources.isEmpty {
      // The manifest may be lost or stale, but the file names also show where the log starts.
      start = max(start, evidence.files.compactMap { SegmentName($0.name)?.firstIndex }.min() ?? 1)
    }
    guard start > log.terms.lastIndex + 1 else { return }
    throw LogError(
      .corrupt,
      "\(directory.path): the log starts at index \(start), and no valid snapshot covers the earlier "
        + "entries; recover from another member, or run `walinspect salvage` to extract the "
        + "remaining entries", findings: survivor.findings)
  }

  /// Returns the last retained entry that is unreadable, or else the survivor's boundary.
  private func findBoundary() throws -> LogPosition {
    let log = survivor.log
    guard log.terms.contains(snapshot), log.boundary.index < snapshot.index else { return snapshot }
    var missing = RangeSet(log.boundary.index + 1..<snapshot.index + 1)
    for segment in log.sources where segment.firstIndex <= snapshot.index {
      guard let end = segment.end, end.index > log.boundary.index,
        var frames = try frames(of: segment)
      else { continue }
      while let item = try frames.next() {
        guard let batch = item.batch,
          let stored = log.terms.entries(
            of: batch, from: max(batch.header.firstIndex, segment.firstIndex, log.terms.firstIndex),
            through: end.index)
        else { continue }
        for entry in batch.intactEntries(in: stored.indices) {
          missing.remove(contentsOf: entry.index..<entry.index + 1)
        }
      }
    }
    guard let index = missing.ranges.last?.last else { return log.boundary }
    return log.terms.term(at: index).map { LogPosition(term: $0, index: index) } ?? snapshot
  }

  /// Opens a segment, or returns `nil` if its file is missing.
  private func frames(of segment: SegmentRecord) throws -> SurvivingFrames? {
    guard let end = segment.end,
      survivor.log.diagnosis.evidence.files.contains(where: { $0.name == segment.fileName })
    else { return nil }
    return try SurvivingFrames(
      directory.open(segment.fileName, .read), header: segment.header(group: group),
      limit: end.offset)
  }

  /// Passes the entries that the new cluster would have in `range` to `body`, in batches.
  package func read(_ range: ClosedRange<LogIndex>, into body: ([Entry]) throws -> Void) throws {
    _ = try replay(
      from: max(range.lowerBound, boundary.index + 1), through: min(range.upperBound, last.index)
    ) { entries, _ in try body(entries) }
  }

  /// Passes the entries from `first` through `limit` to `body`, in batches, and stops at the first
  /// one that is unreadable or has been replaced.
  ///
  /// - Returns: The position of the last entry passed, or `nil` if there is none.
  private func replay(
    from first: LogIndex, through limit: LogIndex = .max,
    _ body: ([Entry], _ storedBytes: Int) throws -> Void
  ) throws -> LogPosition? {
    let log = survivor.log
    guard log.terms.contains(snapshot) else { return nil }
    var last: LogPosition?
    var next: LogIndex { last.map { $0.index + 1 } ?? first }
    for segment in log.sources where next <= limit {
      guard let end = segment.end, end.index >= next else { continue }
      guard segment.firstIndex <= next, var frames = try frames(of: segment) else { break }
      let batches = try log.survivingBatches(ifOutdated: segment, in: directory)
      while next <= limit, let item = try frames.next() {
        // The entries in the snapshot are committed, so nothing has replaced them.
        let current = max(batches?.lastIndex(inFrame: item.frame.ordinal) ?? .max, snapshot.index)
        guard let batch = item.batch,
          let stored = log.terms.entries(
            of: batch, from: next, through: min(end.index, current, limit))
        else { continue }
        // Check every term, so that the result does not depend on where the range ends.
        let entries = zip(stored.indices, batch.intactEntries(in: stored.indices))
          .prefix { $0 == $1.index && log.terms.term(at: $0) == $1.term }.map(\.1)
        guard let entry = entries.last else { continue }
        try body(entries, batch.header.bodyBytes)
        last = LogPosition(term: entry.term, index: entry.index)
      }
    }
    return last
  }

  // MARK: Creating the new cluster

  /// Copies the survivor's log and snapshot into the data directory of a new single-node cluster.
  ///
  /// Nothing may open `target` unless this method succeeds. `StagedDirectory` ensures that.
  ///
  /// - Parameters:
  ///   - id: The node ID of the only member.
  ///   - address: The address at which future peers can reach that member.
  ///   - target: An empty directory.
  ///   - options: The options for the new log.
  ///   - seed: The random seed for UIDs.
  ///   - reporter: Receives the recovery findings and tolerated I/O errors.
  ///   - progress: Called with the last copied index after each batch.
  /// - Returns: The group ID of the new cluster.
  package func createCluster(
    _ id: NodeID, at address: String, in target: any StorageDirectory, options: NodeOptions,
    seed: UInt64, reporter: StorageReporter, progress: (LogIndex) -> Void = { _ in }
  ) throws(LogError) -> UID {
    var log = try NewLog(
      in: target, after: boundary, time: survivor.snapshot?.info.time, term: term,
      recovering: (group, last.index),
      as: (id, address, clusterName),
      options: options.engine, seed: seed, reporter: reporter)
    defer { log.reportWarnings(to: reporter) }
    do {
      let copied =
        try replay(from: boundary.index + 1) { entries, storedBytes in
          try log.append(entries, storedBytes: storedBytes)
          progress(entries[entries.count - 1].index)
        } ?? boundary
      guard copied == last, copied.index >= snapshot.index else {
        throw LogError(
          .corrupt,
          "\(directory.path) was readable through index \(last.index), but the copy ended at index "
            + "\(copied.index); check the device")
      }
      try log.close()
      if let source = survivor.snapshot {
        var state = source.stateReader
        try log.copySnapshot(source.content.header) {
          try state.next()
        }
      }
      try log.requireSpace(snapshotBytes: survivor.snapshot?.info.bytes ?? 0)
      return log.group
    } catch {
      throw LogError(wrapping: error)
    }
  }
}
