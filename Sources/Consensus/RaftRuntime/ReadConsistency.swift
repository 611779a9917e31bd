public import LogFormat

/// How recent the state that a read observes must be.
public enum ReadConsistency: Hashable, Sendable {
  /// The read reflects every write that was committed before it began, on any node. It needs one
  /// round trip between the leader and a majority (ReadIndex, Raft dissertation 6.4).
  case linearizable
  /// The read reflects the entries that this node knows to be committed. It needs no leader, and
  /// may be stale. After a restart, it waits until the node has replayed its log.
  case local
  /// A local read that first waits for the entry at this index, so that it reflects a write whose
  /// index it was given, on any node and without a round trip.
  ///
  /// If the entry does not arrive within `NodeConfiguration.requestTimeout`, the read fails with
  /// `indexNotReached`, or with `notLeader` if the node is cut off from its cluster.
  case applied(through: LogIndex)
}
