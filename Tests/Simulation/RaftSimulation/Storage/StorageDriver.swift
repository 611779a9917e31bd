import LogBuffers
import LogFormat
import LogIO
import LogRecovery
import LogStorage
import SimulatedIO

/// A step of a storage workload: a request, an idle period or a process exit.
package enum StorageOperation: String, Sendable, CaseIterable {
  case append, batch, large, truncate, compact, hardState, idle, sync, kill, close
  /// Submits several requests. Unless the driver runs serially, most are submitted without waiting
  /// for the disk I/O of the preceding requests.
  case burst
}

/// A failed check in a simulation.
package struct SimulationFailure: Error, Sendable, CustomStringConvertible {
  package var description: String
  /// Whether the log failed to open because of an I/O error.
  var isIOErrorOnOpen = false
}

/// A log change that was submitted to the engine but is not yet durable.
private enum PendingChange {
  case append(Bytes, term: Term)
  case truncate(after: LogIndex)
  case compact(through: LogIndex)
  case reset(after: LogIndex, of: Term)

  /// Applies the change to the model. If the failure of an earlier request has put the index out of
  /// range, the model stays unchanged, because the engine will reject the change.
  func apply(to model: inout LogModel) {
    switch self {
    case .append(let payload, let term): model.append(payload, term: term)
    case .truncate(let index):
      if index >= model.firstIndex - 1, index <= model.lastIndex { model.truncate(after: index) }
    case .compact(let index):
      if index <= model.lastIndex { model.compact(through: index) }
    case .reset(let index, let term): model.reset(after: index, of: term)
    }
  }
}

/// A pending request and the expected log after it completes.
private struct PendingState {
  var model: LogModel
  let ticket: Ticket
  let change: PendingChange
  /// Whether this is an append that was submitted after compaction freed space in a full log.
  var isResumed = false
}

/// Tracks whether the log has run out of space, and whether it has been compacted since.
private enum SpaceState {
  case available, exhausted, reclaimed
}

/// Runs a `LogEngine` on a `SimulatedDisk` and checks it against a `LogModel`.
///
/// The engine is the production code. The driver replaces only its threads and clock, and executes
/// disk steps one at a time in an order that the seed determines.
final class StorageDriver {
  let disk: SimulatedDisk
  private let options: EngineOptions
  private var engine: EngineBox?
  private var random: SplitMix64
  /// Chooses between variants of a request, such as a plain or a pre-encoded append. This generator
  /// is separate so that these choices do not affect the values drawn from `random`.
  private var variantRandom: SplitMix64
  private var now: Duration = .zero
  private var writer: LaneState
  private var background: LaneState

  /// The log as of the last durable request.
  private var durable = LogModel()
  /// The requests that are not yet durable, oldest first.
  private var pendingStates: [PendingState] = []
  private var hardStates: [(state: HardState, ticket: Ticket)] = [(HardState(), 0)]
  private var payloadNumber = 0
  /// The ticket of the last truncation since the log was opened.
  private var lastTruncation: Ticket = 0
  /// The number of compactions submitted before an earlier truncation was written.
  private(set) var compactionsDuringTruncation = 0
  /// The number of repacked segments that have replaced their sources.
  private(set) var repacks = 0
  /// Whether faults are injected, so that requests may fail and the log may become poisoned.
  var expectsFailures = false
  /// Whether each request finishes its disk I/O before the next request is submitted.
  var runsSerially = false
  private(set) var isPoisoned = false
  private var spaceState = SpaceState.available
  /// The number of failures caused by a full disk or an exceeded quota.
  private(set) var outOfSpaceFailures = 0
  /// The number of appends that succeeded after compaction freed space in a full log.
  private(set) var appendsResumed = 0
  /// Called whenever `expectation` changes.
  var onExpectation: ((RecoveryExpectation) -> Void)?

  init(disk: SimulatedDisk, options: EngineOptions, seed: UInt64) {
    self.disk = disk
    self.options = options
    random = SplitMix64(seed: seed)
    variantRandom = SplitMix64(seed: ~seed)
    writer = LaneState(disk)
    background = LaneState(disk)
  }

