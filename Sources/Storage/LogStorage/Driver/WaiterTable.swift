import LogFormat

/// The waiters of a log, in one queue per kind of `WaitCondition`.
///
/// Each queue is sorted in the order in which its conditions become true. The cost of a state
/// change therefore depends only on the number of waiters that it releases.
struct WaiterTable {
  struct Finished: Sendable {
    let waiter: Waiter
    let result: Result<Void, LogError>
  }

  enum Line: CaseIterable {
    case done, durable, readable, room
  }

  private var done = WaitQueue<Ticket, Waiter>()
  private var durable = WaitQueue<Ticket, Waiter>()
  private var readable = WaitQueue<LogIndex, Waiter>()
  /// In arrival order. All of these waiters are released together.
  private var room = WaitQueue<UInt64, Waiter>()
  private var nextNumber: UInt64 = 1
  /// The truncation count that the `readable` waiters have seen. One value is enough, because every
  /// truncation releases them all.
  private var truncations = 0

  var isEmpty: Bool { done.isEmpty && durable.isEmpty && readable.isEmpty && room.isEmpty }

  /// Identifies a waiter so that it can be cancelled.
  struct Place: Sendable {
    fileprivate let milestone: WaitCondition
    fileprivate let number: UInt64

    /// Whether the waiter is waiting for a request, which proceeds even if the wait is cancelled.
    var isOfRequest: Bool {
      switch milestone {
      case .done, .durable: true
      case .readable, .room: false
      }
    }
  }

  /// Adds a waiter and returns the registration to pass to `remove`.
  mutating func add(_ waiter: Waiter, for condition: WaitCondition) -> Place {
    let id = nextNumber
    nextNumber += 1
    switch condition {
    case .done(let ticket): done.add(waiter, for: ticket, number: id)
    case .durable(let ticket): durable.add(waiter, for: ticket, number: id)
    case .readable(let index, let truncations):
      self.truncations = truncations
      readable.add(waiter, for: index, number: id)
    case .room: room.add(waiter, for: id, number: id)
    }
    return Place(milestone: condition, number: id)
  }

  /// Returns the condition of the first waiter in `queue`.
  ///
  /// While this condition is false, a later waiter can finish only if its request fails.
  func first(in queue: Line) -> WaitCondition? {
    switch queue {
    case .done: done.firstGoal.map { .done($0) }
    case .durable: durable.firstGoal.map { .durable($0) }
    case .readable: readable.firstGoal.map { .readable($0, truncations: truncations) }
    case .room: room.isEmpty ? nil : .room
    }
  }

  mutating func removeFirst(in queue: Line) -> Waiter {
    switch queue {
    case .done: done.removeFirst()
    case .durable: durable.removeFirst()
    case .readable: readable.removeFirst()
    case .room: room.removeFirst()
    }
  }

  /// Removes the waiters of all requests for which `result` returns a value, at any queue position.
  mutating func removeRequests(
    _ result: (WaitCondition) -> Result<Void, LogError>?
  ) -> [Finished] {
    (done.removeAll { result(.done($0)) } + durable.removeAll { result(.durable($0)) })
      .map { Finished(waiter: $0.waiter, result: $0.result) }
  }

  mutating func remove(_ registration: Place) -> Waiter? {
    switch registration.milestone {
    case .done(let ticket): done.remove(registration.number, goal: ticket)
    case .durable(let ticket): durable.remove(registration.number, goal: ticket)
    case .readable(let index, _): readable.remove(registration.number, goal: index)
    case .room: room.remove(registration.number, goal: registration.number)
    }
  }

  mutating func removeAll() -> [Waiter] {
    defer { self = WaiterTable() }
    return done.waiters + durable.waiters + readable.waiters + room.waiters
  }
}
