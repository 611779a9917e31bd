// EntrySource: entries that somebody wants, from memory or from where they lie on the disk.

package import LogIO
package import LogStorage

package enum EntrySource: Sendable {
  case memory([StoredBatch])
  case disk(SegmentReadRequest)

  /// The batches, from the first entry that was asked for on. Their `indices` say what is meant: a batch may hold
  /// more.
  ///
  /// - Parameters:
  ///   - bytesMax: the size of a piece.
  ///   - directory: where the log is.
  ///   - index: of whoever reads one piece after the other.
  /// - Throws: `LogError`: `compacted` if they are gone by now.
  package func read(
    bytesMax: Int, in directory: any StorageDirectory, _ index: BatchIndex = BatchIndex()
  ) throws(LogError) -> [StoredBatch] {
    switch self {
    case .memory(let batches): batches
    case .disk(let place): try place.read(bytesMax: bytesMax, in: directory, index)
    }
  }

  package var isInMemory: Bool { if case .memory = self { true } else { false } }
}
