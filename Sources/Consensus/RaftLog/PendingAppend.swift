public import LogFormat
public import RaftRuntime

/// An append that `ReplicatedLog.enqueue` has queued.
public struct PendingAppend: Sendable {
  let node: ClusterNode
  let promise: Promise<LogPosition, ReplicatedLogError>

  /// Waits until the entries are committed, and therefore durable on a majority of the voters.
  ///
  /// Several tasks may wait. Cancelling a task ends its wait but does not cancel the append.
  ///
  /// - Returns: The index of the last entry.
  /// - Throws: The errors of `ReplicatedLog.append`, including `unknownOutcome` if the node cannot
  ///   determine whether the entries were committed.
  @discardableResult
  public func committed() async throws(ReplicatedLogError) -> LogIndex {
    do {
      return try await promise.sharedValue().index
    } catch {
      throw await node.addingCause(to: error)
    }
  }
}
