import LogFormat
import LogStorage
import Raft

/// The retry state of a node whose writes have failed for lack of space.
///
/// The node releases its headroom and retries the writes until they succeed. In the meantime it
/// does not acknowledge new entries, and it campaigns only if it is the sole voter. As the
/// leader, it rejects all proposals. It continues to handle messages and to apply committed
/// entries that are already durable. A follower that cannot free the space itself asks for a
/// snapshot that replaces its log.
///
/// Invariants:
/// - Entries that the engine could not write stay in the entry cache, and messages that depend on
///   them are not sent.
/// - A retry truncates only entries that do not match the core's log, or that a received segment
///   replaces. Other entries that are already on disk are kept.
enum DiskFullState {
  /// No entries are submitted to the engine until the given time.
  case waiting(until: Duration)
  /// The failed writes have been resubmitted. The node resumes normal operation when this ticket,
  /// the last of the resubmitted requests, is durable.
  case retrying(Ticket)

  /// The delay between a failed write and its retry.
  static let retryInterval = Duration.milliseconds(200)

  var retryDeadline: Duration? { if case .waiting(let time) = self { time } else { nil } }
  var isWaiting: Bool { retryDeadline != nil }
}

extension Node {
  /// Schedules a retry of requests that failed for lack of space. The log remains usable.
  mutating func handleDiskFull(_ failure: FailedRequests) {
    writes.markFailed(failure.tickets)
    // Requests must not wait for a cleaner whose own entry does not fit.
    let wasRetry = diskFull?.isWaiting == false
    let isStuck = wasRetry && core.roleKind == .leader && !isReclaiming
    if failure.error.code != .quotaExceeded || isStuck, !exchange(&space.hasWriteFailed, with: true)
    {
      state.report(.diskFull(failure.error))
    }
    if diskFull == nil { step(.hasSpace(false)) }
    diskFull = .waiting(until: now + DiskFullState.retryInterval)
    releaseHeadroom()
    checkSpace()
    receiver.handle(failure, applied: applied, &state)
    if wasRetry, core.roleKind == .follower, !mayFreeSpaceBySnapshot || schedule.failure == .noSpace
    {
      // A received segment is not cached, and can be replaced only as a whole.
      step(.entryLost(max(core.durableIndex + 1, state.entryCache.firstIndex - 1)))
    }
  }

  /// Resubmits all unwritten entries if the retry interval has passed.
  mutating func retryWritesIfDue() {
    guard let retry = diskFull?.retryDeadline, retry <= now else { return }
    takeSnapshotIfDue()
    // Postpone the retry during a snapshot installation. The installation resets the log, and the
    // entries after the snapshot must wait until it has finished.
    guard !receiver.isInstalling else {
      receiver.retryReset(&state)
      diskFull = .waiting(until: now + DiskFullState.retryInterval)
      return
    }
    let matchIndex = max(receiver.retryIndex(matching: engineMatchIndex), core.durableIndex)
    var lastTicket: Ticket?
    if engine.lastIndex > matchIndex {
      lastTicket = state.submit { (engine) throws(LogError) in
        try engine.truncate(after: matchIndex)
      }
    }
    if let ticket = receiver.retryAdoption(after: matchIndex, &state) {
      lastTicket = ticket
      writes.markResubmitted(ticket, through: engine.lastIndex)
    }
    let first = engine.lastIndex + 1
    for stored in state.entryCache.batches(from: first, through: .max, bytesMax: .max) ?? [] {
      let batch = state.haltingOnCorruption { () throws(FormatError) in try stored.trimmedBatch() }
      guard let batch else { return }
      lastTicket = state.submit { (engine) throws(LogError) in
        try engine.append(batch, from: stored.indices.lowerBound)
      }
      if let lastTicket { writes.markResubmitted(lastTicket, through: stored.indices.upperBound) }
    }
    // If there was nothing to resubmit, request a sync, so that the retry still has a ticket whose
    // completion ends the disk-full state.
    if lastTicket == nil {
      lastTicket = state.submit { (engine) throws(LogError) in try engine.sync() }
    }
    guard let lastTicket, state.pendingFailure == nil else { return }
    precondition(
      core.roleKind == .halted
        || core.lastPosition == LogPosition(term: engine.terms.lastTerm, index: engine.lastIndex),
      "a retry would acknowledge entries that it has not written")
    writes.markResubmitted(lastTicket)
    diskFull = .retrying(lastTicket)
  }

  /// The last index at which the engine's log matches the core's log.
  ///
  /// Comparing terms is sufficient, by the Log Matching property (Raft paper 5.3).
  private var engineMatchIndex: LogIndex {
    let (expected, written) = (core.terms, engine.terms)
    var index = core.durableIndex
    while index < min(expected.lastIndex, written.lastIndex),
      expected.term(at: index + 1) == written.term(at: index + 1)
    {
      index += 1
    }
    return index
  }

  /// Resumes normal operation if all resubmitted writes are durable.
  mutating func resumeIfRetrySucceeded() {
    guard case .retrying(let ticket)? = diskFull, ticket <= engine.durableTicket else { return }
    (diskFull, space.hasWriteFailed) = (nil, false)
    step(.hasSpace(true))
    checkSpace()
  }
}
