import LogBuffers

/// Merges small batches, for a dense copy of a log.
///
/// Invariant: no batch is split. Each part would store the content that its entries share, so the
/// copy could be many times as large as the log.
package struct BatchMerger: Sendable {
  /// Keeps merged batches small enough for a cleaner on a small disk.
  private static let bytesMax = 256 << 10

  private let group: UID, compression: Compression
  private var pending: (entries: [Entry], bytes: Int) = ([], 0)

  package init(group: UID, compression: Compression) {
    (self.group, self.compression) = (group, compression)
  }

  /// Adds the entries of the next batch, and returns the batches that are complete.
  package mutating func add(_ entries: [Entry]) -> [Batch] {
    let bytes = entries.reduce(0) { $0 + $1.payload.count + Layout.tableRow }
    var batches = pending.bytes + bytes > Self.bytesMax ? finish() : []
    for entry in entries {
      if let last = pending.entries.last,
        entry.time < last.time || !BatchBuilder.spans(pending.entries[0], entry)
      {
        batches += finish()
      }
      pending.entries.append(entry)
    }
    pending.bytes += bytes
    return batches
  }

  /// Returns the batch of the remaining entries, if there are any.
  package mutating func finish() -> [Batch] {
    let entries = exchange(&pending, with: ([], 0)).entries
    if entries.isEmpty { return [] }
    // Parsing fails only if the builder is wrong.
    return [try! Batch(encoding: entries, group: group, compression: compression)]
  }
}
