package import Raft

/// Keeps proposals queued while no leader accepts them, and decides when to propose them again.
///
/// Invariant: entries reach the log in submission order and at most once. A batch is therefore
/// retried only if it was rejected and no later batch can have been accepted. Deletions that wait for
/// space are the exception: their callers await them, so nothing depends on their order.
package struct LeaderWait {
  /// The time between two attempts.
  static let retryInterval = Duration.milliseconds(10)

  private let queue: ProposalQueue
  private let timeout: Duration
  /// The rejection that paused the queue; nil while batches may be proposed.
  private var rejection: RejectionReason?
  /// The sequence number of the latest batch that is or may be in the log.
  private var lastAccepted: UInt64 = 0

  package init(_ queue: ProposalQueue, timeout: Duration) {
    self.queue = queue
    self.timeout = timeout
  }

  /// True while the caller must call `poll` periodically instead of proposing batches.
  package var isPaused: Bool { rejection != nil }

  /// Records the outcome of a batch. If the batch was rejected because no leader could accept it,
  /// and the timeout is not zero, requeues the batch and pauses the queue.
  ///
  /// - Returns: True if the batch was requeued. Otherwise the caller must report the outcome.
  package mutating func requeueIfRetryable(
    _ batch: ProposalQueue.ProposalBatch, after outcome: RequestOutcome
  )
    -> Bool
  {
    guard case .rejected(let reason) = outcome else {
      lastAccepted = max(lastAccepted, batch.sequence)
      return false
    }
    guard timeout > .zero,
      reason == .reclaimingSpace || ReplicatedLogError(reason).code == .notLeader
    else { return false }
    rejection = reason
    queue.requeue(batch)
    return true
  }

  /// Rejects the queued batches that can no longer be retried, and resumes the queue if no batches
  /// are in flight. Does nothing unless the queue is paused.
  ///
  /// A batch cannot be retried if it has timed out, or if a later batch may already be in the log.
  /// In the second case, a retry would append the entries out of order.
  package mutating func poll(at now: Duration, hasBatchesInFlight: Bool) {
    guard let reason = rejection else { return }
    if !hasBatchesInFlight { rejection = nil }
    // A wait for space has no timeout, because the members have promised the space.
    let failed =
      reason == .reclaimingSpace
      ? queue.removeGrowth(before: lastAccepted)
      : queue.removeExpired(at: now, timeout: timeout, orBefore: lastAccepted)
    for batch in failed { batch.resolve(.rejected(reason)) }
  }
}
