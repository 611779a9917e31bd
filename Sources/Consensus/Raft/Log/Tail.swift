// Tail: how large the newest batches are, so that a window of bytes can be filled without reading any.
//
// What must always hold: batches follow each other without a gap up to the last entry of the log; their
// bytes add up to `bytes`.

import DequeModule
package import LogFormat

/// The batches of the end of a log whose payloads are still in memory.
package struct Tail {
  private struct Batch {
    var last: LogIndex
    var bytes: Int
  }

  private var batches = Deque<Batch>()
  /// The first entry that a batch of the tail holds; behind the last entry when there is none.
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

  /// Gives up the oldest batches until no more than `limit` bytes are left; the newest stays, and so does what holds entries
  /// behind `index`.
  package mutating func trim(to limit: Int, through index: LogIndex = .max) {
    while batches.count > 1, bytes > limit, batches[0].last <= index { dropFirst() }
  }

  /// Gives up what lies at or before `index` with whole batches.
  package mutating func compact(through index: LogIndex) {
    while let batch = batches.first, batch.last <= index { dropFirst() }
  }

  private mutating func dropFirst() {
    let batch = batches.removeFirst()
    firstIndex = batch.last + 1
    bytes -= batch.bytes
  }

  /// Whole batches from `index` on, of up to `limit` bytes, but one at least.
  package func batches(from index: LogIndex, bytesMax limit: Int) -> (last: LogIndex, bytes: Int)? {
    guard index >= firstIndex, index <= lastIndex else { return nil }
    var (low, high) = (0, batches.count)
    // The first batch that ends at or behind `index`.
    while low < high {
      let middle = (low + high) / 2
      if batches[middle].last < index { low = middle + 1 } else { high = middle }
    }
    var taken = batches[low].bytes
    while low + 1 < batches.count, taken + batches[low + 1].bytes <= limit {
      low += 1
      taken += batches[low].bytes
    }
    return (batches[low].last, taken)
  }
}
