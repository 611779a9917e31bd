// EventQueue: what is going to happen, by time; of the same time, what was said first.
//
// What must always hold: a place in the heap stands for one event, and is all that moves: events are
// large, and stay where they are. What knows the type of the events is inlinable: other modules use it.

package struct EventQueue<Event> {
  @usableFromInline var places = PlaceHeap()
  @usableFromInline var events: [Event?] = []
  @usableFromInline var freeSlots: [Int] = []

  @inlinable package init() {}

  /// When the next one happens.
  @inlinable package var nextTime: UInt64? { places.first?.time }

  @inlinable package mutating func add(_ event: consuming Event, at time: UInt64) {
    places.add(keep(event), at: time)
  }

  @inlinable mutating func keep(_ event: consuming Event) -> Int {
    if let slot = freeSlots.popLast() {
      events[slot] = event
      return slot
    }
    events.append(event)
    return events.count - 1
  }

  @inlinable package mutating func removeFirst() -> (time: UInt64, event: Event)? {
    guard let first = places.removeFirst() else { return nil }
    freeSlots.append(first.slot)
    return (first.time, events[first.slot].take()!)
  }
}

/// When something happens, and where the event is.
@usableFromInline struct Place {
  @usableFromInline var time: UInt64
  var number: UInt64
  @usableFromInline var slot: Int

  func isBefore(_ other: Place) -> Bool { (time, number) < (other.time, other.number) }
}

/// Places by time.
@usableFromInline struct PlaceHeap {
  private var heap: [Place] = []
  private var lastNumber: UInt64 = 0

  @usableFromInline init() {}

  @usableFromInline var first: Place? { heap.first }

  @usableFromInline mutating func add(_ slot: Int, at time: UInt64) {
    lastNumber += 1
    heap.append(Place(time: time, number: lastNumber, slot: slot))
    var child = heap.count - 1
    while child > 0 {
      let parent = (child - 1) / 2
      guard heap[child].isBefore(heap[parent]) else { break }
      heap.swapAt(child, parent)
      child = parent
    }
  }

  @usableFromInline mutating func removeFirst() -> Place? {
    guard let first = heap.first else { return nil }
    let last = heap.removeLast()
    if !heap.isEmpty {
      heap[0] = last
      sink()
    }
    return first
  }

  private mutating func sink() {
    var parent = 0
    while true {
      var least = parent
      for child in 2 * parent + 1...2 * parent + 2
      where child < heap.count && heap[child].isBefore(heap[least]) { least = child }
      guard least != parent else { return }
      heap.swapAt(least, parent)
      parent = least
    }
  }
}
