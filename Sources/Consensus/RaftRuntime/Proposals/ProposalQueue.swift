// ProposalQueue: proposals of a node's users on their way to its loop. What comes together goes into the log together, as
// one batch with one sync: group commit.
//
// What must always hold: order is kept; whoever puts something in is answered once, and what never left the intake
// was certainly not done.

import DequeModule
package import LogBuffers
package import LogFormat
package import Raft
import Synchronization

package final class ProposalQueue: Sendable {
  /// Entries that somebody wants in the log, all of them or none. It is in one place at a time, and so answered once.
  package struct Item: ~Copyable, Sendable {
    package let payloads: [Bytes]
    package let fence: Term?
    /// Told on the loop, or at once where it is refused at the door.
    package let reply: @Sendable (RequestOutcome) -> Void
    fileprivate let bytes: Int

    package init(
      payloads: [Bytes], fence: Term? = nil, reply: @escaping @Sendable (RequestOutcome) -> Void
    ) {
      self.payloads = payloads
      self.fence = fence
      self.reply = reply
      bytes = payloads.reduce(0) { $0 + $1.count + Layout.tableRow }
    }
  }

  /// Who waits for an item of a group.
  private struct Completion: Sendable {
    let entries: Int
    let reply: @Sendable (RequestOutcome) -> Void
  }

  /// Items that are proposed as one. Each goes into its group when it comes: nobody looks at it again until it is answered.
  package struct ProposalBatch: Sendable {
    package let fence: Term?
    package private(set) var payloads: [Bytes] = []
    private var askers: [Completion] = []
    private(set) var bytes = 0
    private let counts: ProposalCounts
    /// The position of this batch in submission order, from 1.
    package let sequence: UInt64
    /// When this batch stops waiting for a leader; nil if it has not had to wait.
    fileprivate var deadline: Duration?

    fileprivate init(_ first: consuming Item, sequence: UInt64, _ counts: ProposalCounts) {
      (fence, self.sequence, self.counts) = (first.fence, sequence, counts)
      add(first)
    }

    /// Items in it.
    package var count: Int { askers.count }

    /// Takes an item if it has room for it.
    fileprivate mutating func take(_ item: inout Item?) {
      guard let new = item.take() else { return }
      if new.fence == fence, bytes + new.bytes <= ProposalQueue.groupBytesMax,
        payloads.count + new.payloads.count <= Layout.batchEntriesMax
      {
        add(new)
      } else {
        item = consume new
      }
    }

    private mutating func add(_ item: consuming Item) {
      let entries = item.payloads.count
      bytes += item.bytes
      payloads += item.payloads
      askers.append(Completion(entries: entries, reply: item.reply))
    }

    /// Tells everybody what became of theirs.
    package func resolve(_ outcome: RequestOutcome) {
      counts.count(outcome, of: payloads.count)
      guard case .done(let last) = outcome else {
        for asker in askers { asker.reply(outcome) }
        return
      }
      var index = last.index - LogIndex(payloads.count)
      for asker in askers {
        index += LogIndex(asker.entries)
        asker.reply(.done(LogPosition(term: last.term, index: index)))
      }
    }
  }

  /// What is to be proposed next.
  package enum Next {
    case group(ProposalBatch)
    /// What waits may become more.
    case gathering
    case nothing
  }

  private struct Queue {
    /// Those that take no more, and the one behind them that does.
    var full: Deque<ProposalBatch> = []
    var last: ProposalBatch?
    var lastSequence: UInt64 = 0
    /// Items in them, and what these have.
    var count = 0
    var entries = 0
    var bytes = 0
    /// True while the loop is about to look.
    var isCalled = false
    /// The loop is called when so many wait: earlier it has nothing to do for them.
    var callsAt = 1
    /// Why nothing is taken any more.
    var end: HaltReason?

    /// True while what comes next is a part of the next group.
    var mayGrow: Bool {
      full.isEmpty && count > 0 && bytes < ProposalQueue.groupBytesMax
        && entries < Layout.batchEntriesMax
    }

    mutating func add(_ new: consuming Item, _ counts: ProposalCounts) {
      count += 1
      entries += new.payloads.count
      bytes += new.bytes
      var item = Optional(new)
      last?.take(&item)
      guard let item else { return }
      if let grown = last.take() { full.append(grown) }
      lastSequence += 1
      last = ProposalBatch(item, sequence: lastSequence, counts)
    }

    mutating func next() -> ProposalBatch? {
      guard let group = full.popFirst() ?? last.take() else { return nil }
      count -= group.count
      entries -= group.payloads.count
      bytes -= group.bytes
      return group
    }
  }

  /// Bytes that may wait here.
  private static let bytesMax = 64 << 20
  /// Bytes that are proposed as one: more makes a sync no cheaper.
  private static let groupBytesMax = 1 << 20

  private let queue = Mutex(Queue())
  private let counts: ProposalCounts

  package init(_ counts: ProposalCounts) { self.counts = counts }

  /// - Returns: true if the loop has to be told to look.
  package func add(_ item: consuming Item) -> Bool {
    let bytes = item.bytes
    // Whoever takes it out has it: the queue, or nobody.
    var item = Optional(item)
    let (refusal, isNews) = queue.withLock { queue -> (RejectionReason?, Bool) in
      if let end = queue.end { return (.halted(end), false) }
      if queue.bytes > 0, queue.bytes + bytes > Self.bytesMax {
        return (.overloaded(waiting: queue.bytes, limit: Self.bytesMax, unit: .bytes), false)
      }
      queue.add(item.take()!, counts)
      let isNews = !queue.isCalled && (queue.count >= queue.callsAt || !queue.mayGrow)
      if isNews { queue.isCalled = true }
      return (nil, isNews)
    }
    if let refusal, let item { refuse(item, refusal) }
    return isNews
  }

  private func refuse(_ item: consuming Item, _ refusal: RejectionReason) {
    counts.count(.rejected(refusal), of: item.payloads.count)
    item.reply(.rejected(refusal))
  }

  /// The loop looks: whoever adds something from now on has to tell it again.
  ///
  /// - Parameter count: only once so many wait, or the next group is full; the loop looks again by itself if they do not come.
  package func isHeard(callAt count: Int = 1) {
    queue.withLock { queue in
      queue.isCalled = false
      queue.callsAt = count
    }
  }

  /// Requests that wait.
  package var count: Int { queue.withLock { $0.count } }

  /// Takes what is to be proposed next.
  ///
  /// - Parameter least: a group that can still grow stays until it has so many.
  package func next(least: Int = 1) -> Next {
    queue.withLock { queue in
      if queue.count < least, queue.mayGrow { return .gathering }
      return queue.next().map { .group($0) } ?? .nothing
    }
  }

  /// Returns a rejected batch to its original position in the queue.
  ///
  /// The queue may then exceed its limit by the size of the batches that were in flight.
  package func requeue(_ group: ProposalBatch) {
    queue.withLock { queue in
      let position = queue.full.firstIndex { $0.sequence > group.sequence }
      queue.full.insert(group, at: position ?? queue.full.endIndex)
      queue.count += group.count
      queue.entries += group.payloads.count
      queue.bytes += group.bytes
    }
  }

  /// Removes the batches that may not wait for a leader any longer.
  ///
  /// - Parameters:
  ///   - now: The current time.
  ///   - timeout: How long a batch may wait, counted from the first call that finds it queued.
  ///   - sequence: Batches that precede this sequence number are removed regardless of time.
  package func removeExpired(
    at now: Duration, timeout: Duration, orBefore sequence: UInt64
  ) -> [ProposalBatch] {
    queue.withLock { queue in
      // Close the open batch, so that later requests get deadlines of their own.
      if let open = queue.last.take() { queue.full.append(open) }
      var limit = now + timeout
      for i in queue.full.indices.reversed() {
        // A batch that was requeued late must not delay the expiry of the batches after it.
        limit = min(limit, queue.full[i].deadline ?? limit)
        queue.full[i].deadline = limit
      }
      let expired = queue.full.prefix { $0.sequence < sequence || $0.deadline! <= now }.count
      return (0..<expired).compactMap { _ in queue.next() }
    }
  }

  /// Refuses what waits, and what comes.
  package func end(_ reason: HaltReason = .closed) {
    var waiting = queue.withLock { queue in
      defer { queue = Queue(end: reason) }
      return queue
    }
    while let group = waiting.next() { group.resolve(.rejected(.halted(reason))) }
  }
}
