import Dispatch
import LogBuffers
import LogFormat
import LogIO
import LogRecovery
import Synchronization
import SystemPackage

/// A suspended task or a blocked thread that is waiting for a result.
enum Waiter: Sendable {
  case task(CheckedContinuation<Result<Void, LogError>, Never>)
  case thread(ThreadWaiter)

  func finish(_ result: Result<Void, LogError>) {
    switch self {
    case .task(let continuation): continuation.resume(returning: result)
    case .thread(let waiter): waiter.finish(result)
    }
  }
}

/// Blocks a thread until a result is delivered.
final class ThreadWaiter: Sendable {
  private let parker = Parker()
  private let result = Mutex<Result<Void, LogError>?>(nil)

  func finish(_ value: Result<Void, LogError>) {
    result.withLock { $0 = value }
    parker.wake()
  }

  /// The result, or `nil` if it has not been delivered yet.
  var value: Result<Void, LogError>? { result.withLock { $0 } }

  func wait() throws(LogError) {
    while true {
      if let value { return try value.get() }
      parker.park()
    }
  }
}

/// A condition that a caller can wait for.
enum WaitCondition: Sendable {
  /// The request is written, and also synced if the sync mode requires it.
  case completed(Ticket)
  /// The request is synced.
  case durable(Ticket)
  /// The entry at this index is written, or the log has been truncated since the caller last
  /// checked. `truncations` is the truncation count that the caller saw at that time.
  case readable(LogIndex, truncations: Int)
  /// The write queue can accept more appends.
  case capacity
}

/// Runs a `LogEngine` under a mutex, executes its jobs on one thread per lane, and notifies
/// waiters.
///
/// Invariants:
/// - The mutex is never held during I/O.
/// - Only the thread that dequeued a lane's current job uses that lane's executor.
/// - Each waiter is resumed exactly once.
/// - Once stopped, the driver holds no file descriptor.
final class LogDriver: Sendable {
  struct State: ~Copyable {
    var engine: LogEngine
    var waiters = WaiterTable()
    var latches = LatchQueue()
    var failedTickets = FailedTickets()
    /// The newest snapshot, for whose successor the log leaves space. It is `(0, 0)` if the
    /// application has looked for one and found none.
    var snapshot: (index: LogIndex, bytes: Int)?
    /// Whether the writer thread will poll the engine again without being woken.
    var writerIsAwake = true
    var backgroundIsAwake = true
    /// The time at which the sleeping writer thread times out, or `nil` if it has no timeout.
    var writerWakesAt: Duration?
    /// Whether the writer's next job is blocked on the background lane.
    var writerIsBlocked = false
    var isStopping = false
    /// The number of running lane threads, plus the threads that are executing a job in
    /// `appendBlocking`.
    var activeThreads = 2
  }

  /// The wake-ups and log messages that a state change produces. They are issued after unlocking.
  fileprivate struct Notifications {
    var finished: [WaiterTable.Finished] = []
    var latches: [Latch] = []
    /// The number of tasks and threads whose wait has ended.
    var released = 0
    var latchReason = Latch.Reason.done
    var poison: LogError?
    var warnings: [StorageError] = []
    var wakesWriter = false
    var wakesBackground = false
  }

  /// Boxes a lane's executor. It needs no lock because a lane has at most one job in flight.
  private final class LaneExecutor: @unchecked Sendable {
    /// `nil` once the driver has stopped.
    var executor: DiskExecutor?

    init(_ directory: any StorageDirectory) { executor = DiskExecutor(directory: directory) }
  }

