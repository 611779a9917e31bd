import HeapModule

/// A priority queue of events, ordered by time and then by insertion.
///
/// Events can be large, so they stay in fixed slots and the heap orders only small keys. The
/// generic members are inlinable so that other modules can specialize them.
package struct EventQueue<Event> {
  @usableFromInline var order = EventOrder()
  @usableFromInline var events: [Event?] = []
  @usableFromInline var freeSlots: [Int] = []

  @inlinable package init() {}

  /// The time of the earliest event.
  @inlinable package var nextTime: UInt64? { order.nextTime }

  @inlinable package mutating func add(_ event: consuming Event, at time: UInt64) {
    if let slot = freeSlots.popLast() {
      events[slot] = event
      order.insert(slot, at: time)
    } else {
      events.append(event)
      order.insert(events.count - 1, at: time)
    }
  }

  @inlinable package mutating func removeFirst() -> (time: UInt64, event: Event)? {
    guard let (time, slot) = order.removeFirst() else { return nil }
    freeSlots.append(slot)
    return (time, events[slot].take()!)
  }
}

/// The occupied slots of an `EventQueue`, in the order of their events.
@usableFromInline struct EventOrder {
  private struct Key: Comparable {
    let time: UInt64
    let sequence: UInt64
    let slot: Int

    static func < (a: Key, b: Key) -> Bool { (a.time, a.sequence) < (b.time, b.sequence) }
  }

  private var heap = Heap<Key>()
  private var lastSequence: UInt64 = 0

  @usableFromInline init() {}

  @usableFromInline var nextTime: UInt64? { heap.min?.time }

  @usableFromInline mutating func insert(_ slot: Int, at time: UInt64) {
    lastSequence += 1
    heap.insert(Key(time: time, sequence: lastSequence, slot: slot))
  }

  @usableFromInline mutating func removeFirst() -> (time: UInt64, slot: Int)? {
    heap.popMin().map { ($0.time, $0.slot) }
  }
}
