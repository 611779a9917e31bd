// HaltReason: why a node takes no further part. It says what happened, and what that means for the log.

public import LogFormat

public enum HaltReason: Hashable, Sendable {
  /// Entries of the log are not what was written.
  case damaged(String)
  /// The state machine has entries that the log has lost.
  case logEndsBeforeApplied(last: LogIndex, applied: LogIndex)
  /// What the disk holds contradicts itself.
  case contradiction(String)
  /// Peers have heard this node in a later term than its disk knows: it may have voted there, for whom
  /// nobody knows.
  case voteLost(heard: Term, stored: Term)
  /// The disk refused a write or a sync: what it holds is not known any more.
  case storage(String)
  /// The state machine could not apply an entry, or take a snapshot's state.
  case stateMachine(String)
  /// It was asked to stop.
  case closed
  /// Two nodes lead in one term.
  case twoLeaders(Term, NodeID, NodeID)
  /// A leader's entry differs from one that is committed here.
  case conflictBelowCommit(LogIndex, commit: LogIndex)
  /// This node's own core has broken a rule of its own.
  case invariant(String)
}

extension HaltReason {
  /// True if a node that starts again begins where it was. Otherwise somebody has to look first: it might forget what it
  /// has acknowledged, or keep the others from finding out who did.
  public var isRestartable: Bool {
    switch self {
    case .storage, .stateMachine, .closed: true
    case .damaged, .logEndsBeforeApplied, .contradiction, .voteLost, .twoLeaders,
      .conflictBelowCommit,
      .invariant:
      false
    }
  }
}

extension HaltReason: CustomStringConvertible {
  public var description: String {
    switch self {
    case .damaged(let what):
      "\(what). A log with a gap acknowledges nothing: replace this member, or repair its directory"
    case .logEndsBeforeApplied(let last, let applied):
      "the state machine has applied entry \(applied), and the log ends at \(last): committed entries "
        + "are lost here. Replace this member, or give it back its log"
    case .contradiction(let what):
      "what this directory holds contradicts itself: \(what). Replace this member"
    case .voteLost(let heard, let stored):
      "peers have heard this node in term \(heard), and its disk knows term \(stored): it may have voted "
        + "since, and would vote again. Replace this member"
    case .storage(let fault):
      "the disk failed: \(fault). What was being written is not acknowledged; look at the device, then "
        + "start again"
    case .stateMachine(let fault):
      "the state machine failed: \(fault). Its log is whole; mend the state machine, then start again"
    case .closed: "the node was stopped"
    case .twoLeaders(let term, let one, let other):
      "nodes \(one) and \(other) both lead in term \(term): a vote was given twice. Stop the group, "
        + "and find out which directory was copied, restored or wiped"
    case .conflictBelowCommit(let index, let commit):
      "the leader's entry \(index) differs from the one that is committed here (up to \(commit)): "
        + "committed entries were lost somewhere. Stop the group before more is"
    case .invariant(let rule):
      "a rule of the protocol's own state is broken: \(rule). This is a defect of the program"
    }
  }
}
