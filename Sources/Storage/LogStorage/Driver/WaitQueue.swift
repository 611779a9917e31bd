import LogRecovery

/// A queue of waiters, sorted by the ticket or index that each is waiting for.
///
/// Waiters with the same target are in FIFO order. Reading the first target is O(1). Removing an
/// arbitrary waiter is amortized O(log n) and leaves a tombstone.
///
/// Invariant: tombstones outnumber live waiters by at most 256.
package struct WaitQueue<Target: Comparable, Waiter> {
  private struct Entry {
    let goal: Target
    let number: UInt64
    /// The waiter, or `nil` for a tombstone.
    var waiter: Waiter?
  }

  /// Unless the queue is empty, `entries[head]` is the first live waiter.
  private var entries: [Entry] = []
  private var head = 0
  package private(set) var count = 0

  /// The number of entries from `head` onward, including tombstones.
  package var places: Int { entries.count - head }

  package init() {}

  package var isEmpty: Bool { count == 0 }

  /// Adds a waiter. Its `id` must be greater than all earlier IDs.
  package mutating func add(_ waiter: Waiter, for target: Target, number: UInt64) {
    let entry = Entry(goal: target, number: number, waiter: waiter)
    count += 1
    // Fast path: targets almost always arrive in increasing order.
    guard head < entries.count, entries[entries.count - 1].goal > target else {
      entries.append(entry)
      return
    }
    entries.insert(entry, at: entries[head...].partitioningIndex { $0.goal > target })
  }

  /// The lowest target of any waiter.
  package var firstGoal: Target? { head < entries.count ? entries[head].goal : nil }

  /// Removes the waiter with the lowest target. The queue must not be empty.
  package mutating func removeFirst() -> Waiter {
    guard head < entries.count, let waiter = take(head) else {
      preconditionFailure("wait queue is empty")
    }
    tidy()
    return waiter
  }

  /// All live waiters, in order.
  package var waiters: [Waiter] { entries[head...].compactMap(\.waiter) }

  package mutating func remove(_ id: UInt64, goal: Target) -> Waiter? {
    let i = entries[head...].partitioningIndex { ($0.goal, $0.number) >= (goal, id) }
    guard i < entries.count, entries[i].number == id else { return nil }
    defer { tidy() }
    return take(i)
  }

  /// Removes each waiter for whose target `resolve` returns a result, and returns both.
  package mutating func removeAll<Result>(
    _ resolve: (Target) -> Result?
  ) -> [(waiter: Waiter, result: Result)] {
    var removed: [(waiter: Waiter, result: Result)] = []
    for i in head..<entries.count where entries[i].waiter != nil {
      guard let result = resolve(entries[i].goal), let waiter = take(i) else { continue }
      removed.append((waiter, result))
    }
    tidy()
    return removed
  }

  private mutating func take(_ i: Int) -> Waiter? {
    defer { entries[i].waiter = nil }
    if entries[i].waiter != nil { count -= 1 }
    return entries[i].waiter
  }

  /// Advances `head` past tombstones, and compacts the array if it has too many.
  private mutating func tidy() {
    while head < entries.count, entries[head].waiter == nil { head += 1 }
    if head == entries.count {
      entries.removeAll(keepingCapacity: true)
      head = 0
    } else if entries.count - count > count + 256 {
      entries.removeAll { $0.waiter == nil }
      head = 0
    }
  }
}