  /// The states that recovery may produce after a crash at this moment.
  var expectation: RecoveryExpectation {
    RecoveryExpectation(
      logs: [durable] + pendingStates.map(\.model), hardStates: hardStates.map(\.state))
  }

  /// Resets the model to a log and hard state that are already durable.
  func expect(_ model: LogModel, _ hardState: HardState) {
    durable = model
    pendingStates = []
    hardStates = [(hardState, 0)]
  }

  /// The expected log after all pending requests complete.
  private var model: LogModel { pendingStates.last?.model ?? durable }

  private func expect(_ change: PendingChange, _ ticket: Ticket) {
    var state = PendingState(model: model, ticket: ticket, change: change)
    change.apply(to: &state.model)
    if case .append = change { state.isResumed = spaceState == .reclaimed }
    pendingStates.append(state)
    onExpectation?(expectation)
  }

  // MARK: Operations

  /// Performs an operation and runs some or all of the pending disk steps.
  func perform(_ operation: StorageOperation) throws(SimulationFailure) {
    if engine == nil { try open() }
    // A poisoned log rejects all requests, so restart the process instead.
    if isPoisoned { return try kill() }
    switch operation {
    case .append: try append(bytes: 40)
    case .batch:
      for _ in 0..<3 { try append(bytes: 10) }
    case .large: try append(bytes: 5000)
    case .truncate: try truncate()
    case .compact:
      // Finish pending requests first, so that there are durable entries to compact.
      try runDisk()
      if !isPoisoned { try compact() }
    case .hardState: try saveHardState()
    case .idle: now += .milliseconds(50)
    case .sync:
      try request { engine throws(LogError) in _ = try engine.sync() }
    case .burst: try burst()
    case .kill:
      // Kill the process partway through the pending disk steps.
      try runDisk(steps: Int(random.next() % 6))
      try kill()
      return
    case .close:
      try close()
      return
    }
    // Sometimes leave disk steps pending, so that the next request overlaps with this one.
    if !runsSerially, random.next() % 4 == 0 {
      try runDisk(steps: Int(random.next() % 4))
    } else {
      try runDisk()
    }
  }

  /// Submits a request to truncate the last entry and a request to append a new entry, without
  /// running their disk I/O. The truncation is skipped if there is no entry to remove.
  func requestReplacement() throws(SimulationFailure) {
    let model = self.model
    let lowest = max(model.firstIndex - 1, pendingCompactionIndex)
    if model.lastIndex > lowest { try truncate(after: model.lastIndex - 1) }
    try append(bytes: 3000)
  }

  /// Queues several pre-encoded batches, as a follower would, and then writes them together.
  func receive(batches: Int) throws(SimulationFailure) {
    for _ in 0..<batches { try append(bytes: 40, isEncoded: true) }
    try runDisk()
  }

  /// Runs one pending disk step.
  func step() throws(SimulationFailure) { try runDisk(steps: 1) }

  /// Closes and reopens the log, and checks the recovered contents.
  func finish() throws(SimulationFailure) {
    if engine != nil { try close() }
    try open()
    try runDisk()
  }

  private func request<Value>(
    _ body: (inout LogEngine) throws(LogError) -> Value
  ) throws(SimulationFailure) -> Value {
    do {
      return try body(&engine!.engine)
    } catch {
      throw SimulationFailure(description: "a valid request was rejected: \(error)")
    }
  }

