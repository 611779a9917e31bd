package import LogFormat
import LogStorage
import Raft

/// The entries that a node keeps because the archive may not have them yet.
///
/// Invariant: nothing is held beyond `bytesMax`, or in space that the node's writes need.
package struct ArchiveHold: Sendable {
  /// The first index to keep, or `LogIndex.max` if the node does not archive. It must be positive.
  package var firstIndex = LogIndex.max
  /// The limit for `Node.unarchivedBytes`.
  package var bytesMax = 0
  /// The number of compactions that have removed held entries.
  package fileprivate(set) var overruns = 0
}

extension Node {
  /// The size of the held entries that the state machine does not retain, in whole segments.
  package var unarchivedBytes: Int {
    max(0, engine.bytes(after: archiveHold.firstIndex - 1) - engine.bytes(after: releasedIndex))
  }

  /// Whether the held entries fill at least the end of a segment, so that they can cost space.
  package var holdsEndedSegment: Bool {
    engine.manifest.segments.last { $0.end != nil }?.end?.index ?? 0 >= archiveHold.firstIndex
  }

  /// The name of the newest snapshot, which may be the initial snapshot at index 0.
  package var snapshotName: SnapshotName? { snapshots.newest?.name }

  /// The first index that compaction keeps for the archive, or `LogIndex.max`.
  var firstKeptForArchive: LogIndex {
    let first = archiveHold.firstIndex
    guard first < .max, !isDiskFull, unarchivedBytes <= archiveHold.bytesMax,
      hasSpaceToKeep(entriesAfter: first - 1, snapshotBytes: 0)
    else { return .max }
    return first
  }

  /// Returns the index through which the archive lets the log be compacted now, and remembers the
  /// remainder.
  mutating func limitToArchive(_ index: LogIndex) -> LogIndex {
    guard index >= archiveHold.firstIndex, index >= core.terms.firstIndex else { return index }
    guard firstKeptForArchive < .max else {
      archiveHold.overruns += 1
      return index
    }
    delayedCompaction = max(delayedCompaction ?? 0, index)
    return archiveHold.firstIndex - 1
  }
}
