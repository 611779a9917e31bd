package import LogIO

/// The latches on which threads in `appendBlocking` wait, in ticket order.
///
/// A new latch is used each time a writer job starts. All threads that begin waiting before the
/// next job starts share that latch, so one futex call wakes them all.
package struct LatchQueue {
  private struct Entry {
    let latch: Latch
    var lastTicket: Ticket
    var waiterCount: Int
  }

  private var entries: [Entry] = []
  /// Whether a job has started since the last latch was created. New waiters then need a new latch.
  private var needsNewLatch = true

  package init() {}

  package var isEmpty: Bool { entries.isEmpty }

  /// Registers a waiting thread and returns the latch to wait on.
  ///
  /// The driver opens the latch when `ticket` and all other tickets that share the latch have
  /// completed. It opens the latch earlier if any request fails or the log stops.
  package mutating func join(_ ticket: Ticket) -> Latch {
    if needsNewLatch || entries.isEmpty {
      entries.append(Entry(latch: Latch(), lastTicket: ticket, waiterCount: 0))
      needsNewLatch = false
    }
    let i = entries.count - 1
    entries[i].lastTicket = max(entries[i].lastTicket, ticket)
    entries[i].waiterCount += 1
    return entries[i].latch
  }

  /// Makes later waiters use a new latch.
  package mutating func endBatch() { needsNewLatch = true }

  /// Removes the latches whose tickets are all at or below `written`.
  ///
  /// - Returns: The latches to open, and the number of threads waiting on them.
  package mutating func removeCompleted(through written: Ticket) -> (latches: [Latch], waiting: Int)
  {
    guard let first = entries.first, first.lastTicket <= written else { return ([], 0) }
    let done = entries.prefix { $0.lastTicket <= written }
    defer { entries.removeFirst(done.count) }
    return (done.map(\.latch), done.reduce(0) { $0 + $1.waiterCount })
  }

  package mutating func removeAll() -> [Latch] {
    defer { entries = [] }
    return entries.map(\.latch)
  }
}
