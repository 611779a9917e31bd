import LogFormat
import LogRecovery
import Synchronization

/// Caches the batch indexes of the most recently read segments.
///
/// A batch index lists the location of each batch in a segment file. Without this cache, each read
/// would load the index from the footer again, or scan every frame if a crash left the segment
/// without a footer. The cache key is the segment's entire manifest record, so any change to that
/// record causes a cache miss.
package final class BatchIndexCache: Sendable {
  private typealias Item = (record: SegmentRecord, index: SegmentIndex)

  private static let segmentsMax = 16
  private let bytesMax: Int
  /// Ordered from the least to the most recently used.
  private let items = Mutex<[Item]>([])

  /// Creates a cache. The most recently used index is kept even if it exceeds `bytesMax`.
  package init(bytesMax: Int = 4 << 20) { self.bytesMax = bytesMax }

  /// Returns the batch index of `record`, calling `load` on a cache miss.
  func index(
    of record: SegmentRecord, _ load: () throws -> SegmentIndex
  ) rethrows -> SegmentIndex {
    let cached = items.withLock { items in items.last { $0.record == record }?.index }
    let index = try cached ?? load()
    items.withLock { items in
      items.removeAll { $0.record.uid == record.uid }
      items.append((record, index))
      var bytes = items.reduce(0) { $0 + Self.bytes(of: $1) }
      while items.count > (bytes > bytesMax ? 1 : Self.segmentsMax) {
        bytes -= Self.bytes(of: items.removeFirst())
      }
    }
    return index
  }

  private static func bytes(of item: Item) -> Int {
    item.index.batches.capacity * MemoryLayout<BatchLocation>.stride
  }

  /// Empties the cache and frees its memory.
  package func clear() { items.withLock { $0 = [] } }
}
