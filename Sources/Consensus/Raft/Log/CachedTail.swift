import DequeModule
package import LogFormat

/// The sizes of the most recent batches, whose payloads are still cached in memory.
///
/// The leader uses these sizes to fill a follower's in-flight window without reading the batches.
///
/// Invariant: the batches are contiguous and end at the last log entry. Their sizes sum to `bytes`.
package struct CachedTail {
  private struct Batch {
    var last: LogIndex
    var bytes: Int
  }

  private var batches = Deque<Batch>()
  /// The index of the first cached entry, or one past the end of the log if the tail is empty.
  package private(set) var firstIndex: LogIndex
  package private(set) var bytes = 0

  package init(after index: LogIndex) { firstIndex = index + 1 }

  package var lastIndex: LogIndex { batches.last?.last ?? firstIndex - 1 }

  package mutating func append(through last: LogIndex, bytes: Int) {
    batches.append(Batch(last: last, bytes: bytes))
    self.bytes += bytes
  }

  package mutating func truncate(after index: LogIndex) {
    while let batch = batches.last, batch.last > index {
      let first = batches.count > 1 ? batches[batches.count - 2].last + 1 : firstIndex
      if first <= index {
        batches[batches.count - 1].last = index
        break
      }
      bytes -= batch.bytes
      batches.removeLast()
    }
    if batches.isEmpty { firstIndex = min(firstIndex, index + 1) }
  }

  /// Evicts the oldest batches until at most `limit` bytes remain.
  ///
  /// Eviction stops early at the newest batch, or at the first batch that has entries after
  /// `index`, so more than `limit` bytes may remain.
  package mutating func trim(to limit: Int, through index: LogIndex = .max) {
    while batches.count > 1, bytes > limit, batches[0].last <= index { dropFirst() }
  }

  /// Evicts the batches that end at or before `index`.
  package mutating func compact(through index: LogIndex) {
    while let batch = batches.first, batch.last <= index { dropFirst() }
  }

  private mutating func dropFirst() {
    let batch = batches.removeFirst()
    firstIndex = batch.last + 1
    bytes -= batch.bytes
  }

  /// Selects consecutive batches, starting with the batch that contains entry `index`, up to a
  /// total of `limit` bytes. The first batch is selected even if it exceeds the limit.
  ///
  /// - Returns: The last index and total size of the selection, or `nil` if `index` is not cached.
  package func batches(from index: LogIndex, bytesMax limit: Int) -> (last: LogIndex, bytes: Int)? {
    guard index >= firstIndex, index <= lastIndex else { return nil }
    var (low, high) = (0, batches.count)
    // Binary search for the first batch that ends at or after `index`.
    while low < high {
      let middle = (low + high) / 2
      if batches[middle].last < index { low = middle + 1 } else { high = middle }
    }
    var totalBytes = batches[low].bytes
    while low + 1 < batches.count, totalBytes + batches[low + 1].bytes <= limit {
      low += 1
      totalBytes += batches[low].bytes
    }
    return (batches[low].last, totalBytes)
  }
}
