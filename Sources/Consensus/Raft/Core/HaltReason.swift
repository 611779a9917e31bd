public import LogFormat

/// The reason a node stopped participating in the protocol.
public enum HaltReason: Hashable, Sendable {
  /// Stored data is corrupt and cannot be repaired automatically.
  case corrupt(String)
  /// The state machine has applied entries that are missing from the log.
  case logEndsBeforeApplied(last: LogIndex, applied: LogIndex)
  /// The recovered log, snapshot, hard state and applied index are inconsistent with each other.
  case inconsistentState(String)
  /// A peer has seen this node in a higher term than the term on this node's disk. The stored hard
  /// state is therefore out of date, and the node may have forgotten a vote that it cast.
  case voteLost(observed: Term, stored: Term)
  /// A write or sync failed, so the state on disk is unknown.
  case storage(String)
  /// The state machine failed to apply an entry or restore a snapshot.
  case stateMachine(String)
  /// The application stopped the node.
  case closed
  /// Two nodes claim to be leader in the same term.
  case twoLeaders(Term, NodeID, NodeID)
  /// The leader's log conflicts with an entry that this node knows to be committed.
  case conflictBelowCommit(LogIndex, commit: LogIndex)
  /// An internal invariant was violated, which indicates a bug.
  case invariant(String)
}

extension HaltReason {
  /// It may have written other entries in the terms that it has lost, which no leader can detect.
  package static let outdatedSoleVoter = inconsistentState(
    "it is an old copy of a sole voter, or a peer has run with a copy of it")

  /// Whether the node can be restarted without risk to committed data.
  ///
  /// If false, an operator must investigate first. A restart could lose acknowledged entries or
  /// hide data loss on another node.
  public var isRestartable: Bool {
    switch self {
    case .storage, .stateMachine, .closed: true
    case .corrupt, .logEndsBeforeApplied, .inconsistentState, .voteLost, .twoLeaders,
      .conflictBelowCommit,
      .invariant:
      false
    }
  }
}

extension HaltReason: CustomStringConvertible {
  /// A message for operators that gives the condition and its remedy.
  public var description: String {
    switch self {
    case .corrupt(let detail):
      "\(detail). A node with a gap in its log cannot acknowledge entries; replace this member "
        + "or repair its data directory"
    case .logEndsBeforeApplied(let last, let applied):
      "committed entries are missing: the state machine has applied index \(applied), but the "
        + "log ends at index \(last); replace this member or restore its log"
    case .inconsistentState(let detail) where self == .outdatedSoleVoter:
      "the data directory has lost a change of members: \(detail). If this directory has the latest "
        + "writes, stop the peers and run `raftlog recover-quorum` on it. Otherwise continue with "
        + "the members that have them, and recover one of those if none leads"
    case .inconsistentState(let detail):
      "the data directory is inconsistent: \(detail); replace this member"
    case .voteLost(let observed, let stored):
      "the hard state is stale: a peer has seen this node in term \(observed), but the stored "
        + "term is \(stored), so the node could vote twice; replace this member with "
        + "`raftlog members replace` or ClusterNode.add(_:at:replacing:)"
    case .storage(let detail):
      "storage failed: \(detail). Pending writes were not acknowledged; check the device, then "
        + "restart the node"
    case .stateMachine(let detail):
      "the state machine failed: \(detail). The log is intact; correct the cause, then "
        + "restart the node"
    case .closed: "the node was stopped"
    case .twoLeaders(let term, let first, let second):
      "nodes \(first) and \(second) are both leaders in term \(term), so a node voted twice; stop "
        + "the cluster and check for a data directory that was copied, restored or wiped"
    case .conflictBelowCommit(let index, let commit):
      "the leader's entry \(index) conflicts with a committed entry (commit index \(commit)), so "
        + "committed entries were lost; stop the cluster to prevent further loss. If the leader "
        + "runs on an old copy of its directory, restart only the other nodes"
    case .invariant(let detail):
      "Raft invariant violated: \(detail); this is a bug in raftlog"
    }
  }
}