  let path: String
  /// `nil` once the driver has stopped, if the directory has a file descriptor.
  private let openDirectory: Mutex<(any StorageDirectory)?>
  let state: BargingMutex<State>
  private let lock: any DirectoryLock
  private let reporter: StorageReporter
  private let writerParker = Parker()
  private let backgroundParker = Parker()
  /// Opens when `State.activeThreads` reaches zero.
  private let idle = Latch()
  /// Opens when the directory lock has been released.
  private let stopped = Latch()
  private let writerLane: LaneExecutor
  private let backgroundLane: LaneExecutor
  /// The number of accepted appends. `GroupCommitDelay` polls it to detect new appends without
  /// locking the mutex.
  private let arrivals = Atomic<Int>(0)
  /// The tasks to run after the writer's current job, or `nil` if it accepts none.
  private let resumedTasks = Mutex<[ForwardingExecutor.Work]?>(nil)
  private let isRunningTasks = Atomic(false)

  init(
    engine: consuming sending LogEngine, directory: any StorageDirectory, lock: any DirectoryLock,
    reporter: StorageReporter
  ) {
    path = directory.path
    openDirectory = Mutex(directory)
    self.lock = lock
    self.reporter = reporter
    writerLane = LaneExecutor(directory)
    backgroundLane = LaneExecutor(directory)
    state = BargingMutex(State(engine: engine))
  }

  /// Returns the log's directory. A reader can still be behind when the log closes, and then opens
  /// the directory for each read.
  func directory() throws(LogError) -> any StorageDirectory {
    if let directory = openDirectory.withLock({ $0 }) { return directory }
    do { return try POSIXDirectory(path: path) } catch { throw LogError(error) }
  }

  // MARK: Changing the state

  /// Mutates the state under the mutex, then resumes finished waiters and wakes lanes that have
  /// work.
  ///
  /// Every engine mutation must use this method so that no wake-up is missed.
  ///
  /// - Returns: The result of `body`, and the number of waiters released.
  @discardableResult
  private func updateState<Result, Failure: Error>(
    _ body: (inout State) throws(Failure) -> Result
  ) throws(Failure) -> (result: Result, released: Int) {
    // The closure fills in this variable instead of returning the notifications. Returning them in
    // a tuple with the generic result would copy them.
    var notifications = Notifications()
    let result = try state.withLock { state throws(Failure) in
      let result = try body(&state)
      state.collectNotifications(into: &notifications)
      return result
    }
    deliver(notifications)
    return (result, notifications.released)
  }

  private func deliver(_ notifications: Notifications) {
    if let poison = notifications.poison { reporter.report(poison: poison) }
    for warning in notifications.warnings { reporter.report(warning: warning) }
    for latch in notifications.latches { latch.open(notifications.latchReason) }
    for finished in notifications.finished { finished.waiter.finish(finished.result) }
    if notifications.wakesWriter { writerParker.wake() }
    if notifications.wakesBackground { backgroundParker.wake() }
  }

  // MARK: Threads

  /// Starts both lane threads. On failure, it releases the directory lock and throws.
  func start() throws(LogError) {
    var missing = 2
    if BlockingThread.start({ [self] in runWriter() }) {
      missing -= BlockingThread.start { [self] in runBackground() } ? 2 : 1
    }
    guard missing > 0 else { return }
    for _ in 0..<missing { threadEnded() }
    stop()
    throw LogError(.storage, "\(path): cannot start the log's I/O threads")
  }

  /// The next action of a lane thread.
  private enum LaneAction {
    case job(DiskJob)
    /// Sleeps until woken, or until the timeout expires if there is one.
    case sleep(Duration?)
    case stop
  }

  private func runWriter() {
    var commitDelay = GroupCommitDelay()
    loop: while true {
      switch nextWriterAction() {
      case .job(let job):
        let start = monotonicNow()
        // Read the counter before the waiters are released and can append again.
        let (arrived, released) = execute(job, .writer) { _ in
          resumedTasks.withLock { $0 = [] }
          return arrivals.load(ordering: .relaxed)
        }
        if let tasks = resumedTasks.withLock({ $0.take() }), !tasks.isEmpty {
          isRunningTasks.store(true, ordering: .relaxed)
          for work in tasks { work() }
          isRunningTasks.store(false, ordering: .relaxed)
        }
        commitDelay.wait(
          for: released, atMost: (monotonicNow() - start) / 2, since: arrived, arrivals)
      case .sleep(let timeout):
        writerParker.park(timeout: timeout)
        state.withLock { $0.writerIsAwake = true }
      case .stop: break loop
      }
    }
    threadEnded()
  }

