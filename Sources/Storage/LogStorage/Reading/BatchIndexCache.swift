import LogFormat
import LogRecovery
import Synchronization

/// Caches the batch index of the most recently read segment.
///
/// A batch index lists the location of each batch in a segment file. Without this cache, each read
/// would load the index from the footer again, or scan every frame if a crash left the segment
/// without a footer. The cache key is the segment's entire manifest record, so any change to that
/// record causes a cache miss.
package final class BatchIndexCache: Sendable {
  private let cached = Mutex<(record: SegmentRecord, batches: [BatchLocation])?>(nil)

  package init() {}

  /// Returns the batch index of `record`, calling `load` on a cache miss.
  func batches(
    of record: SegmentRecord, _ load: () throws -> [BatchLocation]
  ) rethrows -> [BatchLocation] {
    if let entry = cached.withLock({ $0 }), entry.record == record { return entry.batches }
    let batches = try load()
    cached.withLock { $0 = (record, batches) }
    return batches
  }

  /// Empties the cache and frees its memory.
  package func clear() { cached.withLock { $0 = nil } }
}
