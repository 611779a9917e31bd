import DequeModule
import Logging
import RESPKeyspace
import RaftLog

/// Enforces `maxmemory` by deciding which writes this node proposes.
///
/// A committed entry is always applied in full, so replicas cannot diverge because of their limits.
/// The decision uses the applied size of the keyspace plus an upper bound on the growth from the
/// writes in flight. A write that does not fit only because of those writes waits for them. A write
/// is rejected only after a linearizable read has confirmed that the keyspace is over the limit.
///
/// Every wait ends. Nothing is reserved for a later write while an earlier one waits, and the first
/// one waits only while something is reserved. Each write in flight ends its reservation.
///
/// Use this class only on the event loop.
final class WriteAdmission: @unchecked Sendable {
  enum Decision {
    /// Propose the first `count` requests, and pass `reservedBytes` to `release` afterwards.
    case propose(count: Int, reservedBytes: Int)
    /// Call `wait`, because earlier writes may use the remaining memory.
    case wait
    /// Read the keyspace linearizably and call `synchronize`. If the keyspace is larger than
    /// `limit`, reject the requests with at least the given growth. Otherwise decide again.
    case check(limit: Int, rejecting: WriteDemand.Growth)
  }

  private let node: ClusterNode
  private let turns: TurnScheduler
  private let logger: Logger
  /// The applied size of the keyspace. It is `nil` if the node may not have applied earlier writes,
  /// which is the case at startup and after a write with an unknown outcome.
  private var usage: KeyspaceUsage?
  private var reservedBytes = 0
  private var waiters: Deque<(batch: RequestBatch, operation: ClientOperation)> = []
  /// The value to which `reservedBytes` must fall for the first waiter. It is never negative.
  private var awaitedBytes = 0
  /// The admitted writes that are slow to apply: the number in flight, and those that wait.
  private var slow = (count: 0, waiting: Deque<() -> Void>())
  private var isResumeScheduled = false
  private var nextWarningTime = Duration.zero
  /// Until this time, writes are classified by their use of the disk. That takes parsing, and only
  /// writes of one kind share a batch, so it starts with the first rejection for lack of space.
  var spaceShortageEnd = Duration.zero
  /// When the disks were first found to be full, unless data has been added since.
  var fullSince: Duration?

  /// The highest value of the window, which is otherwise a sixteenth of the limit. The window caps
  /// `reservedBytes`. Nodes do not see each other's writes in flight, so it bounds their overshoot.
  private static let windowBytesMax = 64 << 20
  private static let slowWritesMax = 8

  init(_ node: ClusterNode, _ turns: TurnScheduler, logger: Logger) {
    (self.node, self.turns, self.logger) = (node, turns, logger)
  }

  /// Whether the size of the keyspace is known.
  var isSynchronized: Bool { usage != nil }

  /// The lowest `maxmemory`, or less if this process is short of memory.
  private var limit: Int? { node.stateBytesMax.map { min($0, usage?.bytesMax ?? .max) } }

  /// The growth that may be in flight. It is negative if the keyspace is or may be over `limit`.
  private func available(below limit: Int) -> Int {
    usage.map { min(limit - $0.bytes, limit / 16, Self.windowBytesMax) } ?? -1
  }

  func decide(_ batch: borrowing RequestBatch) -> Decision {
    decide(batch, isFirst: waiters.isEmpty)
  }

  private func decide(_ batch: borrowing RequestBatch, isFirst: Bool) -> Decision {
    guard let limit else {
      return .propose(count: batch.requests.count, reservedBytes: 0)
    }
    if isFirst, reservedBytes + batch.growthBytesMax <= available(below: limit) {
      reservedBytes += batch.growthBytesMax
      return .propose(count: batch.requests.count, reservedBytes: batch.growthBytesMax)
    }
    // As in Redis, a command is allowed if it starts within the limit, even if it ends beyond it.
    var (count, growth, hasWrite) = (0, 0, false)
    for request in batch.requests {
      let kind = batch.demand(of: request).growth
      if kind != .nothing {
        let limit = kind.limit(maxmemory: limit)
        let available = available(below: limit)
        guard isFirst, reservedBytes + growth <= available else {
          if hasWrite { break }
          if available < 0 { return .check(limit: limit, rejecting: kind) }
          if isFirst { awaitedBytes = available }
          return .wait
        }
        growth +=
          batch.requests.count == 1 ? batch.growthBytesMax : RequestBatch([request]).growthBytesMax
      }
      count += 1
      hasWrite = hasWrite || batch.isWrite(request)
    }
    reservedBytes += growth
    return .propose(count: count, reservedBytes: growth)
  }

  /// Queues a write until there is another decision for it than `wait`.
  func wait(with batch: RequestBatch, for operation: ClientOperation) {
    // Closed connections no longer pay for their batches. The first waiter defines `awaitedBytes`.
    if waiters.count.nonzeroBitCount == 1, let first = waiters.first?.operation {
      waiters.removeAll { $0.operation !== first && !$0.operation.isAwaited }
    }
    waiters.append((batch, operation))
  }

  /// Calls `propose` once few slow writes are in flight. Call `endSlowWrite` afterwards.
  ///
  /// Committing such a write is much faster than applying it, so without a limit, every replica could
  /// fall minutes behind its log.
  func beginSlowWrite(_ propose: @escaping () -> Void) {
    guard slow.count < Self.slowWritesMax else { return slow.waiting.append(propose) }
    slow.count += 1
    propose()
  }

  func endSlowWrite() {
    if let next = slow.waiting.popFirst() {
      turns.enqueue(in: .clients, next)
    } else {
      slow.count -= 1
    }
  }

  /// Ends a reservation, because its write has been applied or has failed.
  func release(_ bytes: Int, isOutcomeUnknown: Bool) {
    reservedBytes -= bytes
    if isOutcomeUnknown { usage = nil }
    if !waiters.isEmpty, reservedBytes <= awaitedBytes { scheduleResume() }
  }

  private func scheduleResume() {
    guard !exchange(&isResumeScheduled, with: true) else { return }
    turns.enqueue(in: .clients) { [self] in
      isResumeScheduled = false
      resumeWaiters()
    }
  }

  private func resumeWaiters() {
    while let (batch, operation) = waiters.first {
      guard !turns.isTurnOver else { return scheduleResume() }
      let decision = operation.isAwaited ? decide(batch, isFirst: true) : nil
      if case .wait? = decision { return }
      waiters.removeFirst()
      if let decision { operation.proceed(with: batch, decision) }
    }
  }

  /// Records that a linearizable read has shown `usage` to be up to date.
  func synchronize(with usage: KeyspaceUsage, at now: Duration) {
    self.usage = usage
    guard let limit, usage.bytes > limit, now >= nextWarningTime else { return }
    nextWarningTime = now + .seconds(60)
    logger.warning(
      limit == node.stateBytesMax
        ? "rejecting writes that add data, because the keyspace exceeds the lowest maxmemory"
        : "rejecting writes that add data, because the process is near its memory limit",
      metadata: ["usedBytes": "\(usage.bytes)", "limitBytes": "\(limit)"])
  }
}
