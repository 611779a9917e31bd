public import LogFormat
public import RaftRuntime

/// An append that `ReplicatedLog.enqueue` has queued.
public struct PendingAppend: Sendable {
  let promise: Promise<LogPosition, ReplicatedLogError>

  /// Waits until the entries are committed, and therefore durable on a majority of the voters.
  ///
  /// Several tasks may wait. Cancelling a task ends its wait but does not cancel the append.
  ///
  /// - Returns: The position of the last entry.
  /// - Throws: The errors of `ReplicatedLog.append`, including `unknownOutcome` if the node cannot
  ///   determine whether the entries were committed.
  @discardableResult
  public func committed() async throws(ReplicatedLogError) -> LogPosition {
    try await promise.sharedValue()
  }
}