  /// Accepts `work` if the writer thread is completing requests.
  func runOnWriter(_ work: @escaping ForwardingExecutor.Work) -> Bool {
    resumedTasks.withLock { $0?.append(work) != nil }
  }

  private func runBackground() {
    loop: while true {
      switch nextBackgroundAction() {
      case .job(let job): execute(job, .background) { $0.writerIsBlocked = false }
      case .sleep: backgroundParker.park()
      case .stop: break loop
      }
    }
    threadEnded()
  }

  private func threadEnded() {
    let isLast = state.withLock { state in
      state.activeThreads -= 1
      return state.activeThreads == 0
    }
    if isLast { idle.open(.done) }
  }

  /// Returns the writer thread's next action.
  ///
  /// If there is no job, this method clears `writerIsAwake` before it releases the mutex. A request
  /// that arrives afterward therefore sees that the thread must be woken.
  private func nextWriterAction() -> LaneAction {
    let now = monotonicNow()
    return updateState { state in
      if state.isStopping { return .stop }
      if let job = state.nextWriterJob(now: now) { return .job(job) }
      state.writerIsAwake = false
      // If a job is in flight, a thread in `appendBlocking` is executing it. Completing that job
      // may schedule a sync marker, which the writer thread must write. The writer thread therefore
      // sleeps with a timeout and then checks whether a marker is due. This is cheaper than being
      // woken by the appending thread after each job.
      let pollTime = state.engine.isWriting ? now + state.engine.options.syncMarkerDelay : nil
      state.writerWakesAt = state.engine.deadline ?? pollTime
      return .sleep(state.writerWakesAt.map { $0 - now })
    }.result
  }

  private func nextBackgroundAction() -> LaneAction {
    let now = monotonicNow()
    return updateState { state in
      if state.isStopping { return .stop }
      if let job = state.engine.nextJob(.background, now: now) { return .job(job) }
      state.backgroundIsAwake = false
      return .sleep(nil)
    }.result
  }

  /// Executes a job without holding the mutex. Then, in one critical section, reports the result to
  /// the engine and calls `body`.
  @discardableResult
  private func execute<Result>(
    _ job: DiskJob, _ lane: Lane, then body: (inout State) -> Result
  ) -> (result: Result, released: Int) {
    let executor = lane == .writer ? writerLane : backgroundLane
    let deletion =
      lane == .writer ? executor.executor!.checkForDeletion(job.steps, now: monotonicNow()) : nil
    if let deletion { poison(afterDeletion: deletion.error) }
    let refusal = lane == .background ? checkSpace(for: job) : nil
    let failure = deletion ?? refusal ?? executor.executor!.execute(job.steps)
    let now = monotonicNow()
    return updateState { state in
      state.engine.completed(job.id, failure, now: now)
      return body(&state)
    }
  }

  /// Refuses a new segment that would take the space of a recovery or of the next snapshot. Without
  /// those, nothing could be trimmed.
  private func checkSpace(for job: DiskJob) -> StepFailure? {
    let required = state.withLock { $0.engine.requiredBytes(for: job, snapshot: $0.snapshot) }
    guard required > 0, freeBytes < required, let name = job.steps[0].fileName else { return nil }
    var error = StorageError(.allocate, path: "\(path)/\(name)", errno: .noSpace)
    error.isSpaceReserved = state.withLock { $0.snapshot != nil }
    return StepFailure(step: job.steps[0], error: error)
  }

  func checkActiveSegment() {
    let freeBytes = freeBytes
    state.withLock { $0.engine.checkActiveSegment(freeBytes: freeBytes, snapshot: $0.snapshot) }
  }

