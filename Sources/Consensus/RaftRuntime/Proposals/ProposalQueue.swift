import DequeModule
package import LogBuffers
package import LogFormat
package import Raft
import Synchronization

/// A bounded, thread-safe queue that passes proposals to the event loop in batches.
///
/// Concurrent proposals share one log write and one sync (group commit).
///
/// Invariants:
/// - Proposals keep their order, and each completes exactly once.
/// - A queued proposal is not in the log, so it is safe to report it as rejected.
package final class ProposalQueue: Sendable {
  /// A request to append entries atomically. It is noncopyable so that it cannot be queued twice.
  package struct Item: ~Copyable, Sendable {
    package let payloads: [Bytes]
    package let fence: Term?
    /// Called on the event loop, or on the submitting thread if the proposal is rejected
    /// immediately.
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

  /// The callback and entry count of one proposal in a batch.
  private struct Completion: Sendable {
    let entries: Int
    let reply: @Sendable (RequestOutcome) -> Void
  }

  /// Proposals that are submitted to Raft as a unit.
  ///
  /// Each proposal is merged into its batch on arrival, so dequeuing needs no work per proposal.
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

    fileprivate init(_ first: consuming Item, sequence: UInt64, _ metrics: ProposalCounts) {
      (fence, self.sequence, self.counts) = (first.fence, sequence, metrics)
      add(first)
    }

    /// The number of proposals.
    package var count: Int { askers.count }

    /// Moves `item` into the batch if it fits and has the same fence. Otherwise leaves it
    /// unchanged.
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

    /// Reports the outcome to every proposer, each with the position of its own last entry.
    package func resolve(_ outcome: RequestOutcome) {
      counts.count(outcome, of: payloads.count)
      guard case .done(let last) = outcome else {
        for completion in askers { completion.reply(outcome) }
        return
      }
      var index = last.index - LogIndex(payloads.count)
      for completion in askers {
        index += LogIndex(completion.entries)
        completion.reply(.done(LogPosition(term: last.term, index: index)))
      }
    }
  }

  package enum Next {
    case group(ProposalBatch)
    /// The only batch is smaller than requested and can still grow.
    case gathering
    case nothing
  }

  private struct Queue {
    /// The batches that accept no more proposals. They precede `openBatch`.
    var full: Deque<ProposalBatch> = []
    var last: ProposalBatch?
    var lastSequence: UInt64 = 0
    /// The number of proposals in all batches.
    var count = 0
    var entries = 0
    var bytes = 0
    /// True if a wake-up of the event loop has been requested since the last `rearm`.
    var isCalled = false
    /// The number of queued proposals at which to wake the event loop.
    var callsAt = 1
    /// The reason for rejecting all proposals, once the queue has shut down.
    var end: HaltReason?

    /// True if the next batch to be dequeued can accept more proposals.
    var mayGrow: Bool {
      full.isEmpty && count > 0 && bytes < ProposalQueue.groupBytesMax
        && entries < Layout.batchEntriesMax
    }

    mutating func add(_ new: consuming Item, _ metrics: ProposalCounts) {
      count += 1
      entries += new.payloads.count
      bytes += new.bytes
      var item = Optional(new)
      last?.take(&item)
      guard let item else { return }
      if let closed = last.take() { full.append(closed) }
      lastSequence += 1
      last = ProposalBatch(item, sequence: lastSequence, metrics)
    }

    mutating func next() -> ProposalBatch? {
      guard let batch = full.popFirst() ?? last.take() else { return nil }
      count -= batch.count
      entries -= batch.payloads.count
      bytes -= batch.bytes
      return batch
    }
  }

  /// The queue size in bytes above which proposals are rejected as `overloaded`.
  private static let bytesMax = 64 << 20
  /// The size limit for merging proposals. Larger batches do not amortize a sync any further.
  private static let groupBytesMax = 1 << 20

  private let queue = Mutex(Queue())
  private let counts: ProposalCounts

  package init(_ metrics: ProposalCounts) { self.counts = metrics }

  /// Queues or rejects a proposal, and returns true if the caller must wake the event loop.
  package func add(_ item: consuming Item) -> Bool {
    let bytes = item.bytes
    // A closure cannot consume a captured value, but it can move the value out of an optional.
    var item = Optional(item)
    let (rejection, needsWakeup) = queue.withLock { queue -> (RejectionReason?, Bool) in
      if let reason = queue.end { return (.halted(reason), false) }
      if queue.bytes > 0, queue.bytes + bytes > Self.bytesMax {
        return (.overloaded(waiting: queue.bytes, limit: Self.bytesMax, unit: .bytes), false)
      }
      queue.add(item.take()!, counts)
      let needsWakeup = !queue.isCalled && (queue.count >= queue.callsAt || !queue.mayGrow)
      if needsWakeup { queue.isCalled = true }
      return (nil, needsWakeup)
    }
    if let rejection, let item { refuse(item, rejection) }
    return needsWakeup
  }

  private func refuse(_ item: consuming Item, _ rejection: RejectionReason) {
    counts.count(.rejected(rejection), of: item.payloads.count)
    item.reply(.rejected(rejection))
  }

  /// Enables the next wake-up, which `add` requests once `count` proposals are queued or a batch is
  /// full.
  ///
  /// The event loop must set a timer in case fewer proposals arrive.
  package func isHeard(callAt count: Int = 1) {
    queue.withLock { queue in
      queue.isCalled = false
      queue.callsAt = count
    }
  }

  /// The number of queued proposals.
  package var count: Int { queue.withLock { $0.count } }

  /// Removes the oldest batch, unless it has fewer than `countMin` proposals and can still grow.
  package func next(least: Int = 1) -> Next {
    queue.withLock { queue in
      if queue.count < least, queue.mayGrow { return .gathering }
      return queue.next().map { .group($0) } ?? .nothing
    }
  }

  /// Returns a rejected batch to its original position in the queue.
  ///
  /// The queue may then exceed its limit by the size of the batches that were in flight.
  package func requeue(_ batch: ProposalBatch) {
    queue.withLock { queue in
      let position = queue.full.firstIndex { $0.sequence > batch.sequence }
      queue.full.insert(batch, at: position ?? queue.full.endIndex)
      queue.count += batch.count
      queue.entries += batch.payloads.count
      queue.bytes += batch.bytes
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

  /// Rejects all queued and future proposals.
  package func end(_ reason: HaltReason = .closed) {
    var waiting = queue.withLock { queue in
      defer { queue = Queue(end: reason) }
      return queue
    }
    while let batch = waiting.next() { batch.resolve(.rejected(.halted(reason))) }
  }
}
