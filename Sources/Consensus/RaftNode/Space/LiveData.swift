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
  /// An entry after which the log holds nothing but moved records that are still live.
  package var packedAfter: LogIndex?

  package init(
    snapshotBytes: Int, addedBytes: Int, extents: [Extent] = [], packedAfter: LogIndex? = nil
  ) {
    self.packedAfter = packedAfter
    (self.snapshotBytes, self.addedBytes, self.extents) = (snapshotBytes, addedBytes, extents)
  }
}
