import LogFormat

/// The waiters of a log, in one queue per kind of `WaitCondition`.
///
/// Each queue is sorted in the order in which its conditions become true, so waiters are normally
/// released from the front. Requests can fail out of order, however, so after a failure the driver
/// checks every waiter that is waiting for a request.
struct WaiterTable {
  struct Finished: Sendable {
    let waiter: Waiter
    let result: Result<Void, LogError>
  }

  enum QueueKind: CaseIterable {
    case completed, durable, readable, capacity
  }

  private var completed = WaitQueue<Ticket, Waiter>()
  private var durable = WaitQueue<Ticket, Waiter>()
  private var readable = WaitQueue<LogIndex, Waiter>()
  /// The waiters for space in the write queue, in arrival order. They are all released together.
  private var capacity = WaitQueue<UInt64, Waiter>()
  private var nextID: UInt64 = 1
  /// The log's truncation count when the `readable` waiters were added. One value suffices, because
  /// a truncation resumes all of these waiters. The current waiters were therefore all added after
  /// the latest truncation.
  private var truncations = 0

  var isEmpty: Bool { completed.isEmpty && durable.isEmpty && readable.isEmpty && capacity.isEmpty }

  /// Identifies a waiter so that it can be cancelled.
  struct Registration: Sendable {
    fileprivate let condition: WaitCondition
    fileprivate let id: UInt64

    /// Whether the wait is for a submitted request to finish. Cancelling the wait does not cancel
    /// the request.
    var isForRequest: Bool {
      switch condition {
      case .completed, .durable: true
      case .readable, .capacity: false
      }
    }
  }

  /// Adds a waiter and returns the registration to pass to `remove`.
  mutating func add(_ waiter: Waiter, for condition: WaitCondition) -> Registration {
    let id = nextID
    nextID += 1
    switch condition {
    case .completed(let ticket): completed.add(waiter, for: ticket, id: id)
    case .durable(let ticket): durable.add(waiter, for: ticket, id: id)
    case .readable(let index, let truncations):
      self.truncations = truncations
      readable.add(waiter, for: index, id: id)
    case .capacity: capacity.add(waiter, for: id, id: id)
    }
    return Registration(condition: condition, id: id)
  }

  /// Returns the condition of the first waiter in `queue`.
  ///
  /// While this condition is false, the conditions of the later waiters in the queue are false too.
  /// Their waits can still end with an error, for example if their requests fail.
  func first(in queue: QueueKind) -> WaitCondition? {
    switch queue {
    case .completed: completed.firstTarget.map { .completed($0) }
    case .durable: durable.firstTarget.map { .durable($0) }
    case .readable: readable.firstTarget.map { .readable($0, truncations: truncations) }
    case .capacity: capacity.isEmpty ? nil : .capacity
    }
  }

  mutating func removeFirst(in queue: QueueKind) -> Waiter {
    switch queue {
    case .completed: completed.removeFirst()
    case .durable: durable.removeFirst()
    case .readable: readable.removeFirst()
    case .capacity: capacity.removeFirst()
    }
  }

  /// Scans the `completed` and `durable` queues in full, and removes each waiter for which `result`
  /// returns a value.
  mutating func removeFinishedWaiters(
    _ result: (WaitCondition) -> Result<Void, LogError>?
  ) -> [Finished] {
    (completed.removeAll { result(.completed($0)) } + durable.removeAll { result(.durable($0)) })
      .map { Finished(waiter: $0.waiter, result: $0.result) }
  }

  mutating func remove(_ registration: Registration) -> Waiter? {
    switch registration.condition {
    case .completed(let ticket): completed.remove(registration.id, target: ticket)
    case .durable(let ticket): durable.remove(registration.id, target: ticket)
    case .readable(let index, _): readable.remove(registration.id, target: index)
    case .capacity: capacity.remove(registration.id, target: registration.id)
    }
  }

  mutating func removeAll() -> [Waiter] {
    defer { self = WaiterTable() }
    return completed.waiters + durable.waiters + readable.waiters + capacity.waiters
  }
}
