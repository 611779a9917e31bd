import LogFormat
import LogStorage
import Raft
import RaftNode

/// Batches proposals, submits them to the node and routes the outcomes back to the callers.
///
/// It also tracks reads and cluster changes, which share its request IDs.
///
/// Invariants:
/// - Every request completes exactly once, at the latest in `shutdown`.
/// - Only `submit` may be called outside the event loop.
final class ProposalPipeline: @unchecked Sendable {
  private let host: any NodeHost
  private let entryBytesMax: Int
  private let queue: ProposalQueue
  private var batching = BatchingPolicy()
  private var batchTimer = TimerCoalescer()
  private var requests = PendingRequests()
  private var leaderWait: LeaderWait
  private var isRetryScheduled = false
  /// Delays rejections. Otherwise a caller that retries immediately could keep the event loop from
  /// processing the events that would let the request succeed.
  private let rejections: RetryQueue
  /// True while `proposeReadyBatches` runs. Prevents recursion, because that method steps the node
  /// and every step ends by calling it again.
  private var isProposing = false
  private var isShutDown = false
  private var areWritesStalled = false
  private var isRemoved = false

  init(_ options: ReplicatedLogOptions, host: any NodeHost) {
    self.host = host
    entryBytesMax = options.node.engine.entryBytesMax
    queue = ProposalQueue(
      ProposalMetrics(options.id, options.metrics),
      batchBytesMax: options.node.engine.proposalBatchBytesMax)
    leaderWait = LeaderWait(queue, timeout: options.leaderTimeout)
    rejections = RetryQueue(on: host, interval: .milliseconds(1))
  }

  // MARK: Proposals

  /// Queues a proposal. Thread-safe.
  func submit(_ item: consuming ProposalQueue.Item, context: some NodeContext) {
    // Validate before batching, so that an invalid proposal does not fail the rest of its batch.
    if let reason = Node.rejectionReason(
      for: item.payloads, item.options.spaceUse, entryBytesMax: entryBytesMax)
    {
      return item.reply(.rejected(reason))
    }
    guard queue.add(item) else { return }
    let isScheduled = host.execute { [self] in proposeReadyBatches(context: context) }
    if !isScheduled { queue.shutdown() }
  }

  /// Proposes as many queued batches as the batching policy allows.
  func proposeReadyBatches(context: some NodeContext) {
    guard !isProposing, !isShutDown else { return }
    isProposing = true
    defer { isProposing = false }
    while !leaderWait.isPaused {
      let (countMin, deadline): (Int, Duration?)
      switch batching.wait(at: host.now) {
      case .ready: (countMin, deadline) = (1, nil)
      case .requests(let count, let end): (countMin, deadline) = (count, end)
      case .pacing(let end):
        // Set no timer until a proposal arrives. A lone client sends none while it waits.
        queue.rearm()
        guard queue.count > 0 else { return }
        (countMin, deadline) = (.max, end)
      // Return without calling `queue.rearm`. Nothing can be proposed until a batch completes, so
      // new proposals do not need to wake the event loop.
      case .capacity: return
      }
      queue.rearm(threshold: countMin)
      guard case .batch(let batch) = queue.dequeue(countMin: countMin) else {
        if let deadline { scheduleBatch(at: deadline, context: context) }
        return
      }
      propose(batch, context: context)
    }
  }

  private func scheduleBatch(at deadline: Duration, context: some NodeContext) {
    guard batchTimer.arm(for: deadline) else { return }
    host.execute(at: deadline) { [self] in
      batchTimer.fired(for: deadline)
      proposeReadyBatches(context: context)
    }
  }

  private func propose(_ batch: ProposalQueue.ProposalBatch, context: some NodeContext) {
    // Applying the first entry verifies that the log belongs to this kind of node.
    guard context.stage.isActiveMember, context.stage.member?.node.applied != 0 else {
      return resolve(batch, .rejected(context.stage.rejection), context: context)
    }
    guard !areWritesStalled else {
      return resolve(batch, .rejected(.notLeader(hint: nil)), context: context)
    }
    batching.batchProposed(batch.count, at: host.now)
    let id = requests.register(batch, at: host.now)
    context.step(.propose(id, batch.payloads, batch.options))
  }

