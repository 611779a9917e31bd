package import LogFormat

/// The entries that a node keeps because the archive may not have them yet.
///
/// Invariant: nothing is held beyond `bytesMax`, or in space that the node's writes need.
package struct ArchiveHold: Sendable {
  /// The first index to keep, or `LogIndex.max` if the node does not archive. It must be positive.
  package var firstIndex = LogIndex.max
  /// The limit for `Node.unarchivedBytes`.
  package var bytesMax = 0
  /// The number of compactions that have removed held entries.
  package private(set) var overruns = 0

  mutating func didCompact(through index: LogIndex) {
    if index >= firstIndex { overruns += 1 }
  }
}