  var freeBytes: UInt64 { (try? directory().freeBytes) ?? .max }

  private func poison(afterDeletion error: StorageError) {
    let message =
      "\(error.path) was deleted or replaced while the log was open, and its entries are lost; "
      + "close the log, and restore it from a backup or create a new one"
    updateState { $0.engine.poison(LogError(.poisoned, message, storageError: error)) }
  }

  /// Stops the threads, fails the remaining waiters, and releases the files and the directory lock.
  ///
  /// Jobs in flight finish, but queued requests are abandoned.
  func stop() {
    let isFirstCall = state.withLock { state in
      defer { state.isStopping = true }
      return !state.isStopping
    }
    guard isFirstCall else {
      _ = stopped.wait()
      return
    }
    writerParker.wake()
    backgroundParker.wake()
    _ = idle.wait()
    let (waiters, latches) = state.withLock { ($0.waiters.removeAll(), $0.latches.removeAll()) }
    for latch in latches { latch.open(.recheck) }
    for waiter in waiters { waiter.finish(.failure(LogError(.closed, "the log is closed"))) }
    writerLane.executor = nil
    backgroundLane.executor = nil
    openDirectory.withLock { if $0 is POSIXDirectory { $0 = nil } }
    lock.release()
    reporter.flush()
    stopped.open(.done)
  }

  /// Stops a log that was released, possibly by a task on the writer thread, for which `stop` waits.
  func abandon() {
    guard isRunningTasks.load(ordering: .relaxed) else { return stop() }
    DispatchQueue.global().async { self.stop() }
  }

  // MARK: Requests

  /// Calls `body` with exclusive access to the engine.
  func request<Result>(
    _ body: (inout LogEngine) throws(LogError) -> Result
  ) throws(LogError) -> Result {
    try updateState { state throws(LogError) in try body(&state.engine) }.result
  }

  /// Submits a request and blocks until it completes.
  func performBlocking(_ body: (inout LogEngine) throws(LogError) -> Ticket) throws(LogError) {
    let waiter = ThreadWaiter()
    let ticket = try request(body)
    wait(.thread(waiter), for: .completed(ticket))
    do { try waiter.wait() } catch { throw failure(error, ofRequestFrom: ticket) }
  }

  /// Sets `mayHaveTakenEffect` in the error of an accepted request, unless its first part is known
  /// to have had no effect. The later parts then had none either, because they fail with it.
  func failure(_ error: LogError, ofRequestFrom ticket: Ticket) -> LogError {
    state.withLock { $0.failedTickets.hadNoEffect(ticket) } ? error : error.withUnknownOutcome
  }

  /// Queues entries for appending, or returns `nil` if the write queue is full.
  func append(_ entries: AppendArguments) throws(LogError) -> AppendReceipt? {
    try updateState { state throws(LogError) in
      let receipt = try state.enqueue(entries)
      if receipt != nil { arrivals.add(1, ordering: .relaxed) }
      return receipt
    }.result
  }

  /// The next action of a thread in `appendBlocking`.
  fileprivate enum AppenderAction {
    case finished(Result<Void, LogError>)
    /// The writer lane is idle, so the calling thread executes the job itself.
    case execute(DiskJob)
    case wait(Latch)
  }

  /// Appends entries and blocks until the request completes. If the writer thread is asleep and no
  /// job is in flight, the calling thread executes the writer jobs itself.
  func appendBlocking(_ entries: AppendArguments) throws(LogError) -> ClosedRange<LogIndex> {
    while true {
      let now = monotonicNow()
      let accepted = try updateState { state throws(LogError) -> (AppendReceipt, AppenderAction)? in
        guard let receipt = try state.enqueue(entries) else { return nil }
        arrivals.add(1, ordering: .relaxed)
        return (receipt, state.nextAction(for: receipt.ticket, now: now))
      }.result
      if let (receipt, action) = accepted {
        do {
          try runToCompletion(action, for: receipt.ticket)
        } catch {
          throw failure(error, ofRequestFrom: receipt.firstTicket)
        }
        return receipt.indices
      }
      let waiter = ThreadWaiter()
      wait(.thread(waiter), for: .capacity)
      try waiter.wait()
    }
  }

