package import LogFormat
import LogStorage

/// The application's entries in a range of the committed log. Raft's internal entries are omitted.
package struct CommittedPage: Sendable {
  package private(set) var entries: [CommittedEntry] = []
  /// The index at which the next page starts.
  package let next: LogIndex

  init(_ batches: [StoredBatch]) throws(LogError) {
    next = batches.last.map { $0.indices.upperBound + 1 } ?? 0
    do throws(FormatError) {
      for stored in batches {
        var reader = try stored.batch.reader(in: stored.indices)
        while let entry = try reader.next() {
          guard entry.kind == .data else { continue }
          entries.append(
            CommittedEntry(index: entry.index, term: entry.term, payload: entry.payload))
        }
      }
    } catch {
      throw LogError(.corrupt, "cannot decode the entries before index \(next): \(error)")
    }
  }
}
