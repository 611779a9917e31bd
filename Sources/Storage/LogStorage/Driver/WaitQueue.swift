import LogRecovery

/// A queue of waiters, sorted by the ticket or index that each is waiting for.
///
/// Waiters with the same target are in FIFO order. Reading the first target is O(1). Removing an
/// arbitrary waiter is amortized O(log n), because its slot stays in the array as a tombstone that
/// is pruned later.
///
/// Invariant: tombstones outnumber live waiters by at most 256.
package struct WaitQueue<Target: Comparable, Waiter> {
  private struct Entry {
    let target: Target
    let id: UInt64
    /// The waiter, or `nil` for a tombstone.
    var waiter: Waiter?
  }

  /// Unless the queue is empty, `entries[head]` is the first live waiter.
  private var entries: [Entry] = []
  private var head = 0
  package private(set) var count = 0

  /// The number of entries from `head` onward, including tombstones.
  package var slotCount: Int { entries.count - head }

  package init() {}

  package var isEmpty: Bool { count == 0 }

  /// Adds a waiter. Its `id` must be greater than all earlier IDs.
  package mutating func add(_ waiter: Waiter, for target: Target, id: UInt64) {
    let entry = Entry(target: target, id: id, waiter: waiter)
    count += 1
    // Fast path: targets almost always arrive in increasing order.
    guard head < entries.count, entries[entries.count - 1].target > target else {
      entries.append(entry)
      return
    }
    entries.insert(entry, at: entries[head...].partitioningIndex { $0.target > target })
  }

  /// The lowest target of any waiter.
  package var firstTarget: Target? { head < entries.count ? entries[head].target : nil }

  /// Removes the waiter with the lowest target. The queue must not be empty.
  package mutating func removeFirst() -> Waiter {
    guard head < entries.count, let waiter = takeWaiter(head) else {
      preconditionFailure("wait queue is empty")
    }
    pruneTombstones()
    return waiter
  }

  /// All live waiters, in order.
  package var waiters: [Waiter] { entries[head...].compactMap(\.waiter) }

  package mutating func remove(_ id: UInt64, target: Target) -> Waiter? {
    let i = entries[head...].partitioningIndex { ($0.target, $0.id) >= (target, id) }
    guard i < entries.count, entries[i].id == id else { return nil }
    defer { pruneTombstones() }
    return takeWaiter(i)
  }

  /// Calls `resolve` with each waiter's target, and removes the waiter if the result is not `nil`.
  ///
  /// - Returns: The removed waiters with their results.
  package mutating func removeAll<Result>(
    _ resolve: (Target) -> Result?
  ) -> [(waiter: Waiter, result: Result)] {
    var removed: [(waiter: Waiter, result: Result)] = []
    for i in head..<entries.count where entries[i].waiter != nil {
      guard let result = resolve(entries[i].target), let waiter = takeWaiter(i) else { continue }
      removed.append((waiter, result))
    }
    pruneTombstones()
    return removed
  }

  private mutating func takeWaiter(_ i: Int) -> Waiter? {
    defer { entries[i].waiter = nil }
    if entries[i].waiter != nil { count -= 1 }
    return entries[i].waiter
  }

  /// Advances `head` to the first live waiter, and compacts the array if it has too many
  /// tombstones.
  private mutating func pruneTombstones() {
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
