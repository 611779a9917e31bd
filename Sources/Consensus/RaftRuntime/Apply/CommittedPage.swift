package import LogFormat
import LogStorage

/// The application's entries in a range of the committed log. Raft's internal entries are omitted.
package struct CommittedPage: Sendable {
  /// The last entry of a batch in this page, and the stored size of the whole batch.
  package typealias BatchEnd = (last: LogIndex, storedBytes: Int)

  package private(set) var entries: [Entry] = []
  /// The index at which the next page starts.
  package private(set) var next: LogIndex = 0
  /// The batches that hold the entries. The page does not end inside a compressed one.
  package private(set) var batches: [BatchEnd] = []

  /// Creates a page from consecutive entries, of which there must be at least one.
  init(_ entries: [Entry], batches: [BatchEnd]) {
    self.batches = batches
    (self.entries, next) = (entries.filter { $0.kind == .data }, entries.last!.index + 1)
  }

  /// Decodes batches until their uncompressed size reaches `bytesMax`.
  init(_ batches: [StoredBatch], bytesMax: Int) throws(LogError) {
    var bytes = 0
    do throws(FormatError) {
      for stored in batches where bytes < bytesMax {
        bytes += stored.batch.header.rawBytes
        next = stored.indices.upperBound + 1
        self.batches.append((stored.indices.upperBound, stored.batch.header.bodyBytes))
        var reader = try stored.batch.reader(in: stored.indices)
        while let entry = try reader.next() {
          if entry.kind == .data { entries.append(entry) }
        }
      }
    } catch {
      throw LogError(.corrupt, "cannot decode the entries before index \(next): \(error)")
    }
  }
}
