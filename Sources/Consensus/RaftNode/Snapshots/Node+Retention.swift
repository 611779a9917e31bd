import LogFormat
import LogStorage
import Raft

// Keeps the entries that the state machine retains, and frees their space once it releases them.
//
// Invariant: the log is compacted only through an index that some node's snapshot has as its
// boundary, or an earlier one. Freeing space therefore requires a snapshot.
extension Node {
  /// How long reclaimable space waits for a new entry, which allows another snapshot.
  static var reclaimInterval: Duration { .seconds(1) }

  /// Whether the log has entries that the state machine retains or used to retain. Their space is
  /// reclaimed promptly even if the state machine has released them all.
  var hasRetainedEntries: Bool {
    firstRetained != nil || lastRetainingIndex >= core.terms.firstIndex
  }

  /// The last applied index that the state machine does not need.
  var releasedIndex: LogIndex { min(max(firstRetained ?? .max, 1) - 1, applied) }

  /// Returns the boundary of a snapshot at `index`, which must be in the log. `firstRetained` comes
  /// from the application, so it is clamped between the previous boundary and the snapshot.
  func boundary(at index: LogIndex, firstRetained: LogIndex?) -> LogPosition {
    let terms = core.terms
    let earliest = max(terms.firstIndex, (snapshots.newest?.boundary.index ?? 0) + 1)
    let boundary = min(max(firstRetained ?? .max, earliest) - 1, index)
    return LogPosition(term: terms.term(at: boundary)!, index: boundary)
  }

  /// Returns the last index that the policy does not keep for lagging followers.
  ///
  /// A state machine that retains entries expects their space back when it releases them, so such
  /// entries are kept only by a leader whose followers still lack them.
  func compactionLimit(forSnapshotAt index: LogIndex) -> LogIndex {
    let policy = schedule.policy
    let limit = max(
      index - min(index, policy.entriesKept), engine.startIndex(ofLastBytes: policy.bytesKept) - 1)
    return hasRetainedEntries ? max(limit, core.minPeerMatch) : limit
  }

  /// The end of the last segment that only the snapshots keep from being deleted. It is `nil` if
  /// all such segments together are smaller than the newest snapshot, or if snapshots are taken
  /// only on request.
  var reclaimableIndex: LogIndex? {
    let released = releasedIndex
    guard engine.manifest.segments[0].end?.index ?? .max <= released, schedule.policy.isAutomatic
    else { return nil }
    let pinned = min(firstPinned, firstKeptForArchive)
    let limit = min(released, compactionLimit(forSnapshotAt: applied), hold.index, pinned - 1)
    let first = core.terms.firstIndex
    var (bytes, last) = (0, LogIndex?.none)
    for segment in engine.manifest.segments {
      guard let end = segment.end, end.index <= limit else { break }
      // Skip the segments that a pending compaction will delete.
      guard end.index >= first else { continue }
      bytes += segment.seal?.size ?? end.offset
      last = end.index
    }
    return bytes >= snapshots.newest?.bytes ?? 0 ? last : nil
  }

  /// Frees reclaimable space on an idle node.
  ///
  /// If the newest snapshot includes every applied entry, no further snapshot can replace the
  /// fallback snapshot. The node then gives up the fallback, as it does when the disk is full.
  mutating func reclaimSpaceIfDue() {
    guard let deadline = reclaimDeadline, deadline <= now, core.roleKind != .halted else { return }
    reclaimDeadline = nil
    if let newest = snapshots.newest, newest.position.index == applied, let last = reclaimableIndex
    {
      compact(through: min(last, newest.boundary.index))
    }
    takeSnapshotIfDue()
  }

  // MARK: Pins

  /// Compacts the log through `index`, or as soon as no reader or archive needs those entries.
  mutating func compact(through index: LogIndex) {
    let last = limitToPins(index)
    step(.compact(through: last))
  }

  /// Returns the index through which the log may be compacted now, and remembers the remainder.
  mutating func limitToPins(_ index: LogIndex) -> LogIndex {
    if index >= firstPinned { delayedCompaction = max(delayedCompaction ?? 0, index) }
    return limitToArchive(min(index, firstPinned - 1))
  }

  /// Frees the space that pins have kept in use.
  mutating func resumeCompaction() {
    guard core.roleKind != .halted else { return }
    if let index = delayedCompaction.take() { compact(through: min(index, hold.index)) }
    takeSnapshotIfDue()
  }
}
