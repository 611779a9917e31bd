import DequeModule
import LogBuffers
import LogFormat
import LogRecovery

/// Keeps the most recently written batches in memory for readers at the end of the log.
///
/// Writes bypass the page cache (`O_DIRECT`). Reading a new batch from its file would therefore
/// wait for the device and delay the next sync.
///
/// Invariant: the cached batches are consecutive and identical to the batches on disk.
struct TailCache {
  struct Item: Sendable {
    let first: LogIndex
    /// The index of the batch's last entry that is still in the log. A truncation lowers this value
    /// without changing `body`.
    var last: LogIndex
    let body: Bytes
    /// The memory that `body` retains, including the frame header and padding.
    let retainedBytes: Int
  }

  private var items = Deque<Item>()
  private var bytes = 0
  private let bytesMax: Int

  init(bytesMax: Int) { self.bytesMax = bytesMax }

  /// Adds a written batch and evicts the oldest batches as needed.
  ///
  /// A batch that is larger than the entire cache is not added. In that case the cache is emptied,
  /// because the cached batches must be consecutive.
  mutating func append(_ item: Item) {
    guard item.retainedBytes <= bytesMax else {
      removeAll()
      return
    }
    precondition(
      items.last.map { $0.last + 1 == item.first } ?? true, "cached batches are not consecutive")
    items.append(item)
    bytes += item.retainedBytes
    while bytes > bytesMax { bytes -= items.removeFirst().retainedBytes }
  }

  mutating func truncate(after index: LogIndex) {
    while let last = items.last, last.last > index {
      if last.first <= index {
        items[items.count - 1].last = index
        return
      }
      bytes -= last.retainedBytes
      items.removeLast()
    }
  }

  private mutating func removeAll() {
    items = []
    bytes = 0
  }

  /// Returns the batches that overlap `index...last`, up to about `limit` bytes.
  ///
  /// The result is empty if `index` is not cached.
  func batches(from index: LogIndex, to last: LogIndex, limit: Int) -> [Item] {
    guard let first = items.first, index >= first.first else { return [] }
    let start = items.partitioningIndex { $0.last >= index }
    var end = start
    var bytes = 0
    while end < items.count, items[end].first <= last, bytes < limit || end == start {
      bytes += items[end].body.count
      end += 1
    }
    return Array(items[start..<end])
  }
}
