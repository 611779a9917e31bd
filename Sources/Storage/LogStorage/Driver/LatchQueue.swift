package import LogIO

/// The latches on which blocking appenders wait, in ticket order.
///
/// Threads that arrive between the starts of two writer jobs share a latch, so one futex call wakes
/// them all.
package struct LatchQueue {
  private struct Entry {
    let gate: Latch
    var last: Ticket
    var waiting: Int
  }

  private var entries: [Entry] = []
  /// Whether a job has started since the last latch was created. New waiters then need a new latch.
  private var isLastShut = true

  package init() {}

  package var isEmpty: Bool { entries.isEmpty }

  /// Registers a waiting thread and returns a latch that opens after `ticket` completes.
  package mutating func join(_ ticket: Ticket) -> Latch {
    if isLastShut || entries.isEmpty {
      entries.append(Entry(gate: Latch(), last: ticket, waiting: 0))
      isLastShut = false
    }
    let i = entries.count - 1
    entries[i].last = max(entries[i].last, ticket)
    entries[i].waiting += 1
    return entries[i].gate
  }

  /// Makes later waiters use a new latch.
  package mutating func shut() { isLastShut = true }

  /// Removes the latches whose tickets are all at or below `written`.
  ///
  /// - Returns: The latches to open, and the number of threads waiting on them.
  package mutating func takeDone(through written: Ticket) -> (latches: [Latch], waiting: Int) {
    guard let first = entries.first, first.last <= written else { return ([], 0) }
    let done = entries.prefix { $0.last <= written }
    defer { entries.removeFirst(done.count) }
    return (done.map(\.gate), done.reduce(0) { $0 + $1.waiting })
  }

  package mutating func takeAll() -> [Latch] {
    defer { entries = [] }
    return entries.map(\.gate)
  }
}
