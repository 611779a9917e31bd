// DurabilityTracker: which request of the engine each write of the core became, and what waits for it.
//
// What must always hold: writes end in the order in which they began; nothing leaves before the write
// that it waits for.

import LogStorage
import Raft

struct DurabilityTracker {
  /// Without a ticket what the disk had no room for, until it is asked again.
  private var writes: [(id: WriteID, ticket: Ticket?)] = []
  private var head = 0
  private var held: [(after: WriteID, effect: NodeEffect)] = []
  /// The rest is lost, as messages may be: a disk may hang or have no room for hours, and is not to fill the
  /// memory too. What waits is small: no entries are sent before the term is durable.
  private static let heldMax = 4096
  /// Every write up to here is durable.
  private var durable = WriteID(rawValue: 0)

  mutating func begin(_ id: WriteID, _ ticket: Ticket?) { writes.append((id, ticket)) }

  /// The engine has refused these requests.
  mutating func refused(_ tickets: [ClosedRange<Ticket>]) {
    for i in head..<writes.count {
      if let ticket = writes[i].ticket, tickets.contains(where: { $0.contains(ticket) }) {
        writes[i].ticket = nil
      }
    }
  }

  /// Everything that was refused is done with this request.
  mutating func renew(_ ticket: Ticket) {
    for i in head..<writes.count where writes[i].ticket == nil { writes[i].ticket = ticket }
  }

  /// Keeps a message back until `write` is durable; false if it is.
  mutating func hold(_ effect: NodeEffect, after write: WriteID) -> Bool {
    guard write > durable else { return false }
    if held.count < Self.heldMax { held.append((write, effect)) }
    return true
  }

  /// Ends the writes up to a ticket.
  ///
  /// - Returns: the last write that ended; nil if none did.
  mutating func finish(through ticket: Ticket) -> WriteID? {
    var last: WriteID?
    while head < writes.count, let own = writes[head].ticket, own <= ticket {
      last = writes[head].id
      head += 1
    }
    // Under load there is always a write that is not done.
    if head == writes.count || head > 64 {
      writes.removeFirst(head)
      head = 0
    }
    if let last { durable = last }
    return last
  }

  /// What waited for writes that are durable now, in order.
  mutating func release() -> [NodeEffect] {
    var released: [NodeEffect] = []
    held.removeAll { after, effect in
      guard after <= durable else { return false }
      released.append(effect)
      return true
    }
    return released
  }

  /// What waits will wait for ever.
  mutating func giveUp() { held = [] }
}