  /// Registers the callback for a membership change or a leadership transfer. Returns the request
  /// ID that the caller must pass to the node.
  func registerChange(_ reply: @escaping PendingRequests.OutcomeReply) -> RequestID {
    requests.register(change: reply, at: host.now)
  }

  /// Reports the outcome of a proposal, a membership change or a leadership transfer.
  func resolve(_ id: RequestID, _ outcome: RequestOutcome, context: some NodeContext) {
    if let (batch, proposedAt) = requests.removeBatch(id) {
      batching.batchCompleted(
        batch.count, proposedAt: proposedAt, queued: queue.count, at: host.now)
      resolve(batch, outcome, context: context)
    } else if let reply = requests.removeChange(id) {
      if case .rejected = outcome { rejections.add { reply(outcome) } } else { reply(outcome) }
    }
  }

  private func resolve(
    _ batch: ProposalQueue.ProposalBatch, _ outcome: RequestOutcome, context: some NodeContext
  ) {
    if !isRemoved, leaderWait.requeueIfRetryable(batch, after: outcome) {
      return scheduleRetry(context: context)
    }
    if case .rejected = outcome {
      rejections.add { batch.resolve(outcome) }
    } else {
      batch.resolve(outcome)
    }
  }

  /// Ends the wait of the writes that an outage has delayed for too long. Call this periodically.
  ///
  /// Their entries stay in the log, so the outcome is unknown. While writes are stalled, new ones
  /// are rejected instead of meeting the same fate.
  func update(_ outage: Outage?, areWritesStalled: Bool, context: some NodeContext) {
    self.areWritesStalled = areWritesStalled
    isRemoved = outage?.readiness.reason == .removed
    if let outage { abandonWrites(proposedBy: outage.cutoff, context: context) }
  }

  func abandonWrites(proposedBy time: Duration, context: some NodeContext) {
    for id in requests.writes(proposedBy: time) { resolve(id, .unknown, context: context) }
    proposeReadyBatches(context: context)
  }

  // MARK: Reads

  /// Requests the index that the state machine must reach for a read to be linearizable.
  func requestReadIndex(context: some NodeContext, _ reply: @escaping PendingRequests.IndexReply) {
    guard context.stage.isActiveMember else {
      let reason = context.stage.rejection
      return rejections.add { reply(.failure(ReplicatedLogError(reason))) }
    }
    let id = requests.register(read: reply)
    context.step(.read(id))
  }

  func completeRead(_ id: RequestID, at index: LogIndex) {
    guard let reply = requests.removeRead(id) else { return }
    reply(.success(index))
  }

  func rejectRead(_ id: RequestID, _ reason: RejectionReason) {
    guard let reply = requests.removeRead(id) else { return }
    rejections.add { reply(.failure(ReplicatedLogError(reason))) }
  }

  // MARK: Retries

  private func scheduleRetry(context: some NodeContext) {
    guard !isRetryScheduled else { return }
    isRetryScheduled = true
    host.execute(at: host.now + LeaderWait.retryInterval) { [self] in
      guard !isShutDown else { return }
      isRetryScheduled = false
      leaderWait.poll(at: host.now, hasBatchesInFlight: requests.hasBatchesInFlight)
      if leaderWait.isPaused {
        scheduleRetry(context: context)
      } else {
        proposeReadyBatches(context: context)
      }
    }
  }

  // MARK: Shutdown

  /// Rejects future proposals. Those that were submitted earlier continue.
  func close() { queue.close() }

  var hasPendingProposals: Bool { requests.hasBatchesInFlight || queue.count > 0 }

  /// Fails all pending and future requests. Proposals in flight have an unknown outcome.
  func shutdown(_ reason: HaltReason) {
    isShutDown = true
    rejections.shutdown()
    for fail in requests.removeAll() { fail() }
    queue.shutdown(reason)
  }
}