  private func runToCompletion(_ first: AppenderAction, for ticket: Ticket) throws(LogError) {
    var action = first
    while true {
      switch action {
      case .finished(let result): return try result.get()
      case .execute(let job):
        action = execute(job, .writer) { $0.nextAction(for: ticket, now: monotonicNow()) }.result
        threadEnded()
      case .wait(let latch):
        if latch.wait() == .done { return }
        action = updateState { $0.nextAction(for: ticket, now: monotonicNow()) }.result
      }
    }
  }

  // MARK: Waiting

  /// Registers a waiter, or resumes it immediately if the result is already known.
  ///
  /// - Returns: A registration to pass to `cancel`, or `nil` if the waiter was already resumed.
  @discardableResult
  func wait(_ waiter: Waiter, for condition: WaitCondition) -> WaiterTable.Registration? {
    let outcome = state.withLock {
      state -> (registration: WaiterTable.Registration?, result: Result<Void, LogError>?) in
      if let result = state.outcome(of: condition) { return (nil, result) }
      return (state.waiters.add(waiter, for: condition), nil)
    }
    if let result = outcome.result { waiter.finish(result) }
    return outcome.registration
  }

  /// Resumes a waiter with a `cancelled` error. Its request, if any, is not withdrawn.
  func cancel(_ registration: WaiterTable.Registration) {
    let waiter = state.withLock { $0.waiters.remove(registration) }
    let consequence =
      registration.isForRequest
      ? "the request may still take effect" : "the log was not modified"
    waiter?.finish(.failure(LogError(.cancelled, "the wait was cancelled; \(consequence)")))
  }
}

/// The arguments of one append.
struct AppendArguments {
  let payloads: [Bytes]
  let kind: EntryKind
  /// The term of the entries, or `nil` for the term of the last entry.
  let term: Term?
  /// The index that the first entry must get, or `nil` for any index.
  var expecting: LogIndex?
}

extension LogDriver.State {
  /// Queues all of the entries, or returns `nil` if the write queue is full.
  fileprivate mutating func enqueue(_ entries: AppendArguments) throws(LogError) -> AppendReceipt? {
    if isStopping { throw LogError(.closed, "the log is closed") }
    guard engine.hasQueueCapacity || engine.poison != nil else { return nil }
    if let expecting = entries.expecting, expecting != engine.lastIndex + 1, engine.poison == nil {
      throw LogError(
        .unexpectedIndex,
        "the next index is \(engine.lastIndex + 1), expected \(expecting): an earlier request "
          + "failed, or another caller modified the log")
    }
    engine.setTime(fromClock: LogTime(milliseconds: wallClockNow()))
    return try engine.append(entries.payloads, kind: entries.kind, term: entries.term)
  }

  fileprivate mutating func nextWriterJob(now: Duration) -> DiskJob? {
    guard let job = engine.nextJob(.writer, now: now) else {
      // If the writer lane is idle and has work, but the engine returned no job, that work is
      // blocked until a background job finishes.
      writerIsBlocked = !engine.isWriting && engine.hasWork(.writer)
      return nil
    }
    latches.endBatch()
    return job
  }

  /// Returns the next action of a thread that is waiting for `ticket` in `appendBlocking`.
  fileprivate mutating func nextAction(for ticket: Ticket, now: Duration)
    -> LogDriver.AppenderAction
  {
    if let result = outcome(of: .completed(ticket)) { return .finished(result) }
    if !writerIsAwake, let job = nextWriterJob(now: now) {
      activeThreads += 1
      return .execute(job)
    }
    // Check the outcome again, because `nextWriterJob` fails queued requests that would exceed the
    // quota.
    recordFailures()
    if let result = outcome(of: .completed(ticket)) { return .finished(result) }
    return .wait(latches.join(ticket))
  }

