/// A Redis stream, which is a sequence of entries with strictly increasing IDs.
///
/// Entries are appended at the end and trimmed from the front. The stream remembers its last ID
/// even after that entry is trimmed, so an ID is never reused.
package struct EntryStream: Hashable, Sendable {
  package struct Entry: Hashable, Sendable {
    package var id: StreamID
    /// Alternating field names and values.
    package var fields: [[UInt8]]

    package init(id: StreamID, fields: [[UInt8]]) {
      self.id = id
      self.fields = fields
    }

    /// The memory of the entry, including the allocations of its arrays.
    var memoryBytes: Int { fields.reduce(80) { $0 + 64 + $1.count } }
  }

  /// The entries in non-empty chunks, oldest first. Copies of the stream share unmodified chunks.
  private var chunks: [[Entry]] = []
  package private(set) var count = 0
  /// The highest ID ever assigned.
  private(set) var lastID = StreamID.min
  /// The memory of the entries and of the arrays that hold the first chunk.
  private(set) var memoryBytes = 128

  private static let chunkEntriesMax = 128
  /// The size at which a snapshot chunk ends, because it is copied when it is written and read.
  private static let snapshotChunkBytes = 1 << 20

  package init() {}

  /// A run of consecutive entries, as stored in a snapshot.
  struct SnapshotChunk {
    var entries: [Entry]
    /// The highest ID assigned up to the end of this chunk. Its entry may have been trimmed.
    var lastID: StreamID
  }

  /// The entire stream as snapshot chunks, oldest first.
  var snapshotChunks: [SnapshotChunk] {
    var result: [SnapshotChunk] = []
    for chunk in chunks {
      var (start, bytes) = (0, 0)
      for (i, entry) in chunk.enumerated() {
        bytes += entry.memoryBytes
        guard bytes >= Self.snapshotChunkBytes || i == chunk.count - 1 else { continue }
        let entries = i - start == chunk.count - 1 ? chunk : Array(chunk[start...i])
        result.append(SnapshotChunk(entries: entries, lastID: entry.id))
        (start, bytes) = (i + 1, 0)
      }
    }
    if result.last?.lastID != lastID { result.append(SnapshotChunk(entries: [], lastID: lastID)) }
    return result
  }

  /// Appends a chunk from a snapshot.
  ///
  /// - Returns: `false` if the IDs are out of order. The chunk may then be partially appended.
  mutating func appendChunk(_ chunk: SnapshotChunk) -> Bool {
    for entry in chunk.entries {
      guard entry.id > lastID else { return false }
      append(entry)
    }
    guard chunk.lastID >= lastID else { return false }
    lastID = chunk.lastID
    return true
  }

  package mutating func append(_ entry: Entry) {
    precondition(entry.id > lastID, "stream IDs must increase")
    if chunks.last.map({ $0.count < Self.chunkEntriesMax }) ?? false {
      chunks[chunks.count - 1].append(entry)
    } else {
      chunks.append([entry])
    }
    count += 1
    memoryBytes += entry.memoryBytes
    lastID = entry.id
  }

  /// Removes up to `limit` of the oldest entries.
  package mutating func removeFirst(_ limit: Int) {
    var remaining = min(limit, count)
    guard remaining > 0 else { return }
    count -= remaining
    for entry in chunks.joined().prefix(remaining) { memoryBytes -= entry.memoryBytes }
    let removedChunks = chunks.prefix { chunk in
      guard chunk.count <= remaining else { return false }
      remaining -= chunk.count
      return true
    }.count
    chunks.removeFirst(removedChunks)
    if remaining > 0 { chunks[0].removeFirst(remaining) }
  }

  /// Returns the number of entries whose ID is less than `id`.
  package func count(before id: StreamID) -> Int {
    let i = firstChunk(from: id)
    guard i < chunks.count else { return count }
    // Only the first and the last chunk can be partially filled.
    let earlier = i == 0 ? 0 : chunks[0].count + (i - 1) * Self.chunkEntriesMax
    return earlier + chunks[i].firstIndex(from: id)
  }

  /// The ID of the newest entry that has not been trimmed.
  var newestID: StreamID? { chunks.last?.last?.id }

  /// Returns up to `limit` entries in `range`, oldest first unless `isReversed` is `true`.
  package func entries(in range: ClosedRange<StreamID>, limit: Int, isReversed: Bool) -> [Entry] {
    var found: [Entry] = []
    if isReversed {
      for chunk in chunks.prefix(firstChunk(from: range.upperBound) + 1).reversed() {
        for entry in chunk.reversed() where entry.id <= range.upperBound {
          guard entry.id >= range.lowerBound, found.count < limit else { return found }
          found.append(entry)
        }
      }
    } else {
      for chunk in chunks[firstChunk(from: range.lowerBound)...] {
        for entry in chunk[chunk.firstIndex(from: range.lowerBound)...] {
          guard entry.id <= range.upperBound, found.count < limit else { return found }
          found.append(entry)
        }
      }
    }
    return found
  }

  /// Returns the index of the first chunk that contains `id` or a later ID, or `chunks.count`.
  private func firstChunk(from id: StreamID) -> Int {
    var (low, high) = (0, chunks.count)
    while low < high {
      let middle = (low + high) / 2
      if chunks[middle][chunks[middle].count - 1].id < id {
        low = middle + 1
      } else {
        high = middle
      }
    }
    return low
  }
}

extension [EntryStream.Entry] {
  fileprivate func firstIndex(from id: StreamID) -> Int {
    firstIndex { $0.id >= id } ?? count
  }
}
