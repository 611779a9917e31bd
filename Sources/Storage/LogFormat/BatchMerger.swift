import LogBuffers

/// Merges small batches, for a dense copy of a log.
///
/// Invariants:
/// - No batch is split. Each part would store the content that its entries share, so the copy could
///   be many times as large as the log.
/// - A merged batch takes no more pages than its sources. LZ4 can miss repetitions in a longer input.
package struct BatchMerger: Sendable {
  /// The entries to copy from one batch, and the stored size of that batch.
  package typealias Source = (entries: [Entry], storedBytes: Int)

  /// Keeps merged batches small enough for a cleaner on a small disk.
  private static let bytesMax = 256 << 10

  private let group: UID
  private var pending: (sources: [Source], bytes: Int) = ([], 0)

  package init(group: UID) { self.group = group }

  /// Returns the largest stored size of a batch that may replace batches with these stored sizes.
  package static func storedBytesMax(replacing sizes: [Int]) -> Int {
    let frames = sizes.reduce(0) { $0 + Layout.roundUpToPage(Layout.frameHeader + $1) }
    return min(frames - Layout.frameHeader, sizes.reduce(Layout.page, +))
  }

  /// Adds the next batch, and returns the batches that are complete.
  package mutating func add(_ source: Source) -> [Batch] {
    let bytes = source.entries.reduce(0) { $0 + $1.payload.count + Layout.tableRow }
    var batches = pending.bytes + bytes > Self.bytesMax ? finish() : []
    for (i, entry) in source.entries.enumerated() {
      if let last = pending.sources.last?.entries.last,
        entry.time < last.time || !BatchBuilder.spans(pending.sources[0].entries[0], entry)
      {
        batches += finish()
      }
      if i == 0 || pending.sources.isEmpty { pending.sources.append(([], source.storedBytes)) }
      pending.sources[pending.sources.count - 1].entries.append(entry)
    }
    pending.bytes += bytes
    return batches
  }

  /// Returns the batches of the remaining entries.
  package mutating func finish() -> [Batch] {
    let sources = exchange(&pending, with: ([], 0)).sources
    return sources.isEmpty ? [] : merge(sources[...])
  }

  private func merge(_ sources: ArraySlice<Source>) -> [Batch] {
    let entries = sources.flatMap(\.entries)
    let limit = Self.storedBytesMax(replacing: sources.map(\.storedBytes))
    for compression in [Compression.lz4, .thorough] {
      // Parsing fails only if the builder is wrong.
      let batch = try! Batch(encoding: entries, group: group, compression: compression)
      if batch.header.bodyBytes <= limit || sources.count == 1 && compression == .thorough {
        return [batch]
      }
    }
    let half = sources.count / 2
    return merge(sources.prefix(half)) + merge(sources.dropFirst(half))
  }
}
