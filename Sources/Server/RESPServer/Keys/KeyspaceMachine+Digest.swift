import RESPKeyspace
package import RaftLog

extension KeyspaceMachine {
  /// Feeds the records of a snapshot, which depend only on the replicated state: keys are in the
  /// order of their creation, and sessions in the order of their IDs. The bodies of stream records
  /// are in retained entries, which the node hashes itself.
  package func digest() -> StateDigest {
    { [keyspace] hasher in
      try keyspace.encode { record throws in try hasher.combine(bytes: record) }
    }
  }
}
