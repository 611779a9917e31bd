import DequeModule
package import LogBuffers
import LogFormat
package import Raft
package import RaftNode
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
    package let options: ProposalOptions
    /// Receives the outcome. It is normally called on the event loop, but runs on a submitting
    /// thread if the proposal is rejected immediately or the host has shut down.
    package let reply: @Sendable (RequestOutcome) -> Void
    fileprivate let bytes: Int

    package init(
      payloads: [Bytes], options: ProposalOptions = ProposalOptions(),
      reply: @escaping @Sendable (RequestOutcome) -> Void
    ) {
      self.payloads = payloads
      self.options = options
      self.reply = reply
      bytes = payloads.reduce(0) { $0 + $1.count + Layout.tableRow }
    }

    /// Creates a request for one or more control entries of the same case.
    init(
      _ entries: [ControlEntry], fence: Term?, reply: @escaping @Sendable (RequestOutcome) -> Void
    ) {
      self.init(
        payloads: entries.map(\.encoded), options: entries[0].options(fence: fence), reply: reply)
    }
  }

  /// The callback and entry count of one proposal in a batch.
  private struct Completion: Sendable {
    let entryCount: Int
    let reply: @Sendable (RequestOutcome) -> Void
  }

  /// Proposals that are submitted to Raft as a unit.
  ///
  /// Each proposal is merged into its batch on arrival, so dequeuing needs no work per proposal.
  package struct ProposalBatch: Sendable {
    package private(set) var options: ProposalOptions
    package private(set) var payloads: [Bytes] = []
    private var completions: [Completion] = []
    private(set) var bytes = 0
    private let metrics: ProposalMetrics
    /// The position of this batch in submission order, from 1.
    package let sequence: UInt64
    /// When this batch stops waiting for a leader; nil if it has not had to wait.
    fileprivate var deadline: Duration?

    fileprivate init(_ first: consuming Item, sequence: UInt64, _ metrics: ProposalMetrics) {
      (options, self.sequence, self.metrics) = (first.options, sequence, metrics)
      add(first)
    }

    /// The number of proposals.
    package var count: Int { completions.count }

    /// Adds the proposal to the batch and sets `item` to nil, if the proposal fits and has the same
    /// options as the batch. Otherwise leaves both unchanged. The leader checks a condition once
    /// per batch, so conditional proposals are never merged.
    fileprivate mutating func addIfFits(_ item: inout Item?, bytesMax: Int) {
      guard let new = item.take() else { return }
      // A batch may overdraw its share of the space, which only a quarter of a step can safely do.
      let bytesMax = options.spaceUse == .deletion ? bytesMax / 4 : bytesMax
      let stateBytes = options.stateBytes + new.options.stateBytes
      if new.options.fence == options.fence, new.options.kind.rawValue == options.kind.rawValue,
        new.options.spaceUse == options.spaceUse, new.options.isSpaceShort == options.isSpaceShort,
        new.options.expectedLastIndex == nil, options.expectedLastIndex == nil,
        bytes + new.bytes + (options.isSpaceShort ? 4 * stateBytes : 0) <= bytesMax,
        payloads.count + new.payloads.count <= Layout.batchEntriesMax
      {
        options.stateBytes = stateBytes
        add(new)
      } else {
        item = consume new
      }
    }

    private mutating func add(_ item: consuming Item) {
      let entries = item.payloads.count
      bytes += item.bytes
      payloads += item.payloads
      completions.append(Completion(entryCount: entries, reply: item.reply))
    }

    /// Reports the outcome to every proposer in the batch. On success, each proposer receives the
    /// position of the last entry of its own proposal.
    package func resolve(_ outcome: RequestOutcome) {
      metrics.record(outcome, entries: payloads.count)
      guard case .done(let last) = outcome else {
        for completion in completions { completion.reply(outcome) }
        return
      }
      var index = last.index - LogIndex(payloads.count)
      for completion in completions {
        index += LogIndex(completion.entryCount)
        completion.reply(.done(LogPosition(term: last.term, index: index)))
      }
    }
  }

  package enum DequeueResult {
    case batch(ProposalBatch)
    /// The queue holds a single batch, which has fewer than `countMin` proposals and room for more.
    case accumulating
    case empty
  }

  private struct State {
    /// The size in bytes up to which proposals are merged into one batch. Beyond this size, sharing
    /// a sync gains little. A single larger proposal forms a batch of its own.
    var batchBytesMax = 0
    /// The batches that accept no more proposals. They precede `openBatch`.
    var closedBatches: Deque<ProposalBatch> = []
    var openBatch: ProposalBatch?
    var lastSequence: UInt64 = 0
    /// The number of proposals in all batches.
    var count = 0
    var entries = 0
    var bytes = 0
    /// True if a wake-up of the event loop has been requested since the last `rearm`.
    var isWakeupPending = false
    /// The number of queued proposals at which to wake the event loop.
    var wakeupThreshold = 1
    /// The reason for rejecting new proposals, once the queue is closed.
    var haltReason: HaltReason?

    /// True if the next batch to be dequeued can accept more proposals.
    var canGrow: Bool {
      closedBatches.isEmpty && count > 0 && bytes < batchBytesMax
        && entries < Layout.batchEntriesMax
    }

    mutating func add(_ new: consuming Item, _ metrics: ProposalMetrics) {
      count += 1
      entries += new.payloads.count
      bytes += new.bytes
      var item = Optional(new)
      openBatch?.addIfFits(&item, bytesMax: batchBytesMax)
      guard let item else { return }
      if let closed = openBatch.take() { closedBatches.append(closed) }
      lastSequence += 1
      openBatch = ProposalBatch(item, sequence: lastSequence, metrics)
    }

    mutating func insert(_ batch: ProposalBatch) {
      let position = closedBatches.firstIndex { $0.sequence > batch.sequence }
      closedBatches.insert(batch, at: position ?? closedBatches.endIndex)
      count += batch.count
      entries += batch.payloads.count
      bytes += batch.bytes
    }

    mutating func popFirst() -> ProposalBatch? {
      guard let batch = closedBatches.popFirst() ?? openBatch.take() else { return nil }
      count -= batch.count
      entries -= batch.payloads.count
      bytes -= batch.bytes
      return batch
    }
  }

  /// The maximum size of the queue in bytes. A proposal that would exceed it is rejected as
  /// `overloaded`, unless the queue is empty.
  private static let bytesMax = 64 << 20
  /// The memory that a proposal occupies in addition to its payloads, mainly for its callback.
  private static let overheadBytes = 320

  private let queue: Mutex<State>
  private let metrics: ProposalMetrics

  package init(_ metrics: ProposalMetrics, batchBytesMax: Int = 1 << 20) {
    self.metrics = metrics
    queue = Mutex(State(batchBytesMax: min(batchBytesMax, Layout.entryBytesMax)))
  }

  /// Queues or rejects a proposal, and returns true if the caller must wake the event loop.
  package func add(_ item: consuming Item) -> Bool {
    let bytes = item.bytes
    // A closure cannot consume a captured value, but it can move the value out of an optional.
    var item = Optional(item)
    let (rejection, needsWakeup) = queue.withLock { queue -> (RejectionReason?, Bool) in
      if let reason = queue.haltReason { return (.halted(reason), false) }
      let pending = queue.bytes + queue.count * Self.overheadBytes
      if pending > 0, pending + bytes > Self.bytesMax {
        return (.overloaded(waiting: pending, limit: Self.bytesMax, unit: .bytes), false)
      }
      queue.add(item.take()!, metrics)
      let needsWakeup =
        !queue.isWakeupPending && (queue.count >= queue.wakeupThreshold || !queue.canGrow)
      if needsWakeup { queue.isWakeupPending = true }
      return (nil, needsWakeup)
    }
    if let rejection, let item { reject(item, rejection) }
    return needsWakeup
  }

  private func reject(_ item: consuming Item, _ rejection: RejectionReason) {
    metrics.record(.rejected(rejection), entries: item.payloads.count)
    item.reply(.rejected(rejection))
  }

  /// Allows `add` to request another wake-up of the event loop. It does so once `count` proposals
  /// are queued or the oldest batch can no longer grow.
  ///
  /// If `count` is greater than 1, the caller must also set a timer, in case fewer proposals
  /// arrive.
  package func rearm(threshold count: Int = 1) {
    queue.withLock { queue in
      queue.isWakeupPending = false
      queue.wakeupThreshold = count
    }
  }

  /// The number of queued proposals.
  package var count: Int { queue.withLock { $0.count } }

  /// Removes the oldest batch, unless it has fewer than `countMin` proposals and can still grow.
  package func dequeue(countMin: Int = 1) -> DequeueResult {
    queue.withLock { queue in
      if queue.count < countMin, queue.canGrow { return .accumulating }
      return queue.popFirst().map { .batch($0) } ?? .empty
    }
  }

  /// Returns a rejected batch to its original position in the queue.
  ///
  /// The queue may then exceed its limit by the size of the batches that were in flight.
  package func requeue(_ batch: ProposalBatch) {
    queue.withLock { $0.insert(batch) }
  }

  /// Removes and returns the batches that must stop waiting for a leader.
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
      if let open = queue.openBatch.take() { queue.closedBatches.append(open) }
      var limit = now + timeout
      for i in queue.closedBatches.indices.reversed() {
        // Ensure that no batch has a later deadline than the batches behind it. Batches are removed
        // only from the front, so a requeued batch with a new deadline would otherwise keep expired
        // batches in the queue.
        limit = min(limit, queue.closedBatches[i].deadline ?? limit)
        queue.closedBatches[i].deadline = limit
      }
      let expired = queue.closedBatches.prefix { $0.sequence < sequence || $0.deadline! <= now }
        .count
      return (0..<expired).compactMap { _ in queue.popFirst() }
    }
  }

  /// Removes and returns the batches that add data and precede `sequence`.
  package func removeGrowth(before sequence: UInt64) -> [ProposalBatch] {
    queue.withLock { queue in
      var older: [ProposalBatch] = []
      while queue.closedBatches.first?.sequence ?? .max < sequence {
        older.append(queue.popFirst()!)
      }
      for batch in older where batch.options.spaceUse != .growth { queue.insert(batch) }
      return older.filter { $0.options.spaceUse == .growth }
    }
  }

  /// Rejects future proposals, but keeps the queued ones.
  func close() { queue.withLock { $0.haltReason = $0.haltReason ?? .closed } }

  /// Rejects all queued and future proposals.
  package func shutdown(_ reason: HaltReason = .closed) {
    var waiting = queue.withLock { queue in
      defer { queue = State(haltReason: reason) }
      return queue
    }
    while let batch = waiting.popFirst() { batch.resolve(.rejected(.halted(reason))) }
  }
}