  private func append(bytes: Int, isEncoded: Bool = false) throws(SimulationFailure) {
    payloadNumber += 1
    var writer = ByteWriter(capacity: bytes)
    writer.u64(random.next())
    writer.u32(UInt32(payloadNumber))
    while writer.count < bytes { writer.u8(UInt8(truncatingIfNeeded: random.next() | 1)) }
    let payload = writer.finish()
    let model = self.model
    let term = model.lastTerm + (random.next() % 3 == 0 ? 1 : 0)
    var appended: (index: LogIndex, ticket: Ticket) = (0, 0)
    let isEncoded = variantRandom.next() % 3 == 0 || isEncoded
    let skip = Int(variantRandom.next() % 3)
    try request { (engine) throws(LogError) in
      guard isEncoded else { return appended = try engine.append(payload.span, term: term) }
      let first = engine.lastIndex + 1
      let batch = Self.encodeBatch(
        payload, at: first, skip: min(skip, Int(first) - 1), term: term, group: engine.group)
      appended = (first, try engine.append(batch, from: first))
    }
    guard appended.index == model.lastIndex + 1 else {
      throw SimulationFailure(
        description: "an append after entry \(model.lastIndex) was assigned index \(appended.index)"
      )
    }
    expect(.append(payload, term: term), appended.ticket)
  }

  /// Encodes a batch as a leader would send it, with `skip` extra entries before `index`.
  private static func encodeBatch(
    _ payload: Bytes, at index: LogIndex, skip: Int, term: Term, group: UID
  ) -> Batch {
    var builder = BatchBuilder(group: group, firstIndex: index - LogIndex(skip))
    for _ in 0..<skip { builder.append(payload.span, kind: .data, term: term) }
    builder.append(payload.span, kind: .data, term: term)
    let framed = builder.finish(.none)
    guard let batch = try? Batch(framed.body) else {
      preconditionFailure("BatchBuilder produced an invalid batch")
    }
    return batch
  }

  private func truncate() throws(SimulationFailure) {
    let model = self.model
    // Do not truncate below the index of a pending compaction. The engine enforces this limit even
    // if the compaction later fails.
    let lowest = max(model.firstIndex - 1, pendingCompactionIndex)
    guard lowest <= model.lastIndex else { return }
    try truncate(after: lowest + random.next() % (model.lastIndex - lowest + 1))
  }

  private func truncate(after index: LogIndex) throws(SimulationFailure) {
    let ticket = try request { (engine) throws(LogError) in try engine.truncate(after: index) }
    lastTruncation = ticket
    expect(.truncate(after: index), ticket)
  }

  /// The highest index that a pending compaction removes, or 0 if no compaction is pending.
  private var pendingCompactionIndex: LogIndex {
    pendingStates.reduce(0) { highest, state in
      if case .compact(let index) = state.change { max(highest, index) } else { highest }
    }
  }

  private func compact() throws(SimulationFailure) {
    let model = self.model
    // After a pending truncation, the last index can be lower than the durable index.
    let last = min(engine!.engine.durableIndex, model.lastIndex)
    guard last >= model.firstIndex else { return }
    let index = model.firstIndex + random.next() % (last - model.firstIndex + 1)
    let (variant, resetVariant) = (variantRandom.next() % 6, variantRandom.next() % 3)
    if variant == 0 { return try resetLog(near: index, resetVariant) }
    if lastTruncation > engine!.engine.writtenTicket { compactionsDuringTruncation += 1 }
    let ticket = try request { (engine) throws(LogError) in try engine.compact(through: index) }
    expect(.compact(through: index), ticket)
  }

  /// Resets the log to a snapshot position and waits for completion.
  ///
  /// Depending on `variant`, the position matches an entry, conflicts with an entry's term, or is
  /// past the end of the log.
  private func resetLog(near index: LogIndex, _ variant: UInt64) throws(SimulationFailure) {
    let model = self.model
    let entry = model.entries[Int(index - model.firstIndex)]
    let position: (index: LogIndex, term: Term) =
      switch variant {
      case 0: (index, entry.term)
      case 1: (index, model.lastTerm + 1)
      default: (model.lastIndex + 3, model.lastTerm)
      }
    let ticket = try request { (engine) throws(LogError) in
      try engine.reset(after: position.index, term: position.term)
    }
    expect(.reset(after: position.index, of: position.term), ticket)
    try runDisk()
  }