  private mutating func recordFailures() {
    for failure in engine.drainFailures() { failedTickets.add(failure) }
  }

  /// Collects the notifications that have become due since the last call.
  fileprivate mutating func collectNotifications(into notifications: inout LogDriver.Notifications)
  {
    notifications.warnings = engine.drainWarnings()
    recordFailures()
    let hasFailed = failedTickets.hasNewFailures
    if hasFailed { notifications.poison = engine.poison }
    notifications.finished = removeFinishedWaiters()
    failedTickets.hasNewFailures = false
    notifications.released = notifications.finished.count
    if hasFailed || engine.poison != nil {
      notifications.latches = latches.removeAll()
      notifications.latchReason = .recheck
    } else if !latches.isEmpty {
      let done = latches.removeCompleted(through: engine.writtenTicket)
      notifications.latches = done.latches
      notifications.released += done.waiting
    }
    if shouldWakeWriter {
      writerIsAwake = true
      notifications.wakesWriter = true
    }
    if !backgroundIsAwake, engine.hasWork(.background) {
      backgroundIsAwake = true
      notifications.wakesBackground = true
    }
  }

  /// Whether the writer thread is asleep and must be woken, either because it has work that is not
  /// blocked or because a deadline falls before the end of its sleep.
  ///
  /// This is `false` while a writer job is in flight. The driver checks again when the job
  /// completes.
  private var shouldWakeWriter: Bool {
    guard !writerIsAwake, !engine.isWriting else { return false }
    if engine.hasWork(.writer) { return !writerIsBlocked }
    guard let deadline = engine.deadline else { return false }
    return writerWakesAt.map { deadline < $0 } ?? true
  }
}

extension LogDriver.State {
  /// Returns the result of waiting for `condition`, or `nil` if the caller must keep waiting.
  fileprivate func outcome(of condition: WaitCondition) -> Result<Void, LogError>? {
    switch condition {
    case .completed(let ticket):
      if let error = failedTickets.error(for: ticket) { return .failure(error) }
      if ticket <= engine.writtenTicket { return .success(()) }
    case .durable(let ticket):
      if let error = failedTickets.error(for: ticket) { return .failure(error) }
      if ticket <= engine.durableTicket { return .success(()) }
    case .readable(let index, let truncations):
      if index <= engine.writtenIndex || truncations != engine.truncationCount {
        return .success(())
      }
      if engine.isClosed { return .failure(LogError(.closed, "the log is closed")) }
    case .capacity:
      if engine.hasQueueCapacity { return .success(()) }
    }
    // Check for a stopped or poisoned log last, so that a request that completed earlier is still
    // reported as successful.
    if isStopping { return .failure(LogError(.closed, "the log is closed")) }
    return engine.poison.map { .failure($0) }
  }

  /// Removes and returns the waiters whose results are known.
  mutating func removeFinishedWaiters() -> [WaiterTable.Finished] {
    guard !waiters.isEmpty else { return [] }
    // Each queue is sorted in the order in which its conditions become true, so stop at the first
    // waiter that must keep waiting.
    var finished: [WaiterTable.Finished] = []
    for queue in WaiterTable.QueueKind.allCases {
      while let condition = waiters.first(in: queue), let result = outcome(of: condition) {
        finished.append(.init(waiter: waiters.removeFirst(in: queue), result: result))
      }
    }
    guard failedTickets.hasNewFailures else { return finished }
    // Requests can fail out of order, so a new failure requires a full scan.
    var table = WaiterTable()
    swap(&table, &waiters)
    finished += table.removeFinishedWaiters { outcome(of: $0) }
    swap(&table, &waiters)
    return finished
  }
}
