import LogFormat
import LogStorage
import Raft

/// Chooses the files that a leader sends to lagging followers, and holds the snapshots and entries
/// that those followers need until they have caught up.
///
/// Without the hold, a transfer that takes longer than the interval between snapshots would be
/// followed by another one, forever.
///
/// Invariant: nothing is held for a stalled follower, or in space that the leader's writes need.
struct FileSender: ~Copyable {
  /// What to do with a chunk that the core wants to send.
  enum Decision {
    case send(file: String)
    /// The file is a corrupt snapshot or a deleted segment.
    case unavailable
    /// The transfer waits for a new snapshot, which the node must now take.
    case beginWaiting
    case keepWaiting
  }

  /// The log that may be held even if the snapshot and `SnapshotPolicy.bytesKept` are small.
  private static let heldBytesMin = 256 << 20

  /// The log keeps the entries after this index.
  private(set) var compactionLimit = LogIndex.max
  /// The size of the held snapshots, other than the newest.
  private(set) var heldSnapshotBytes = 0
  /// Whether any follower is catching up.
  private(set) var isHolding = false
  /// A snapshot whose transfers are waiting for the next snapshot.
  private var staleSnapshot: UID?
  /// The snapshot that replaced a stale one. Its transfers never wait.
  private var freshSnapshot: UID?
  /// The most that any follower has received of the newest snapshot, and when that last grew.
  private var furthest: (snapshot: UID, received: Int, time: Duration)?
  /// See `NodeOptions.segmentTransferBytesMin`.
  private let segmentBytesMin: Int

  init(segmentBytesMin: Int) { self.segmentBytesMin = segmentBytesMin }

  var needsFreshSnapshot: Bool { staleSnapshot != nil }

  /// Returns whether a transfer of `snapshot` is getting further than any before it, so that a
  /// follower that keeps starting again counts only once.
  func isAdvancing(_ snapshot: UID?, at now: Duration) -> Bool {
    guard isHolding, let furthest else { return false }
    return furthest.snapshot == snapshot && now - furthest.time < .seconds(2)
  }

  /// Returns the sealed segment that starts at `index + 1`, if it is large enough to send as a file
  /// and is not queued for a scrub or repair.
  func segment(
    after index: LogIndex, in engine: borrowing LogEngine, _ repairer: borrowing Repairer
  ) -> SegmentInfo? {
    guard let segment = engine.sealedSegment(after: index), segment.bytes >= segmentBytesMin,
      !repairer.isSuspect(segment.uid)
    else { return nil }
    return segment
  }

  /// Decides whether to send a chunk. The next snapshot may be larger by `growthBytes`.
  ///
  /// The entries since a large snapshot take a part of the quota that the entries written during
  /// the transfer are likely to need, so the transfer waits for a new snapshot. The wait counts as
  /// a stall, which limits it. It also waits if the state has shrunk, because the follower may not
  /// have room for the old one.
  mutating func decide(
    on chunk: FileChunk, growthBytes: Int, corruptSnapshot: UID?, _ node: borrowing NodeState
  ) -> Decision {
    let uid = chunk.file.uid
    if staleSnapshot == uid { return .keepWaiting }
    let quota = node.engine.options.bytesMax ?? .max
    let hasGrown = uid != freshSnapshot && chunk.file.bytes > quota / 4 && growthBytes > quota / 32
    if staleSnapshot == nil, chunk.offset == 0, uid == node.snapshots.newest?.uid,
      hasGrown || -growthBytes > chunk.file.bytes / 4,
      node.core.catchUpNeeds(at: node.now).filter({ $0.snapshot?.uid == uid }).map(\.received).max()
        == 0
    {
      staleSnapshot = uid
      return .beginWaiting
    }
    switch chunk.file {
    case .snapshot(let info):
      return uid == corruptSnapshot ? .unavailable : .send(file: info.name.description)
    case .segment: return node.engine.fileName(of: uid).map(Decision.send) ?? .unavailable
    }
  }

  /// Ends the wait for a new snapshot, and returns the snapshot whose transfers must be restarted.
  mutating func didPublish(_ info: SnapshotInfo) -> UID? {
    if staleSnapshot != nil { freshSnapshot = info.uid }
    return staleSnapshot.take()
  }

  /// Determines the snapshots and entries that followers still need and that fit.
  mutating func updateHold(within spare: SpaceState, bytesKept: Int, _ node: inout NodeState) {
    let needs = node.core.catchUpNeeds(at: node.now)
    guard isHolding || !needs.isEmpty, let newest = node.snapshots.newest else {
      (isHolding, staleSnapshot) = (false, nil)
      return
    }
    (compactionLimit, isHolding) = (.max, !needs.isEmpty)
    for need in needs where need.snapshot?.uid == newest.uid {
      guard furthest?.snapshot != newest.uid || furthest!.received < need.received else { continue }
      furthest = (newest.uid, need.received, node.now)
    }
    var (files, fileBytes) = ([SnapshotName](), 0)
    for info in needs.compactMap(\.snapshot) where !files.contains(info.name) {
      let bytes = fileBytes + (info.uid == newest.uid ? 0 : info.bytes)
      guard spare.fits(snapshotBytes: bytes) else { continue }
      files.append(info.name)
      fileBytes = bytes
    }
    heldSnapshotBytes = fileBytes
    // A follower that lags by much more than a snapshot is better served by a new snapshot.
    let bytesMax = max(Self.heldBytesMin, bytesKept, 2 * newest.bytes)
    for need in needs where need.index + 1 >= node.core.terms.firstIndex {
      let bytes = node.engine.bytes(after: need.index)
      guard spare.heldBytes(of: bytes) <= bytesMax,
        spare.fits(logBytes: bytes, snapshotBytes: fileBytes)
      else { continue }
      compactionLimit = min(compactionLimit, need.index)
    }
    if files != node.snapshots.held {
      node.snapshots.held = files
      node.removeObsoleteSnapshots()
    }
    if needs.isEmpty { staleSnapshot = nil }
  }
}