  private func saveHardState() throws(SimulationFailure) {
    let last = hardStates.last!.state
    let next = HardState(
      term: last.term + random.next() % 2, vote: random.next() % 2 == 0 ? nil : random.next() % 5)
    let ticket = try request { (engine) throws(LogError) in try engine.save(next) }
    hardStates.append((next, ticket))
    onExpectation?(expectation)
  }

  private func burst() throws(SimulationFailure) {
    for _ in 0..<2 + random.next() % 4 {
      switch random.next() % 5 {
      case 0: try append(bytes: 40)
      case 1: try append(bytes: 5000)
      case 2: try truncate()
      case 3: try compact()
      default: try saveHardState()
      }
      if runsSerially { try runDisk() }
      if isPoisoned { return }
    }
  }

  private func close() throws(SimulationFailure) {
    try request { (engine) throws(LogError) in _ = try engine.close() }
    try runDisk()
    guard engine!.engine.isClosed else {
      // A poisoned log cannot close cleanly, so restart the process.
      if isPoisoned { return try kill() }
      throw SimulationFailure(description: "the log did not finish closing")
    }
    engine = nil
    resetLanes()
    if !expectsFailures { try checkCleanClose() }
  }

  /// Checks that a full scan reports no findings after a clean close.
  private func checkCleanClose() throws(SimulationFailure) {
    let findings = try disk.diagnose().findings
    guard findings.isEmpty else {
      throw SimulationFailure(description: "unexpected findings after a clean close: \(findings)")
    }
  }

  /// Kills the process and reopens the log.
  ///
  /// Unless faults are injected, completed writes must survive even if they were not synced. A
  /// power loss during the subsequent recovery may still lose the unsynced writes.
  private func kill() throws(SimulationFailure) {
    let written = expectsFailures || isPoisoned ? 0 : engine?.engine.writtenTicket ?? 0
    let supersededCount = pendingStates.prefix { $0.ticket <= written }.count
    crash()
    try open(excludingOldest: supersededCount)
  }

  /// Discards the engine and its pending jobs without changing the disk.
  func crash() {
    engine = nil
    isPoisoned = false
    resetLanes()
  }

  private func resetLanes() {
    writer = LaneState(disk)
    background = LaneState(disk)
    lastTruncation = 0
  }

  /// Recovers the log, checks it against the model and starts a new engine.
  ///
  /// - Parameter supersededCount: The number of oldest states to drop from `expectation.logs`.
  ///   Recovery must not produce these states, because they lack writes that had completed.
  private func open(excludingOldest supersededCount: Int = 0) throws(SimulationFailure) {
    let opened = try RecoveredImage.open(disk, options: options, seed: random.next())
    var possible = expectation
    possible.logs.removeFirst(supersededCount)
    try opened.check(possible, hasGarbage: false)
    expect(opened.model, opened.hardState)
    onExpectation?(expectation)
    engine = EngineBox(
      engine: LogEngine(opened.plan.opened, options: options, seed: random.next()))
  }

  // MARK: Disk I/O

  /// Runs up to `steps` disk steps, interleaving the lanes at random. Stops when both lanes are
  /// idle.
  private func runDisk(steps: Int = .max) throws(SimulationFailure) {
    var remaining = steps
    while remaining > 0 {
      for lane in Lane.allCases { startNextJob(lane) }
      // A request can fail without producing a disk job.
      try handleFailures()
      switch (writer.job == nil, background.job == nil) {
      case (true, true): return
      case (false, true): try step(.writer)
      case (true, false): try step(.background)
      case (false, false): try step(random.next() & 1 == 0 ? .writer : .background)
      }
      remaining -= 1
    }
  }

  private func startNextJob(_ lane: Lane) {
    switch lane {
    case .writer where writer.job == nil: writer.begin(engine!.engine.nextJob(.writer, now: now))
    case .background where background.job == nil:
      background.begin(engine!.engine.nextJob(.background, now: now))
    default: break
    }
  }

