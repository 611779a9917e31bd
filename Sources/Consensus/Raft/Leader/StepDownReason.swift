public import LogFormat

/// The reason a leader stepped down without having seen a higher term.
public enum StepDownReason: Hashable, Sendable {
  /// The leader had no contact with a quorum for an election timeout.
  case quorumLost
  /// A local write has been pending for four election timeouts, and a quorum of peers writes at
  /// least four times as fast. `successor` is the most up-to-date of those peers.
  case diskStalled(successor: NodeID)
  /// The leader's disk is full, and a quorum that includes `successor` has space.
  case diskFull(successor: NodeID)
  /// The leader committed its own removal or demotion. `successor` is the most up-to-date reachable
  /// voter, if any.
  case removed(successor: NodeID?)
  /// The leader lost a committed entry before applying it, and needs a snapshot from a new leader.
  case entryLost(successor: NodeID)
  /// The leader deleted a corrupt entry at this index after learning that it was never committed.
  case uncommittedEntryCorrupt(LogIndex)
  /// The leader learned that its storage was rolled back.
  case rolledBack
  /// The leader cannot read its log, and could not transfer leadership.
  case readsStalled

  /// The node that should receive TimeoutNow, if any.
  var successor: NodeID? {
    switch self {
    case .quorumLost, .uncommittedEntryCorrupt, .rolledBack, .readsStalled: nil
    case .removed(let successor): successor
    case .entryLost(let successor), .diskStalled(let successor), .diskFull(let successor):
      successor
    }
  }
}

extension StepDownReason: CustomStringConvertible {
  /// A short explanation for log messages.
  public var description: String {
    switch self {
    case .quorumLost: "no contact with a quorum for an election timeout"
    case .diskStalled(let successor): "a disk write stalled, and node \(successor) writes faster"
    case .uncommittedEntryCorrupt(let index):
      "entry \(index) is corrupt and was never committed, so the log was truncated before it"
    case .diskFull: "the disk is full, and other voters have space"
    case .rolledBack: "the data directory was rolled back"
    case .readsStalled: "a read of the log stalled"
    case .removed: "this node is no longer a voter"
    case .entryLost: "a committed entry was lost before it was applied"
    }
  }
}
