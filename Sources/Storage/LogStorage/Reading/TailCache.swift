// TailCache: the batches that were written last, for readers that follow the tail.
//
// What must always hold: the batches follow each other without a gap, and each is what the file
// holds. Small batches go around the page cache, so whoever reads them back at once would wait for
// the device, and get in the way of the next sync.

import DequeModule
import LogBuffers
import LogFormat
import LogRecovery

struct TailCache {
  struct Item: Sendable {
    let first: LogIndex
    /// Lower than the batch's own if the log was truncated within it.
    var last: LogIndex
    let body: Bytes
    /// Memory that the body keeps, the padding of its frame included.
    let extent: Int
  }

  private var items = Deque<Item>()
  private var bytes = 0
  private let bytesMax: Int

  init(bytesMax: Int) { self.bytesMax = bytesMax }

  /// Takes in a batch that was written; the oldest make room.
  mutating func append(_ item: Item) {
    guard item.extent <= bytesMax else {
      removeAll()
      return
    }
    precondition(
      items.last.map { $0.last + 1 == item.first } ?? true, "a gap between recent batches")
    items.append(item)
    bytes += item.extent
    while bytes > bytesMax { bytes -= items.removeFirst().extent }
  }

  mutating func truncate(after index: LogIndex) {
    while let last = items.last, last.last > index {
      if last.first <= index {
        items[items.count - 1].last = index
        return
      }
      bytes -= last.extent
      items.removeLast()
    }
  }

  private mutating func removeAll() {
    items = []
    bytes = 0
  }

  /// The batches from the one with `index` on, up to about `limit` bytes; none if it is no recent one.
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
