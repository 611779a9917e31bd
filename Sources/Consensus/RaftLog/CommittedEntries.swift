/// The committed entries of a `ReplicatedLog`, in log order.
///
/// Create the sequence with `entries(from:)` or `follow(from:)`. Raft's internal entries are
/// omitted, so the indices may have gaps. Entries are read on demand from this node's own log, in
/// pages of about 1 MiB.
///
/// The sequence never skips an entry. If a trim overtakes it, it continues until the entries have
/// been deleted from disk, and then throws `trimmed`. If it starts beyond the end of this node's
/// log, it asks the leader, and throws `outOfRange` if the cluster's log is too short as well.
public struct CommittedEntries<Value: Sendable>: AsyncSequence, Sendable {
  let cursor: LogCursor
  let codec: LogCodec<Value>

  /// Creates an independent iterator. Its first call of `next` resolves the starting position.
  public func makeAsyncIterator() -> Iterator { Iterator(cursor: cursor, codec: codec) }

  /// An iterator over committed entries.
  public struct Iterator: AsyncIteratorProtocol {
    fileprivate var cursor: LogCursor
    fileprivate let codec: LogCodec<Value>

    /// Returns the next entry, or `nil` at the end of the sequence.
    ///
    /// - Throws: `trimmed` if the entry is no longer retained, `codec` if it cannot be decoded,
    ///   or `storage` if it is corrupt and the node has no peers. A finite read also throws
    ///   `notLeader` if it cannot confirm the end of the log or obtain the entry in time, and a
    ///   following read if the node was removed from the cluster.
    public mutating func next(isolation actor: isolated (any Actor)? = #isolation)
      async throws(ReplicatedLogError) -> LogEntry<Value>?
    {
      guard let entry = try await cursor.next() else { return nil }
      return try codec.entry(entry)
    }
  }
}
