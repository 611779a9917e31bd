public import LogFormat

/// The position and time of a committed command in the log.
public struct CommandContext: Hashable, Sendable {
  /// The index of the command's entry. It is the same on every node and increases with each
  /// command, with gaps, so it can serve as a unique ID or a fencing token.
  public let index: LogIndex
  /// The term of the leader that appended the command.
  public let term: Term
  /// The time of the command's entry. It is the same on every node, so use it instead of a clock.
  public let time: LogTime
  /// The active version. A command must have the same effect as in the program that introduced
  /// this version, because other nodes may still run that program.
  public let version: Int
  /// False if this node discards the output, so that a placeholder suffices. The value differs
  /// between nodes and must not affect the replicated state.
  package var needsOutput = true

  /// Creates a context, for example to unit-test a state machine without a cluster.
  public init(index: LogIndex, term: Term = 1, time: LogTime = .epoch, version: Int = 1) {
    self.index = index
    self.term = term
    self.time = time
    self.version = version
  }
}
