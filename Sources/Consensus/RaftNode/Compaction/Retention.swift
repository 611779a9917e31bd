import LogFormat
import Raft

/// Tracks the entries that the state machine retains.
///
/// Invariant: the log is compacted only through an index that some node's snapshot has as its
/// boundary, or an earlier one. Freeing space therefore requires a snapshot.
struct Retention {
  /// The first index that the state machine retains, as it last reported or as its snapshot says.
  private(set) var firstIndex: LogIndex?
  /// See `NodeEvent.applied`.
  private(set) var liveData: LiveData?
  /// Whether the state machine has reported since it was started or restored.
  private(set) var isReported = false
  /// The values of `liveData` for the newest snapshot, and for the one in progress.
  private var published: LiveData?
  private var captured: LiveData?
  /// The last applied index at which `firstIndex` was set.
  private var lastRetainingIndex: LogIndex = 0

  mutating func didApply(through index: LogIndex, firstRetained: LogIndex?, liveData: LiveData?) {
    if firstRetained != nil || firstIndex != nil { lastRetainingIndex = index }
    (firstIndex, self.liveData, isReported) = (firstRetained, liveData, true)
  }

  mutating func didCapture() { captured = liveData }
  mutating func didPublish() { published = captured }

  /// The most that the entries after the newest snapshot can have added to the state.
  var addedBytes: Int { max((liveData?.addedBytes ?? 0) - (published?.addedBytes ?? 0), 0) }

  /// See `SpaceBudget.Usage.stateChangeBytes`.
  var changedBytes: Int? {
    guard let published, let liveData else { return nil }
    return addedBytes + max(published.snapshotBytes - liveData.snapshotBytes, 0)
  }

  mutating func didRestore(from snapshot: SnapshotInfo) {
    (liveData, isReported, published, captured) = (nil, false, nil, nil)
    guard snapshot.boundary != snapshot.position else { return }
    (firstIndex, lastRetainingIndex) = (snapshot.boundary.index + 1, snapshot.position.index)
  }

  /// Returns whether the log has entries that the state machine retains or used to retain. Their
  /// space is reclaimed promptly even if the state machine has released them all.
  func hasEntries(in core: borrowing RaftCore) -> Bool {
    firstIndex != nil || lastRetainingIndex >= core.terms.firstIndex
  }

  /// Returns the last applied index that the state machine does not need.
  func releasedIndex(applied: LogIndex) -> LogIndex {
    min(max(firstIndex ?? .max, 1) - 1, applied)
  }
}
