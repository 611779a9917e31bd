import LogFormat
import LogStorage
import Raft

/// Maps the core's writes to engine tickets, and holds messages until their writes are durable.
///
/// Invariants:
/// - Writes complete in the order in which they were issued.
/// - No message is released before the write that it depends on is durable.
struct DurabilityTracker {
  /// The writes in issue order. The ticket is `nil` while a write is waiting for disk space. A
  /// write of several batches has an element for each, of which only the last has the ID.
  private var writes: [(id: WriteID?, ticket: Ticket?, last: LogIndex)] = []
  /// The position in `writes` of the first write that is not durable.
  private var head = 0
  private var held: [(after: WriteID, effect: NodeEffect)] = []
  /// The maximum number of held messages. Further messages are dropped, which Raft tolerates.
  ///
  /// The limit bounds memory use if the disk is stalled or full for hours. No byte limit is needed,
  /// because messages with entries are not held: a leader's term is already durable when it sends
  /// them.
  private static let heldMax = 4096
  /// All writes through this ID are durable.
  private var durable = WriteID(rawValue: 0)
  /// The last durable entry of the next write, if only some of its batches are durable.
  var partialIndex: LogIndex?

  /// Records a write. For an append, `last` is the index of its last entry.
  mutating func begin(_ id: WriteID?, _ ticket: Ticket?, last: LogIndex = .max) {
    writes.append((id, ticket, last))
  }

  /// Stops the pending writes from waiting for a retry of entries that the core has removed.
  mutating func truncate(after index: LogIndex) {
    for i in head..<writes.count { writes[i].last = min(writes[i].last, index) }
  }

  /// Clears the tickets of failed requests, so that their writes wait for a retry.
  mutating func markFailed(_ tickets: [ClosedRange<Ticket>]) {
    for i in head..<writes.count {
      if let ticket = writes[i].ticket, tickets.contains(where: { $0.contains(ticket) }) {
        writes[i].ticket = nil
      }
    }
  }

  /// Records that the log will match the core's through `index` once `ticket` is durable. The writes
  /// up to there then complete, so that applying their entries can free space for the others.
  mutating func markResubmitted(_ ticket: Ticket, through index: LogIndex = .max) {
    for i in head..<writes.count where writes[i].ticket == nil {
      guard writes[i].last <= index else { return }
      writes[i].ticket = ticket
    }
  }

  /// Holds a message until `write` is durable, or drops the message if `heldMax` is reached.
  ///
  /// - Returns: `false` if `write` is already durable, in which case the caller sends the message.
  mutating func hold(_ effect: NodeEffect, after write: WriteID) -> Bool {
    guard write > durable else { return false }
    if held.count < Self.heldMax { held.append((write, effect)) }
    return true
  }

  /// Completes writes in issue order, stopping at the first write that is waiting for disk space or
  /// has a ticket later than `ticket`.
  ///
  /// - Returns: The last newly completed write, or `nil` if there is none.
  mutating func complete(through ticket: Ticket) -> WriteID? {
    var last: WriteID?
    while head < writes.count, let writeTicket = writes[head].ticket, writeTicket <= ticket {
      last = writes[head].id ?? last
      partialIndex = writes[head].id == nil ? writes[head].last : nil
      head += 1
    }
    // Remove the completed writes once all have completed or more than 64 have accumulated. The
    // second condition bounds the array under sustained load, when some write is always pending.
    if head == writes.count || head > 64 {
      writes.removeFirst(head)
      head = 0
    }
    if let last { durable = last }
    return last
  }

  /// Removes and returns the held messages whose writes are durable, in their original order.
  mutating func release() -> [NodeEffect] {
    var released: [NodeEffect] = []
    held.removeAll { after, effect in
      guard after <= durable else { return false }
      released.append(effect)
      return true
    }
    return released
  }

  /// Removes and returns the held votes, which depend only on the hard state.
  mutating func releaseVotes() -> [NodeEffect] {
    let votes = held.indices {
      if case .send(let packet) = $0.effect, case .voteReply = packet.envelope.message {
        true
      } else {
        false
      }
    }
    defer { held.removeSubranges(votes) }
    return held[votes].map(\.effect)
  }

  /// Drops the held replies to earlier leaders. A retry does not write the entries that a later leader
  /// has replaced, although it completes their writes.
  mutating func dropAcknowledgements(before term: Term) {
    held.removeAll {
      guard case .send(let packet) = $0.effect, case .appendReply = packet.envelope.message
      else { return false }
      return packet.envelope.term < term
    }
  }

  /// Drops all held messages.
  mutating func dropHeldMessages() { held = [] }
}
