// EntryCache: the newest batches of the log, in memory: for followers, and for what is applied at once.
//
// What must always hold: the batches follow each other without a gap up to the last entry of the log;
// whatever is not on the disk yet is here.

import DequeModule
import LogBuffers
import LogFormat
import LogRecovery
import LogStorage

struct EntryCache {
  private var items = Deque<StoredBatch>()
  /// The first entry that is here; behind the last one when there is none.
  private(set) var firstIndex: LogIndex

  init(after index: LogIndex) { firstIndex = index + 1 }

  mutating func append(_ batch: StoredBatch) {
    precondition(
      batch.indices.lowerBound == (items.last?.indices.upperBound).map { $0 + 1 } ?? firstIndex,
      "a gap in the tail")
    items.append(batch)
  }

  mutating func truncate(after index: LogIndex) {
    while let last = items.last, last.indices.upperBound > index {
      if last.indices.lowerBound <= index {
        items[items.count - 1].indices = last.indices.lowerBound...index
        return
      }
      items.removeLast()
    }
    if items.isEmpty { firstIndex = min(firstIndex, index + 1) }
  }

  /// Gives up what lies before `index`, as far as whole batches do.
  mutating func trim(before index: LogIndex) {
    while let first = items.first, first.indices.upperBound < index {
      firstIndex = first.indices.upperBound + 1
      items.removeFirst()
    }
  }

  /// The log begins behind `index` now, and holds nothing.
  mutating func restart(after index: LogIndex) { self = EntryCache(after: index) }

  /// The batches that hold `indices`, and what else is in them; nil if some are not here.
  func batches(holding indices: ClosedRange<LogIndex>) -> Deque<StoredBatch>.SubSequence? {
    guard indices.lowerBound >= firstIndex, let last = items.last,
      indices.upperBound <= last.indices.upperBound
    else { return nil }
    return items[position(of: indices.lowerBound)...]
      .prefix { $0.indices.lowerBound <= indices.upperBound }
  }

  /// Batches from `index` on, one at least and more while they fit into `bytesMax`; nil if the first is
  /// not here.
  func batches(from index: LogIndex, through end: LogIndex, bytesMax: Int) -> [StoredBatch]? {
    guard index >= firstIndex, let last = items.last, index <= last.indices.upperBound else {
      return nil
    }
    var found: [StoredBatch] = []
    var bytes = 0
    for item in items[position(of: index)...] where item.indices.lowerBound <= end {
      bytes += item.batch.bytes.count
      if bytes > bytesMax, !found.isEmpty { break }
      found.append(item.cut(to: index...end))
    }
    return found
  }

  private func position(of index: LogIndex) -> Int {
    items.partitioningIndex { $0.indices.upperBound >= index }
  }
}

extension StoredBatch {
  /// The part of it that lies in `range`; there must be one.
  func cut(to range: ClosedRange<LogIndex>) -> StoredBatch {
    StoredBatch(batch, indices.clamped(to: range))
  }

  /// The batch as it travels. What the log has cut off at its end does not: it is encoded anew.
  func whole() throws(FormatError) -> Batch {
    guard indices.upperBound < batch.header.lastIndex else { return batch }
    let entries = try batch.entries(in: batch.header.firstIndex...indices.upperBound)
    var builder = BatchBuilder(group: batch.header.group, firstIndex: batch.header.firstIndex)
    for entry in entries {
      builder.append(entry.payload.span, kind: entry.kind, term: entry.term)
    }
    return try Batch(builder.finish(.none).body)
  }
}
