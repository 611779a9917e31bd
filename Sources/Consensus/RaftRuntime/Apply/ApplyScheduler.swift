import LogFormat
import LogStorage
import Raft
import RaftNode

/// Decides when to pass committed entries and received snapshots to the state machine's lane.
///
/// Invariants:
/// - At most one batch is in flight, and each batch starts after the last applied entry.
/// - All mutable state is confined to the event loop.
final class ApplyScheduler: @unchecked Sendable {
  private enum State {
    case idle
    case applying
    /// A batch could not be read and will be retried.
    case waitingToRetry
    /// The state machine threw an error. Its state is unknown, so it receives no more entries.
    case failed
  }

  /// A batch could not be read, so the state machine is unchanged.
  private struct ReadFailure: Error { let error: LogError }

  private static let batchBytesMax = 1 << 20
  private static let readRetryDelay = Duration.seconds(1)
  /// How long a request waits for the repair of an entry that blocks the state machine.
  private static let repairWait = Duration.seconds(5)

  /// The index of the last entry that is committed and in the local log, and so may be applied.
  private(set) var target: LogIndex
  /// The first index of the most recent batch that could not be read, or 0 if there was none.
  private(set) var unreadableIndex: LogIndex = 0
  private var state = State.idle
  /// The highest index that has been passed to `expedite`. Entries up to it are applied without
  /// delay.
  private var awaitedIndex: LogIndex = 0
  /// The earliest time at which the next batch may start, unless it is expedited.
  private var nextBatchTime = Duration.zero
  /// The value of `target` when the last batch started. A limit may have ended it earlier.
  private var batchTarget: LogIndex = 0
  private var isTimerScheduled = false

  /// The minimum time between the starts of two batches, unless a local request is waiting for an
  /// unapplied entry or the last batch was full. Each batch wakes two threads, so fewer and larger
  /// batches use less CPU time.
  private let batchInterval: Duration

  let applier: Applier
  private let host: any NodeHost
  private let io: NodeIO
  private let reporter: NodeReporter
  private let context: any NodeContext
  private let timeSlice: Duration
  private let willApply: (@Sendable ([StoredBatch]) -> Void)?

  init(
    _ applier: Applier, applied: LogIndex, host: any NodeHost, io: NodeIO,
    reporter: NodeReporter, context: any NodeContext, options: NodeOptions
  ) {
    target = applied
    // A plain log serves pages without its state machine, which only tracks retention.
    batchInterval = .milliseconds(applier.kind == .log ? 10 : 3)
    self.applier = applier
    self.host = host
    self.io = io
    self.reporter = reporter
    self.context = context
    (timeSlice, willApply) = (options.applyTimeSlice, options.willApply)
  }

  /// Whether a request waits for an entry after `applied`.
  func hasWaiters(after applied: LogIndex) -> Bool { state != .failed && awaitedIndex > applied }

  func advanceTarget(to index: LogIndex) { target = max(target, index) }

  /// Exempts the entries up to `index` from the batching delay, because a request waits for them.
  func expedite(through index: LogIndex) { awaitedIndex = max(awaitedIndex, index) }

  /// Starts applying the next batch, or sets a timer if the batch is not due yet. Does nothing
  /// unless the scheduler is idle.
  func applyPendingEntries(of member: OpenMember) {
    let applied = member.node.applied
    guard state == .idle else { return }
    guard applied < target else {
      if member.node.needsStateReport { reportState(at: applied) }
      return
    }
    guard max(awaitedIndex, batchTarget) > applied || host.now >= nextBatchTime else {
      return scheduleBatch()
    }
    nextBatchTime = host.now + batchInterval
    // `entries` returns nil while a snapshot is replacing the entries.
    guard
      let source = member.node.entries(
        from: applied + 1, through: target, bytesMax: Self.batchBytesMax)
    else { return }
    (state, batchTarget) = (.applying, target)
    // Call the host directly, because `NodeIO.run` would allocate two more closures per batch.
    host.execute(on: .stateMachine) { [self] in
      let start = host.now
      let result = Result {
        let batches = try read(source)
        // The slice excludes the read, which a short batch would have to repeat.
        let end = host.now + timeSlice
        return try applier.apply(batches) { host.now >= end }
      }
      reporter.recordApply(host.now - start)
      host.execute { [self] in batchCompleted(result) }
    }
  }

