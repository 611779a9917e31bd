public import LogFormat
import LogStorage

/// Committed commands that a `PersistentStateMachine` applies in one transaction.
///
/// Commands that repeat an idempotency key have already been removed.
public struct CommandBatch<Command: Sendable, Output>: RandomAccessCollection, Sendable {
  /// A command, and its position and time in the log.
  public struct Element: Sendable {
    /// The command to apply.
    public let command: Command
    /// The index of the command's entry. See `CommandContext.index`.
    public let index: LogIndex
    /// The term of the leader that appended the command.
    public let term: Term
    /// The time of the command's entry. See `CommandContext.time`.
    public let time: LogTime
  }

  /// The active version for all commands in the batch. See `CommandContext.version`.
  public let version: Int
  let elements: [Element]
  let makeCheckpoint: @Sendable ([Output]) throws -> Checkpoint

  /// Always 0.
  public var startIndex: Int { 0 }
  /// The number of commands.
  public var endIndex: Int { elements.count }
  /// The command at an offset in the batch.
  public subscript(position: Int) -> Element { elements[position] }

  /// Returns the rows to save in the same transaction as the effects of the commands.
  ///
  /// If the transaction is retried, call this method again.
  ///
  /// - Parameter outputs: The outputs that `apply` will return, one for each command.
  /// - Throws: `StateError` if the number of outputs is wrong or `apply` has already returned.
  public func checkpoint(_ outputs: [Output]) throws -> Checkpoint {
    try validate(outputs)
    return try makeCheckpoint(outputs)
  }

  func validate(_ outputs: [Output]) throws(StateError) {
    guard outputs.count != count else { return }
    throw StateError(
      description: "apply produced \(outputs.count) outputs for \(count) commands; "
        + "produce one output for each command")
  }
}
