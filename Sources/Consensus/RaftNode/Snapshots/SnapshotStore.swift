import LogFormat
import LogIO
import LogRecovery
import LogStorage
import Raft

/// Tracks the published snapshots of a node, and the local snapshot that is being taken.
///
/// A snapshot is published once it has been verified and durably renamed to its final name.
///
/// Invariants:
/// - A snapshot is removed only after a newer one has been durably published.
/// - The second newest snapshot is kept as a fallback while the log contains all entries after it,
///   unless that snapshot is known to be corrupt.
struct SnapshotStore {
  /// The newest published snapshot.
  private(set) var newest: SnapshotInfo?
  /// The other published snapshots, with their sizes.
  private var older: [SnapshotName: Int]
  /// The snapshots that followers are receiving, which are not removed.
  var held: [SnapshotName] = []
  /// The UID of a snapshot that failed a scrub while it was the newest. When it is replaced, it is
  /// quarantined or deleted instead of becoming the fallback.
  private var corrupt: UID?
  /// Whether this store has quarantined a corrupt snapshot. Further corrupt snapshots are deleted
  /// instead, so that a failing disk does not fill up.
  private var hasQuarantined = false
  /// Whether the disk has room for a quarantined snapshot.
  var allowsQuarantine = true
  /// The local snapshot that is being taken. It is set when the state is captured, and cleared when
  /// the snapshot has been published or discarded.
  private var inProgress: SnapshotInfo?

  init(newest: SnapshotInfo?, older: [SnapshotName: Int]) {
    self.newest = newest
    self.older = older
  }

  /// The size of the published snapshots other than the newest.
  var olderBytes: Int { older.values.reduce(0, +) }

  // MARK: Taking a snapshot

  /// Whether a local snapshot is in progress. The next one has to wait for it.
  var isTaking: Bool { if case .some = inProgress { true } else { false } }

  /// Records that the captured state is being written.
  mutating func begin(_ info: SnapshotInfo) {
    precondition(inProgress == nil, "a snapshot is already in progress")
    inProgress = info
  }

  /// Queues the verification of the local snapshot, whose file has been written and synced.
  func stage(_ uid: UID, bytes: Int, on lane: inout SnapshotLane) {
    guard var info = inProgress, info.uid == uid else {
      preconditionFailure("the written snapshot is not in progress")
    }
    info.bytes = bytes
    // Queue an empty job. It completes after the jobs ahead of it, and its completion starts the
    // verification.
    let staged = StagedSnapshot(info: info, origin: .local, file: SnapshotWriter.temporaryFileName)
    lane.append([], for: .stageSnapshot(staged))
  }

  /// Abandons the local snapshot. Its file is removed ahead of all other queued jobs, because the
  /// log may need the space.
  func discard(_ uid: UID, on lane: inout SnapshotLane) {
    precondition(inProgress?.uid == uid, "the failed snapshot is not in progress")
    lane.prepend([.remove(SnapshotWriter.temporaryFileName)], for: .discardLocalSnapshot)
  }

  /// Ends the abandoned snapshot, so that the next local snapshot can start. If the temporary file
  /// could not be removed, the next snapshot overwrites it.
  mutating func didDiscard() { inProgress = nil }

  // MARK: Published snapshots

  /// Records a snapshot that has been durably renamed to its final name. It becomes `newest` unless
  /// a more recent snapshot has already been published.
  mutating func didPublish(_ staged: StagedSnapshot, on lane: inout SnapshotLane) {
    if let newest, newest.name > staged.info.name {
      older[staged.info.name] = staged.info.bytes
    } else {
      var info = staged.info
      info.boundary = staged.storedBoundary ?? info.boundary
      replaceNewest(by: info, on: &lane)
    }
    if staged.origin == .local { inProgress = nil }
  }

  private mutating func replaceNewest(by info: SnapshotInfo, on lane: inout SnapshotLane) {
    if let newest, newest.name != info.name {
      if newest.uid == corrupt {
        quarantine(newest.name, suffix: "\(newest.uid)", on: &lane)
      } else {
        older[newest.name] = newest.bytes
      }
    }
    newest = info
  }

  /// Records that a snapshot failed a scrub.
  ///
  /// The newest snapshot is kept until it is replaced. If a newer snapshot was published during the
  /// scrub, the corrupt one is quarantined or deleted now.
  mutating func markCorrupt(_ info: SnapshotInfo, on lane: inout SnapshotLane) {
    if newest?.uid == info.uid {
      corrupt = info.uid
    } else if newest?.name != info.name, older.removeValue(forKey: info.name) != nil {
      quarantine(info.name, suffix: "\(info.uid)", on: &lane)
    }
  }

  /// Stops using a fallback snapshot that failed a scrub, and quarantines or deletes its file.
  mutating func discardFallback(
    _ name: SnapshotName, isMissing: Bool, boot: Boot, on lane: inout SnapshotLane
  ) {
    older[name] = nil
    if !isMissing { quarantine(name, suffix: "boot-\(boot.counter)", on: &lane) }
  }

  private mutating func quarantine(
    _ snapshot: SnapshotName, suffix: String, on lane: inout SnapshotLane
  ) {
    let (name, quarantine) = (snapshot.description, DirectoryEvidence.FileNames.quarantine)
    guard !hasQuarantined, allowsQuarantine else { return lane.remove(name) }
    hasQuarantined = true
    lane.append(
      [
        .makeDirectory(quarantine), .rename(name, to: "\(quarantine)/\(name).\(suffix)"),
        .syncDirectory(quarantine), .syncDirectory(nil),
      ], for: .cleanup)
  }

  /// Returns the snapshot to use if `newest` becomes corrupt: the most recent of the older
  /// snapshots, provided that there is no gap between its last index and `logStart`.
  func fallback(logStart: LogIndex) -> SnapshotName? {
    older.keys.filter { $0 != newest?.name && $0.index + 1 >= logStart }.max()
  }

  /// Removes all snapshots except the newest one, the fallback and those that are held.
  mutating func removeObsolete(logStart: LogIndex, on lane: inout SnapshotLane) {
    let fallback = fallback(logStart: logStart)
    let others = older.filter { $0.key != newest?.name }
    older = others.filter { $0.key == fallback || held.contains($0.key) }
    let names = others.keys.filter { older[$0] == nil }.sorted()
    guard !names.isEmpty else { return }
    lane.append(names.map { .remove($0.description) }, for: .cleanup)
  }
}
