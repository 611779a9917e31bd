package import LogFormat

/// What a state machine that moves its retained records knows about its own size, in bytes.
package struct LiveData: Sendable {
  /// The uncompressed size of the live records in the entries from `firstIndex` to the next extent.
  package typealias Extent = (firstIndex: LogIndex, bytes: Int)

  /// An upper bound on the size of a snapshot.
  package var snapshotBytes: Int
  /// Oldest first.
  package var extents: [Extent]

  package init(snapshotBytes: Int, extents: [Extent] = []) {
    (self.snapshotBytes, self.extents) = (snapshotBytes, extents)
  }
}
