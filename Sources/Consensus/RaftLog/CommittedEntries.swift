import LogFormat
public import RaftRuntime

/// An endless sequence of a log's committed entries.
///
/// Create the sequence with `ReplicatedLog.committed(from:)`. Each entry is delivered once, in log
/// order. Raft's internal entries are omitted, so the indices may have gaps. Entries are read on
/// demand, in pages of about 1 MiB.
public struct CommittedEntries: AsyncSequence, Sendable {
  private let first: LogIndex
  private let runtime: NodeRuntime

  init(from first: LogIndex, runtime: NodeRuntime) {
    self.first = Swift.max(first, 1)
    self.runtime = runtime
  }

  /// Creates an iterator that starts at the first requested index.
  public func makeAsyncIterator() -> Iterator { Iterator(from: first, runtime: runtime) }

  /// An iterator over committed entries.
  public struct Iterator: AsyncIteratorProtocol {
    private var nextPageIndex: LogIndex
    private let runtime: NodeRuntime
    private var entries: ArraySlice<CommittedEntry> = []

    fileprivate init(from first: LogIndex, runtime: NodeRuntime) {
      nextPageIndex = first
      self.runtime = runtime
    }

    /// Waits for the next committed entry. Never returns `nil`; only an error ends the sequence.
    ///
    /// - Throws: `compacted` if a snapshot has replaced the next entry, `storage` if the entry is
    ///   corrupt and the node has no peers, `stopped` if the node stops, or `cancelled`.
    public mutating func next() async throws(ReplicatedLogError) -> CommittedEntry? {
      while entries.isEmpty {
        let page = try await runtime.committedPage(from: nextPageIndex)
        entries = page.entries[...]
        nextPageIndex = page.next
      }
      return entries.removeFirst()
    }
  }
}
