// StepDownReason: why a leader leads no longer, though nobody else does yet.

public import LogFormat

public enum StepDownReason: Hashable, Sendable {
  /// No majority was heard of for an election timeout.
  case quorumLost
  /// A write of its own takes longer than four election timeouts.
  case diskStalled
  /// The configuration without it is committed: `successor` is the voter that is furthest.
  case removed(successor: NodeID?)
  /// It cannot apply what is committed, and only a leader's snapshot helps.
  case entryLost(successor: NodeID)

  /// Who is asked to take over.
  var successor: NodeID? {
    switch self {
    case .quorumLost, .diskStalled: nil
    case .removed(let successor): successor
    case .entryLost(let successor): successor
    }
  }
}

extension StepDownReason: CustomStringConvertible {
  public var description: String {
    switch self {
    case .quorumLost: "no majority was heard of for an election timeout"
    case .diskStalled: "the disk takes too long for a write"
    case .removed: "it is no voter any more"
    case .entryLost: "it has lost an entry that it has to apply"
    }
  }
}
