// Requests: what was asked of a node, and has no answer yet.
//
// What must always hold: each gets one, at the latest when the node is over.

import LogFormat
import Raft

struct PendingRequests {
  typealias OutcomeReply = @Sendable (RequestOutcome) -> Void
  typealias IndexReply = @Sendable (Result<LogIndex, ReplicatedLogError>) -> Void

  private var last: UInt64 = 0
  private var groups: [RequestID: (group: ProposalQueue.ProposalBatch, since: Duration)] = [:]
  private var changes: [RequestID: OutcomeReply] = [:]
  private var reads: [RequestID: IndexReply] = [:]

  var hasBatchesInFlight: Bool { !groups.isEmpty }

  private mutating func newID() -> RequestID {
    last += 1
    return RequestID(rawValue: last)
  }

  mutating func begin(_ group: ProposalQueue.ProposalBatch, at now: Duration) -> RequestID {
    let id = newID()
    groups[id] = (group, now)
    return id
  }

  /// Of a change of members, or a transfer.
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

  mutating func take(group id: RequestID) -> (group: ProposalQueue.ProposalBatch, since: Duration)?
  {
    groups.removeValue(forKey: id)
  }

  /// - Returns: what to tell, once nothing of this is being changed any more.
  mutating func take(_ id: RequestID) -> OutcomeReply? {
    return changes.removeValue(forKey: id)
  }

  mutating func take(read id: RequestID) -> IndexReply? { reads.removeValue(forKey: id) }

  /// Takes everybody who waits: what they asked for may be done, or not.
  mutating func takeAll() -> [() -> Void] {
    defer { self = PendingRequests() }
    return groups.values.map { item in { item.group.resolve(.unknown) } }
      + changes.values.map { reply in { reply(.unknown) } }
      + reads.values.map { reply in { reply(.failure(.stopped)) } }
  }
}
