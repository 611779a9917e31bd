package import LogIO

/// The gates in front of which threads wait for their tickets, in the order of the tickets.
package struct LatchQueue {
  private struct Entry {
    let gate: Latch
    var last: Ticket
    var waiting: Int
  }

  private var entries: [Entry] = []
  /// True when a job was taken since the last gate was made: who comes now waits for a later one.
  private var isLastShut = true

  package init() {}

  package var isEmpty: Bool { entries.isEmpty }

  /// The gate that opens when `ticket` is done.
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

  /// Nobody else joins those who are waiting already.
  package mutating func shut() { isLastShut = true }

  /// Takes out the gates to be opened: those whose tickets are all done, or all of them.
  ///
  /// - Returns: the gates, and how many threads wait in front of them.
  package mutating func takeDone(through written: Ticket) -> (gates: [Latch], waiting: Int) {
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
