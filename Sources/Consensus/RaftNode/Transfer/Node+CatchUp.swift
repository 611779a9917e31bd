import LogFormat
import LogStorage
import Raft

/// The entries that a leader keeps for followers that are catching up after a file transfer.
///
/// Without them, a transfer that takes longer than the interval between snapshots would be followed
/// by another one, forever. `SnapshotStore.held` keeps the files themselves.
///
/// Invariant: nothing is held for a stalled follower, or in space that the leader's writes need.
struct CatchUpHold {
  /// The log keeps the entries after this index.
  fileprivate(set) var index = LogIndex.max
  /// Whether any follower is catching up.
  fileprivate(set) var isActive = false
  /// The index through which the log would be compacted without the hold.
  var compactionTarget: LogIndex = 0
  /// A snapshot whose transfers are waiting for the next snapshot.
  fileprivate var staleSnapshot: UID?
  /// The snapshot that replaced a stale one. Its transfers never wait.
  fileprivate var freshSnapshot: UID?

  var needsFreshSnapshot: Bool { staleSnapshot != nil }

  /// The log that may be held even if the snapshot and `SnapshotPolicy.bytesKept` are small.
  fileprivate static let bytesMin = 256 << 20
}

extension Node {
  /// Determines the snapshots and entries that followers still need and that fit.
  mutating func updateHold() {
    let needs = core.catchUpNeeds(at: now)
    guard hold.isActive || !needs.isEmpty, let newest = snapshots.newest else {
      (hold.isActive, hold.staleSnapshot) = (false, nil)
      return
    }
    (hold.index, hold.isActive) = (.max, !needs.isEmpty)
    var (files, fileBytes) = ([SnapshotName](), 0)
    for info in needs.compactMap(\.snapshot) where !files.contains(info.name) {
      let bytes = fileBytes + (info.uid == newest.uid ? 0 : info.bytes)
      guard hasSpaceToKeep(entriesAfter: newest.boundary.index, snapshotBytes: bytes) else {
        continue
      }
      files.append(info.name)
      fileBytes = bytes
    }
    // A follower that lags by much more than a snapshot is better served by a new snapshot.
    let bytesMax =
      max(CatchUpHold.bytesMin, schedule.policy.bytesKept, 2 * newest.bytes)
    let liveBytes = engine.bytes(after: newest.boundary.index)
    for need in needs where need.index + 1 >= core.terms.firstIndex {
      guard engine.bytes(after: need.index) - liveBytes <= bytesMax,
        hasSpaceToKeep(entriesAfter: need.index, snapshotBytes: fileBytes)
      else { continue }
      hold.index = min(hold.index, need.index)
    }
    if files != snapshots.held {
      snapshots.held = files
      snapshots.removeObsolete(logStart: core.terms.firstIndex, on: &snapshotLane)
    }
    if needs.isEmpty { hold.staleSnapshot = nil }
  }

  /// Returns whether to drop a chunk because its transfer should wait for a new snapshot.
  ///
  /// The entries since a large snapshot take a part of the quota that the entries written during
  /// the transfer are likely to need. The wait counts as a stall, which limits it.
  mutating func postponesTransfer(of chunk: FileChunk) -> Bool {
    let uid = chunk.file.uid
    guard hold.staleSnapshot == nil else { return hold.staleSnapshot == uid }
    guard chunk.offset == 0, let quota = engine.options.bytesMax, uid == snapshots.newest?.uid,
      uid != hold.freshSnapshot, chunk.file.bytes > quota / 4, snapshotGrowthBytes > quota / 32,
      core.catchUpNeeds(at: now).filter({ $0.snapshot?.uid == uid }).map(\.received).max() == 0
    else { return false }
    hold.staleSnapshot = uid
    space.bytesUntilCheck = 0
    return true
  }

  /// Restarts the postponed transfers with the snapshot that has just been published.
  mutating func resumeTransfers(with info: SnapshotInfo) {
    guard let stale = hold.staleSnapshot.take() else { return }
    hold.freshSnapshot = info.uid
    step(.fileUnavailable(stale))
  }

  /// Compacts the entries that are no longer held. If the disk is nearly full, this includes the
  /// entries that the snapshot policy would keep.
  mutating func compactAsFarAsAllowed() {
    guard let boundary = snapshots.newest?.boundary.index else { return }
    let target = space.isNearlyFull ? boundary : min(boundary, hold.compactionTarget)
    let index = min(target, hold.index)
    // Each compaction is a manifest edit, so follow an advancing hold in whole segments.
    guard index >= core.terms.firstIndex,
      index == target || engine.manifest.segments[0].end?.index ?? .max <= index
    else { return }
    compact(through: index)
  }
}
