// CommittedEntries: a log as a sequence: what is committed, and then what comes.
//
// What must always hold: entries come in order, each once; nothing is read that nobody asked for.

import LogFormat

public struct CommittedEntries: AsyncSequence, Sendable {
  typealias Source = @Sendable (LogIndex) async throws(ReplicatedLogError) -> CommittedPage

  private let first: LogIndex
  private let source: Source

  init(from first: LogIndex, _ source: @escaping Source) {
    self.first = Swift.max(first, 1)
    self.source = source
  }

  public func makeAsyncIterator() -> Iterator { Iterator(next: first, source: source) }

  public struct Iterator: AsyncIteratorProtocol {
    private var index: LogIndex
    private let source: Source
    private var entries: ArraySlice<CommittedEntry> = []

    fileprivate init(next: LogIndex, source: @escaping Source) {
      index = next
      self.source = source
    }

    /// Waits for the next entry; it ends only with an error.
    ///
    /// - Throws: `compacted` where a snapshot has the place of the next one.
    public mutating func next() async throws(ReplicatedLogError) -> CommittedEntry? {
      while entries.isEmpty {
        let found = try await source(index)
        entries = found.entries[...]
        index = found.next
      }
      return entries.removeFirst()
    }
  }
}
