import LogFormat
import Raft

/// Assigns request IDs and holds the callbacks of the requests that the node is processing.
///
/// Callbacks are returned instead of called, because they can reenter the owner of this value.
struct PendingRequests {
  typealias OutcomeReply = @Sendable (RequestOutcome) -> Void
  typealias IndexReply = @Sendable (Result<LogIndex, ReplicatedLogError>) -> Void

  private var last: UInt64 = 0
  private var groups: [RequestID: (batch: ProposalQueue.ProposalBatch, proposedAt: Duration)] = [:]
  private var changes: [RequestID: OutcomeReply] = [:]
  private var reads: [RequestID: IndexReply] = [:]

  var hasBatchesInFlight: Bool { !groups.isEmpty }

  private mutating func newID() -> RequestID {
    last += 1
    return RequestID(rawValue: last)
  }

  mutating func begin(_ batch: ProposalQueue.ProposalBatch, at now: Duration) -> RequestID {
    let id = newID()
    groups[id] = (batch, now)
    return id
  }

  /// Registers a membership change or a leadership transfer.
  mutating func begin(change reply: @escaping OutcomeReply) -> RequestID {
    let id = newID()
    changes[id] = reply
    return id
  }

  mutating func begin(read reply: @escaping IndexReply) -> RequestID {
    let id = newID()
    reads[id] = reply
    return id
  }

  mutating func take(
    group id: RequestID
  ) -> (batch: ProposalQueue.ProposalBatch, proposedAt: Duration)? {
    groups.removeValue(forKey: id)
  }

  mutating func take(_ id: RequestID) -> OutcomeReply? {
    return changes.removeValue(forKey: id)
  }

  mutating func take(read id: RequestID) -> IndexReply? { reads.removeValue(forKey: id) }

  /// Removes all requests and returns closures that fail them. Writes have an unknown outcome.
  mutating func takeAll() -> [() -> Void] {
    defer { self = PendingRequests() }
    return groups.values.map { item in { item.batch.resolve(.unknown) } }
      + changes.values.map { reply in { reply(.unknown) } }
      + reads.values.map { reply in { reply(.failure(.stopped)) } }
  }
}