  private func reportState(at index: LogIndex) {
    state = .applying
    host.execute(on: .stateMachine) { [self] in
      let result = Result { try applier.mutate { $0.summary(at: index) } }
      host.execute { [self] in batchCompleted(result) }
    }
  }

  private func scheduleBatch() {
    guard !isTimerScheduled else { return }
    isTimerScheduled = true
    host.execute(at: nextBatchTime) { [self] in
      isTimerScheduled = false
      if let member = context.stage.member { applyPendingEntries(of: member) }
    }
  }

  private func read(_ source: EntrySource) throws(ReadFailure) -> [StoredBatch] {
    do throws(LogError) {
      let batches = try io.readForApply(source, bytesMax: Self.batchBytesMax)
      willApply?(batches)
      return batches
    } catch {
      throw ReadFailure(error: error)
    }
  }

  private func batchCompleted(_ result: Result<AppliedState, any Error>) {
    switch result {
    case .success(let applied):
      state = .idle
      reporter.record(activeVersion: applier.activeVersion)
      if let retention = applied.retention { context.stage.member?.retention.update(retention) }
      context.step(
        .applied(
          applied.index, firstRetained: applied.firstRetained,
          lastDataIndex: applied.retention?.lastIndex ?? 0, liveData: applied.liveData))
    case .failure(let failure as ReadFailure): retry(after: failure.error)
    case .failure(let error): fail("\(error)")
    }
  }

  /// Schedules another attempt after a failed read. By then a snapshot may have replaced the
  /// entries, or they may have been repaired from a peer.
  private func retry(after error: LogError) {
    state = .waitingToRetry
    if error.code != .trimmed { reporter.entriesUnreadable(error) }
    if !error.isTransient, let member = context.stage.member {
      unreadableIndex = member.node.applied + 1
      context.step(.entryUnreadable(unreadableIndex, isRequired: true))
    }
    host.execute(at: host.now + Self.readRetryDelay) { [self] in
      state = .idle
      if let member = context.stage.member { applyPendingEntries(of: member) }
    }
  }

  private func fail(_ reason: String) {
    state = .failed
    context.stateMachineFailed(reason)
  }

  /// Replaces the state machine's state with a snapshot.
  func restore(_ name: SnapshotName, uid: UID, group: UID) {
    io.run(on: .stateMachine) { [applier, directory = io.retryingDirectory] _ in
      Result {
        try applier.restore(try SnapshotFile(name.description, group: group, in: directory))
      }
    } then: { [self] result in
      switch result {
      case .success:
        context.step(.snapshotRestored(uid))
        guard let status = context.stage.member?.node.status else { return }
        reporter.snapshotInstalled(at: name.index, firstIndex: status.compacted + 1)
        // The log may still end before the snapshot, so the target cannot be the snapshot's index.
        advanceTarget(to: status.applied)
      case .failure(let error): fail("\(name) cannot be restored: \(error)")
      }
    }
  }

  /// Fails each waiter whose entry comes after `target`, if its wait began at or before `time`.
  func expireWaitersForMissingEntries(since time: Duration) {
    guard awaitedIndex > target else { return }
    host.execute(on: .stateMachine) { [applier, target] in
      applier.expireWaiters(after: target, since: time)
    }
  }

  /// Fails the waiters that may never complete, if their wait began at or before `time`.
  ///
  /// A partitioned or removed node may never receive the entries after `target`. It already has the
  /// entries up to `target`, so the waiters for those entries expire only while an unreadable
  /// entry blocks the state machine, because its repair may never succeed.
  func expireWaiters(waitingSince time: Duration) {
    guard let member = context.stage.member else { return }
    let applied = member.node.applied
    let (lastReachable, time) =
      unreadableIndex > applied ? (applied, max(time, host.now - Self.repairWait)) : (target, time)
    host.execute(on: .stateMachine) { [applier] in
      applier.expireWaiters(after: lastReachable, since: time)
    }
  }
}
