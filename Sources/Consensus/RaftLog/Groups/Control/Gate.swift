import DequeModule
import Synchronization

/// Limits how many groups start, or change their members, at the same time. A group counts for a
/// limited time, so that one that is stuck does not stop the others.
final class Gate: Sendable {
  typealias Ticket = Promise<Void, Never>

  private static let holdersMax = 8

  private let loop: any NodeHost
  private let patience: Duration
  private let state = Mutex(
    (urgent: Deque<Ticket>(), waiting: Deque<Ticket>(), holders: [Ticket]()))

  init(on loop: any NodeHost, patience: Duration) { (self.loop, self.patience) = (loop, patience) }

  /// Runs `body` when it is the ticket's turn, or at once if the ticket is already completed.
  func pass(_ ticket: Ticket = Ticket(), _ body: () async throws -> Void) async throws {
    defer { release(ticket) }
    state.withLock { $0.waiting.append(ticket) }
    admit()
    guard await ticket.resultUnlessCancelled() != nil else { throw CancellationError() }
    try await body()
  }

  func expedite(_ ticket: Ticket) { state.withLock { $0.urgent.append(ticket) } }

  private func release(_ ticket: Ticket) {
    ticket.succeed(())
    state.withLock { $0.holders.removeAll { $0 === ticket } }
    admit()
  }

  private func admit() {
    var admitted: [Ticket] = []
    state.withLock { state in
      while state.holders.count < Self.holdersMax,
        let ticket = state.urgent.popFirst() ?? state.waiting.popFirst()
      {
        guard ticket.currentResult == nil else { continue }
        state.holders.append(ticket)
        admitted.append(ticket)
      }
    }
    for ticket in admitted {
      ticket.succeed(())
      loop.execute(after: patience) { [self] in release(ticket) }
    }
  }
}

extension NodeHost {
  /// Schedules work from any thread. Returns false if the host has shut down.
  @discardableResult
  func execute(after delay: Duration, _ work: @escaping @Sendable () -> Void) -> Bool {
    execute { [self] in execute(at: now + delay, work) }
  }
}
