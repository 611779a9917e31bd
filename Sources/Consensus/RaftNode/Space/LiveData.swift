package import LogFormat

/// What a state machine that moves its retained records knows about its own size, in bytes.
package struct LiveData: Sendable {
  /// The uncompressed size of the live records in the entries from `firstIndex` to the next extent.
  package typealias Extent = (firstIndex: LogIndex, bytes: Int)

  /// An upper bound on the size of a snapshot.
  package var snapshotBytes: Int
  /// The most that the entries since the state was restored can have added to a snapshot.
  package var addedBytes: Int
  /// Oldest first.
  package var extents: [Extent]

  package init(snapshotBytes: Int, addedBytes: Int, extents: [Extent] = []) {
    (self.snapshotBytes, self.addedBytes, self.extents) = (snapshotBytes, addedBytes, extents)
  }
}
