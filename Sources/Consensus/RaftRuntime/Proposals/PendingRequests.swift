import LogFormat
import Raft

/// Assigns request IDs and holds the callbacks of the requests that the node is processing.
///
/// This type returns callbacks to its owner instead of calling them. A callback can reenter the
/// owner, which would then access this value while it is still being mutated.
struct PendingRequests {
  typealias OutcomeReply = @Sendable (RequestOutcome) -> Void
  typealias IndexReply = @Sendable (Result<LogIndex, ReplicatedLogError>) -> Void

  private var lastID: UInt64 = 0
  private var batches: [RequestID: (batch: ProposalQueue.ProposalBatch, proposedAt: Duration)] = [:]
  private var changes: [RequestID: (reply: OutcomeReply, proposedAt: Duration)] = [:]
  private var reads: [RequestID: IndexReply] = [:]

  var hasBatchesInFlight: Bool { !batches.isEmpty }

  private mutating func newID() -> RequestID {
    lastID += 1
    return RequestID(rawValue: lastID)
  }

  mutating func register(_ batch: ProposalQueue.ProposalBatch, at now: Duration) -> RequestID {
    let id = newID()
    batches[id] = (batch, now)
    return id
  }

  /// Registers a membership change or a leadership transfer.
  mutating func register(change reply: @escaping OutcomeReply, at now: Duration) -> RequestID {
    let id = newID()
    changes[id] = (reply, now)
    return id
  }

  mutating func register(read reply: @escaping IndexReply) -> RequestID {
    let id = newID()
    reads[id] = reply
    return id
  }

  mutating func removeBatch(
    _ id: RequestID
  ) -> (batch: ProposalQueue.ProposalBatch, proposedAt: Duration)? {
    batches.removeValue(forKey: id)
  }

  mutating func removeChange(_ id: RequestID) -> OutcomeReply? {
    changes.removeValue(forKey: id)?.reply
  }

  mutating func removeRead(_ id: RequestID) -> IndexReply? { reads.removeValue(forKey: id) }

  /// Returns the batches and changes that were proposed at or before `time`, oldest first.
  func writes(proposedBy time: Duration) -> [RequestID] {
    let batches = Array(batches.filter { $0.value.proposedAt <= time }.keys)
    let changes = Array(changes.filter { $0.value.proposedAt <= time }.keys)
    return (batches + changes).sorted { $0.rawValue < $1.rawValue }
  }

  /// Removes all requests and returns closures that fail them. Proposals and cluster changes
  /// complete with an unknown outcome, and reads fail with `stopped`.
  mutating func removeAll() -> [() -> Void] {
    defer { self = PendingRequests() }
    return Self.inOrder(batches).map { item in { item.batch.resolve(.unknown) } }
      + Self.inOrder(changes).map { change in { change.reply(.unknown) } }
      + Self.inOrder(reads).map { reply in { reply(.failure(.stopped)) } }
  }

  /// Sorts requests by ID, because the order of a dictionary would make simulations irreproducible.
  private static func inOrder<Request>(_ requests: [RequestID: Request]) -> [Request] {
    requests.sorted { $0.key.rawValue < $1.key.rawValue }.map(\.value)
  }
}
