// PendingAppend: entries on their way into the log, for whoever has more to do than to wait for them.

public import LogFormat

/// Entries that `ReplicatedLog.enqueue` has taken.
public struct PendingAppend: Sendable {
  let reply: Reply<LogPosition>

  /// Waits until a majority has them on its disks. More than one task may, and one that is cancelled waits no longer.
  ///
  /// - Returns: where the last of them is.
  /// - Throws: `unknownOutcome` where nobody can say whether they are in the log.
  @discardableResult
  public func committed() async throws(ReplicatedLogError) -> LogPosition {
    try await reply.sharedValue()
  }
}
