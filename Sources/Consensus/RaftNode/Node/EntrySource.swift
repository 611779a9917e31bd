package import LogIO
package import LogStorage

/// Describes where to read a range of entries: from memory or from a segment file. The read can run
/// on any thread.
package enum EntrySource: Sendable {
  case memory([StoredBatch])
  case disk(SegmentReadRequest)

  /// Reads batches, starting with the one that contains the first requested entry.
  ///
  /// A batch may also contain other entries. Its `indices` select the requested ones.
  ///
  /// - Parameters:
  ///   - bytesMax: The approximate limit for a read from disk, in bytes.
  ///   - directory: The directory of the log.
  ///   - index: A cache of batch offsets. Reuse it for consecutive reads.
  /// - Throws: `LogError`, with the code `trimmed` if the entries have since been deleted.
  package func read(
    bytesMax: Int, in directory: any StorageDirectory, _ index: BatchIndexCache = BatchIndexCache()
  ) throws(LogError) -> [StoredBatch] {
    switch self {
    case .memory(let batches): batches
    case .disk(let request): try request.read(bytesMax: bytesMax, in: directory, index)
    }
  }

  package var isInMemory: Bool { if case .memory = self { true } else { false } }
}
