import DequeModule
import LogBuffers
import LogFormat
import LogRecovery
import LogStorage

/// The newest batches of the log, kept in memory to replicate and apply them without disk reads.
///
/// Invariants:
/// - The batches are contiguous and end at the last entry of the log.
/// - Every entry that has not been written to the log is in the cache, except for the entries of a
///   segment that was received as a file (see `FileReceiver.adopting`).
struct EntryCache {
  private var items = Deque<StoredBatch>()
  /// The index of the first cached entry, or of the next entry to append if the cache is empty.
  private(set) var firstIndex: LogIndex

  init(after index: LogIndex) { firstIndex = index + 1 }

  mutating func append(_ batch: StoredBatch) {
    precondition(
      batch.indices.lowerBound == (items.last?.indices.upperBound).map { $0 + 1 } ?? firstIndex,
      "cached batches must be contiguous")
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

  /// Evicts the batches that end before `index`.
  mutating func trim(before index: LogIndex) {
    while let first = items.first, first.indices.upperBound < index {
      firstIndex = first.indices.upperBound + 1
      items.removeFirst()
    }
  }

  /// Empties the cache. The next batch must start at `index + 1`.
  mutating func reset(after index: LogIndex) { self = EntryCache(after: index) }

  /// Returns the batches that overlap `indices`, or `nil` unless the entire range is cached.
  func batches(covering indices: ClosedRange<LogIndex>) -> Deque<StoredBatch>.SubSequence? {
    guard indices.lowerBound >= firstIndex, let last = items.last,
      indices.upperBound <= last.indices.upperBound
    else { return nil }
    return items[position(of: indices.lowerBound)...]
      .prefix { $0.indices.lowerBound <= indices.upperBound }
  }

  /// Returns the batches that contain the entries from `index` through `end`, or `nil` if `index`
  /// is not cached.
  ///
  /// The result stops before the batch that would take its total size above `bytesMax` bytes. The
  /// first batch is included regardless of its size.
  func batches(from index: LogIndex, through end: LogIndex, bytesMax: Int) -> [StoredBatch]? {
    guard index >= firstIndex, let last = items.last, index <= last.indices.upperBound else {
      return nil
    }
    var result: [StoredBatch] = []
    var bytes = 0
    for item in items[position(of: index)...] where item.indices.lowerBound <= end {
      bytes += item.batch.bytes.count
      if bytes > bytesMax, !result.isEmpty { break }
      result.append(item.clamped(to: index...end))
    }
    return result
  }

  private func position(of index: LogIndex) -> Int {
    items.partitioningIndex { $0.indices.upperBound >= index }
  }
}

extension StoredBatch {
  /// Returns the batch with its indices limited to `range`, which must overlap them.
  func clamped(to range: ClosedRange<LogIndex>) -> StoredBatch {
    StoredBatch(batch, indices.clamped(to: range))
  }

  /// Returns a batch that ends at `indices.upperBound`, for sending or writing.
  ///
  /// If the stored batch contains later entries, it is re-encoded without them. Only the first batch
  /// of a packet may contain earlier entries. Any stored batch can have some, if it came from a
  /// peer that had repacked its log.
  func trimmedBatch(isFirst: Bool = true) throws(FormatError) -> Batch {
    let first = isFirst ? batch.header.firstIndex : indices.lowerBound
    guard first > batch.header.firstIndex || indices.upperBound < batch.header.lastIndex else {
      return batch
    }
    let entries = try batch.entries(in: first...indices.upperBound)
    return try Batch(encoding: entries, group: batch.header.group)
  }
}