  private func step(_ lane: Lane) throws(SimulationFailure) {
    guard let result = lane == .writer ? writer.step() : background.step() else { return }
    let repackedBytes = engine!.engine.repackedBytes
    engine!.engine.completed(result.id, result.failure, now: now)
    if engine!.engine.repackedBytes > repackedBytes { repacks += 1 }
    try handleFailures()
    isPoisoned = engine!.engine.poison != nil
    acknowledge()
  }

  private func handleFailures() throws(SimulationFailure) {
    for failure in engine!.engine.drainFailures() {
      guard expectsFailures else {
        throw SimulationFailure(description: "a request failed: \(failure.error)")
      }
      try rollBack(failure)
    }
  }

  /// Removes failed requests from the model. If the log is poisoned, their outcome is unknown, so
  /// they stay in the expectation.
  private func rollBack(_ failure: FailedRequests) throws(SimulationFailure) {
    switch failure.error.code {
    case .poisoned: return
    case .diskFull, .quotaExceeded:
      outOfSpaceFailures += 1
      spaceState = .exhausted
    case .outOfRange where isCompactionPastEnd(failure): break
    default:
      throw SimulationFailure(description: "a request failed unexpectedly: \(failure.error)")
    }
    for tickets in failure.tickets {
      pendingStates.removeAll { tickets.contains($0.ticket) }
      if hardStates.dropFirst().contains(where: { tickets.contains($0.ticket) }) {
        throw SimulationFailure(description: "a hard state write failed without poisoning the log")
      }
    }
    // Reapply the remaining requests to the durable log.
    var model = durable
    for i in pendingStates.indices {
      pendingStates[i].change.apply(to: &model)
      pendingStates[i].model = model
    }
    onExpectation?(expectation)
  }

  /// Returns whether every failed request is a compaction past the end of the log. This happens if
  /// entries were truncated and the appends that should have replaced them failed.
  private func isCompactionPastEnd(_ failure: FailedRequests) -> Bool {
    var before = durable
    for state in pendingStates {
      if failure.tickets.contains(where: { $0.contains(state.ticket) }) {
        guard case .compact(let index) = state.change, index > before.lastIndex else {
          return false
        }
      }
      before = state.model
    }
    return true
  }

  /// Updates `expectation` for the requests that have become durable. From now on, recovery must
  /// not produce a state that lacks these requests.
  private func acknowledge() {
    let last = engine!.engine.durableTicket
    let count = pendingStates.prefix { $0.ticket <= last }.count
    for state in pendingStates.prefix(count) {
      if state.isResumed { appendsResumed += 1 }
      if case .compact = state.change, spaceState == .exhausted { spaceState = .reclaimed }
    }
    if count > 0 {
      durable = pendingStates[count - 1].model
      pendingStates.removeFirst(count)
    }
    let written = engine!.engine.writtenTicket
    while hardStates.count > 1, hardStates[1].ticket <= written { hardStates.removeFirst() }
    onExpectation?(expectation)
  }
}

/// Boxes the noncopyable engine so that it is easy to store as an optional.
private final class EngineBox {
  var engine: LogEngine

  init(engine: consuming LogEngine) { self.engine = engine }
}

/// The current job of an engine lane and its progress.
private struct LaneState: ~Copyable {
  private(set) var job: DiskJob?
  private var nextStep = 0
  private var executor: DiskExecutor

  init(_ disk: SimulatedDisk) { executor = DiskExecutor(directory: disk) }

  mutating func begin(_ job: DiskJob?) {
    self.job = job
    nextStep = 0
  }

  /// Runs the next step. Returns the result if the job completed or failed.
  mutating func step() -> (id: JobID, failure: StepFailure?)? {
    guard let job else { return nil }
    if nextStep < job.steps.count {
      do {
        try executor.run(job.steps[nextStep])
        nextStep += 1
      } catch {
        self.job = nil
        return (job.id, StepFailure(step: job.steps[nextStep], error: error))
      }
    }
    guard nextStep >= job.steps.count else { return nil }
    self.job = nil
    return (job.id, nil)
  }
}
