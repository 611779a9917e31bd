import LogFormat
import LogIO
import LogRecovery
import LogStorage

/// The committed contents of a data directory that may be in use.
struct BackupSource {
  let view: LogView
  let isCluster: Bool
  /// The newest valid snapshot. The file stays readable if the writer deletes it.
  let snapshot: SnapshotContent?
  /// The entry after which a restored log starts.
  let boundary: LogPosition
  /// The last entry that is known to be committed or, in a standalone log, durable.
  let lastIndex: LogIndex
  /// The space per entry in the segment files, for estimating progress.
  let averageEntryBytes: Double

  var group: UID { view.state.group }

  init(_ directory: any StorageDirectory) throws {
    let scan = try StableScan(directory, pause: { BlockingThread.sleep(for: .milliseconds(20)) })
    let evidence = scan.diagnosis.evidence
    guard !scan.diagnosis.isUninitialized else {
      throw LogError(.noLog, "\(directory.path) contains no log")
    }
    let blocking = scan.findings.filter(\.verdict.preventsOpen)
    guard blocking.isEmpty else { throw LogError(blockedBy: blocking, path: directory.path) }
    if let doubt = try scan.doubts().first {
      throw LogError(.corrupt, "\(directory.path): \(doubt); run `walinspect explain`")
    }
    guard let view = LogView(scan) else {
      throw LogError(
        .corrupt, "\(directory.path) has no readable manifest; run `walinspect verify`")
    }
    self.view = view
    isCluster = evidence.isClusterMember
    let selector = try SnapshotSelector<SnapshotContent>(group: view.state.group, in: directory) {
      $0
    }
    snapshot = selector.newest
    try snapshot?.header.requireSameEntries(
      as: view.epochs ?? EpochHistory(), from: view.firstIndex, through: view.lastIndex,
      in: directory)
    let start = LogPosition(term: view.state.previousTerm, index: view.state.previousIndex)
    let base = snapshot?.header.position ?? LogPosition()
    let usesSnapshots =
      isCluster || view.state.hasSavedSnapshot || snapshot != nil || !selector.corrupt.isEmpty
    guard base.index >= start.index || !usesSnapshots else {
      throw LogError(
        .corrupt,
        "\(directory.path): no valid snapshot covers the entries before \(view.firstIndex); run "
          + "`walinspect verify`", findings: selector.findings)
    }
    let bytes = evidence.segments.reduce(0) { $0 + ($1.fileBytes ?? 0) }
    averageEntryBytes = Double(bytes) / Double(view.lastIndex - start.index + 1)

    guard isCluster else {
      // The scan may have seen entries that the writer has not synced yet.
      if scan.isLive, let active = view.state.active {
        try directory.open(active.fileName, .read).sync()
      }
      boundary = base.index > view.lastIndex ? base : start
      lastIndex = max(view.lastIndex, base.index)
      return
    }
    let hint = evidence.watermark.record?.commit ?? LogPosition()
    let commit = hint.index > base.index ? hint : base
    // If the log has the committed entry, all earlier entries are committed too (Log Matching).
    var isInLog = commit == start
    if commit.index > start.index {
      try view.replay(from: commit.index, to: commit.index) { entries in
        isInLog = entries.first?.term == commit.term
        return false
      }
    }
    guard isInLog else {
      throw LogError(
        .outOfRange,
        "\(directory.path) does not have the committed entry \(commit.index) yet; wait until the "
          + "node has caught up, or back up another member")
    }
    let retainedAfter = snapshot?.header.boundary ?? start
    boundary = retainedAfter.index > start.index ? retainedAfter : start
    lastIndex = commit.index
  }

  /// Returns whether `object` is a copy of the snapshot or, without one, marks the start of the log.
  func isBase(_ object: ArchiveObject) -> Bool {
    guard let snapshot else { return object.kind == .start && object.last == boundary }
    // Replicas write different files for the same state.
    return object.kind == .snapshot && object.last == snapshot.header.position
      && (object.checksum == snapshot.footer.digest ? object.size == snapshot.fileBytes : isCluster)
  }
}
