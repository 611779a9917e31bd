import LogFormat
import LogStorage
import Raft

/// The retry state of a node whose disk is full.
///
/// The node retries its failed writes until they succeed. In the meantime it does not acknowledge
/// new entries, vote, campaign or accept proposals. It continues to handle messages and to apply
/// entries that are already durable.
///
/// Invariants:
/// - Entries that the engine could not write stay in the entry cache, and messages that depend on
///   them are not sent.
/// - A retry never truncates a matching entry that may be on disk in order to write it again.
enum DiskFullState {
  /// No entries are submitted to the engine until the given time.
  case waiting(until: Duration)
  /// The failed writes have been resubmitted. The disk has space again if this request succeeds.
  case asking(Ticket)

  /// The delay between a failed write and its retry.
  static let pause = Duration.milliseconds(200)

  var retry: Duration? { if case .waiting(let time) = self { time } else { nil } }
  var isWaiting: Bool { retry != nil }
}

extension Node {
  /// Schedules a retry of requests that failed for lack of space. The log remains usable.
  mutating func ranOutOfSpace(_ failure: FailedRequests) {
    writes.refused(failure.tickets)
    if shortage == nil {
      report(.fullDisk(failure.error))
      step(.hasSpace(false))
    }
    shortage = .waiting(until: now + DiskFullState.pause)
    schedule.isFull = failure.error.code == .quotaExceeded
    takeSnapshotIfDue()
    if let info = receiver.cancelInstallation(ifAffectedBy: failure) {
      step(.shipmentFailed(info.uid))
    }
  }

  /// Resubmits all unwritten entries if the retry interval has passed.
  mutating func askAgainIfDue() {
    guard let retry = shortage?.retry, retry <= now else { return }
    takeSnapshotIfDue()
    // A snapshot installation resets the log. Later entries can be written only when it is done.
    guard !receiver.isInstalling else {
      shortage = .waiting(until: now + DiskFullState.pause)
      return
    }
    let matchIndex = commonIndex
    var lastTicket: Ticket?
    if engine.lastIndex > matchIndex {
      lastTicket = request { (engine) throws(LogError) in try engine.truncate(after: matchIndex) }
    }
    lastTicket = adoptAgain(behind: matchIndex) ?? lastTicket
    for stored in tail.batches(from: engine.lastIndex + 1, through: .max, bytesMax: .max) ?? [] {
      guard let batch = checked({ () throws(FormatError) in try stored.whole() }) else { return }
      lastTicket = request { (engine) throws(LogError) in
        try engine.append(batch, from: stored.indices.lowerBound)
      }
    }
    // There was nothing to resubmit, so a sync of the earlier writes is sufficient.
    if lastTicket == nil { lastTicket = request { (engine) throws(LogError) in try engine.sync() } }
    guard let lastTicket else { return }
    writes.renew(lastTicket)
    shortage = .asking(lastTicket)
  }

  /// The last index at which the engine's log matches the core's log.
  ///
  /// Comparing terms is sufficient, by the Log Matching property (Raft paper 5.3).
  private var commonIndex: LogIndex {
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
  mutating func endShortageIfOver() {
    guard case .asking(let ticket)? = shortage, ticket <= engine.durableTicket else { return }
    shortage = nil
    schedule.isFull = false
    step(.hasSpace(true))
  }
}
