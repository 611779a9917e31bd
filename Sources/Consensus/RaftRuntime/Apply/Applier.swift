import LogBuffers
package import LogFormat
import LogRecovery
package import LogStorage
import Raft
package import RaftNode
import Synchronization

/// Applies committed entries to a `ReplicaState` and completes the requests that wait for them.
///
/// Invariants:
/// - All mutable state is confined to the state machine's lane.
/// - Each entry is applied once, in log order, and each waiter completes exactly once.
/// - A state that throws during a mutation is discarded, because its contents are unknown.
package final class Applier: @unchecked Sendable {
  /// The uncompressed size after which a batch is finished, even if more entries have been read.
  private static let batchBytesMax = 1 << 20

  /// A state at the entry of a comparison.
  struct DigestCapture {
    let applied: AppliedState
    let supportedVersion: Int
    let digest: StateDigest
  }

  typealias DigestHandler = @Sendable (Result<DigestCapture, any Error>) -> Void

  /// Every version costs a new cluster one migration, so a date must not serve as a version.
  private static let versionMax = 10_000

  package let kind: ReplicaKind
  package let supportedVersion: Int
  /// See `ReplicaState.hasInitialState`.
  let hasInitialState: Bool
  /// Nil after a failure or a shutdown.
  private var state: (any ReplicaState)?
  private var applied: LogIndex = 0
  /// The time of the entry at `applied`, unless a database had applied it before the node started.
  package private(set) var appliedTime: LogTime?
  private var proposers: [LogIndex: AnyProposalWaiter] = [:]
  /// The highest index for which a proposer has been registered. Entries after this index have no
  /// proposer, so they are applied without a lookup in `proposers`.
  private var lastAwaitedIndex: LogIndex = 0
  /// The readers that wait for an entry.
  private var readers: [AnyReadWaiter] = []
  let readyReaders = ReadQueue()
  private let startedIndex = Atomic<LogIndex>(0)
  private let digestHandlers = Mutex<[UInt64: DigestHandler]>([:])
  private let publishedVersion = Atomic(1)
  private let publishedEpochs = Mutex(EpochHistory())

  /// The epochs of at least the applied entries. Thread-safe.
  var epochs: EpochHistory { publishedEpochs.withLock { $0 } }

  /// The active version as of the last applied batch. Thread-safe.
  var activeVersion: Int { publishedVersion.load(ordering: .acquiring) }

  /// The index of the last entry that was passed to the state or restored. Thread-safe.
  var steps: UInt64 { startedIndex.load(ordering: .relaxed) }

  package init(_ state: any ReplicaState) {
    (self.state, kind) = (state, state.kind)
    hasInitialState = state.hasInitialState
    supportedVersion = state.supportedVersion
  }

  package func validateSupportedVersion() throws(NodeError) {
    guard !(1...Self.versionMax).contains(supportedVersion) else { return }
    throw NodeError(
      code: .invalidOptions,
      message: "supportedVersion is \(supportedVersion); number the versions consecutively, from 1 "
        + "to at most \(Self.versionMax)")
  }

  /// Loads the state at startup, and restores the snapshot if it is newer.
  ///
  /// - Returns: The index of the last applied entry.
  package func open(
    _ snapshot: SnapshotFile?, group: UID, incarnation: UID, lastIndex: LogIndex,
    epochID: (LogIndex) throws -> UInt64?
  ) throws -> LogIndex {
    applied = try mutate { state in
      try state.open(group: group, incarnation: incarnation, lastIndex: lastIndex, epochID: epochID)
      {
        guard let snapshot, snapshot.info.position.index > 0 else { return nil }
        var reader = StateReader(snapshot.stateReader)
        let header = try StateHeader(from: &reader, expecting: kind)
        return (snapshot.info.position.index, header.control, reader)
      }
    }
    startedIndex.store(applied, ordering: .relaxed)
    publishEpochs()
    if let snapshot { try restore(snapshot) }
    return applied
  }

  private func publishEpochs() {
    if let epochs = state?.control.epochs { publishedEpochs.withLock { $0 = epochs } }
  }

  /// Applies the entries that have not been applied yet. Stops early if `isTimeUp` returns true after
  /// an entry.
  package func apply(_ batches: [StoredBatch], until isTimeUp: () -> Bool = { false }) throws
    -> AppliedState
  {
    let end = batches.last?.indices.upperBound ?? 0
    let summary = try mutate { state in
      var bytes = 0
      for stored in batches where stored.indices.upperBound > applied {
        let isLast = try !apply(stored, to: state, until: isTimeUp) || applied == end
        bytes += stored.batch.header.rawBytes
        guard bytes >= Self.batchBytesMax || isLast else { continue }
        try state.finishBatch(at: applied)
        if isLast { break }
        bytes = 0
      }
      // A persistent state machine can be ahead of a log that is still catching up.
      return state.summary(at: min(applied, end))
    }
    completeReadyReaders()
    return summary
  }

  /// Returns whether there is time for more entries.
  private func apply(_ stored: StoredBatch, to state: any ReplicaState, until isTimeUp: () -> Bool)
    throws -> Bool
  {
    precondition(stored.indices.lowerBound <= applied + 1, "entries must be applied without gaps")
    appliedTime = stored.batch.header.lastTime
    if stored.indices.upperBound < stored.batch.header.lastIndex {
      let row = Int(stored.indices.upperBound - stored.batch.header.firstIndex)
      appliedTime = try stored.batch.rows()[row].time
    }
    if lastAwaitedIndex <= applied, try state.applyWithoutPayloads(stored) {
      applied = stored.indices.upperBound
      return true
    }
    var reader = try stored.batch.reader(in: applied + 1...stored.indices.upperBound)
    let lastAwaitedIndex = lastAwaitedIndex
    while let entry = try reader.next() {
      let index = entry.index
      startedIndex.store(index, ordering: .relaxed)
      let proposer = index <= lastAwaitedIndex ? proposers.removeValue(forKey: index) : nil
      do {
        if entry.kind == .data {
          try state.apply(entry, for: proposer)
        } else {
          try applyInternal(entry, to: state, for: proposer)
        }
      } catch {
        proposer?.fail(.outputUnknown(at: index).adding(error))
        throw StateError(description: "cannot apply entry \(index): \(error)")
      }
      if isTimeUp() {
        (applied, appliedTime) = (index, entry.time)
        return false
      }
    }
    applied = stored.indices.upperBound
    return true
  }

  /// Applies the control entries in an entry that is not the application's. Its proposer, if any,
  /// must be a `ProposalWaiter<LogIndex>`.
  @inline(never)
  private func applyInternal(
    _ entry: Entry, to state: any ReplicaState, for proposer: AnyProposalWaiter?
  ) throws {
    // Only the first no-op counts, because a node of another kind appends one before it halts.
    if entry.kind == .noop, state.control.epochs.epochs.isEmpty {
      try kind.validate(entry.payload.first, of: "log")
    }
    let controls: [ControlEntry] =
      switch entry.kind {
      case .control: [try ControlEntry(decoding: entry.payload)]
      case .noop: try [ControlEntry](inNoop: entry.noopContents?.prefix ?? Bytes())
      default: []
      }
    if entry.index == 1 { try requireInitialState(in: controls) }
    // A control entry finds the effects of exactly the entries before it, even in a database.
    if !controls.isEmpty { try state.finishBatch(at: entry.index - 1) }
    for control in controls { try apply(control, at: entry.index, to: state) }
    state.control.isMigrating = false
    if let id = entry.noopContents?.epochID {
      state.control.epochs.begin(id, at: entry.index)
      publishEpochs()
    }
    unsafe proposer?.succeed(unchecked: entry.index)
  }

  private func apply(_ entry: ControlEntry, at index: LogIndex, to state: any ReplicaState) throws {
    switch entry {
    case .retention(let command): state.apply(command, at: index)
    case .version(let version): try activate(version, at: index, in: state)
    case .comparison(let id):
      let handler = digestHandlers.withLock { $0.removeValue(forKey: id) }
      handler?(Result { try captureDigest(of: state, at: index) })
    case .tick: break
    case .recovery(let nonce): state.didRecover(nonce: nonce)
    case .initialState(let bytes):
      if index == 1 { _ = try restore(state, from: StateReader(bytes), at: 0) }
    }
  }

  /// Runs the migrations up to `version`.
  ///
  /// A database saves each step with the index before the entry. After a crash between two steps,
  /// the entry is therefore applied again, and continues with the next step.
  private func activate(_ version: Int, at index: LogIndex, in state: any ReplicaState) throws {
    try state.requireSupport(for: version, of: "log")
    while state.control.version < version {
      state.control.version += 1
      state.control.isMigrating = true
      do {
        try state.migrate(after: index - 1)
      } catch {
        throw StateError(
          description: "the migration to version \(state.control.version) failed, and runs again "
            + "after a restart: \(error)")
      }
    }
  }

  package func restore(_ snapshot: SnapshotFile) throws {
    let index = snapshot.info.position.index
    if index >= applied { appliedTime = snapshot.info.time }
    // Ignore a snapshot that is not ahead of the state machine. This can happen if the node
    // requested the snapshot because an entry was unreadable, but has since been able to apply that
    // entry.
    guard index > applied else { return }
    applied = try mutate { try restore($0, from: StateReader(snapshot.stateReader), at: index) }
    startedIndex.store(applied, ordering: .relaxed)
    publishEpochs()
    // Fail the proposers whose entries the snapshot covers. This node did not apply those entries,
    // so it has no outputs for them.
    failProposers { $0.index <= applied }
    completeReadyReaders()
  }

  private func restore(_ state: any ReplicaState, from reader: StateReader, at index: LogIndex)
    throws -> LogIndex
  {
    var reader = reader
    state.control = try StateHeader(from: &reader, expecting: kind).control
    try state.requireSupport(for: state.control.version, of: "snapshot")
    return try state.restore(from: reader, at: index)
  }

  /// Captures the state for a snapshot.
  package func capture() throws -> (AppliedState, StateCapture) {
    guard let state else { throw StateMachineUnavailable() }
    let (header, capture) = (StateHeader(of: state), try state.capture())
    let write: StateCapture = { writer in
      try header.write(to: &writer)
      try capture(&writer)
    }
    var summary = state.summary(at: applied)
    summary.epochs = state.control.epochs
    return (summary, write)
  }

  /// Sets or removes the closure that receives the state at the entry of a comparison. Thread-safe.
  func setDigestHandler(for id: UInt64, _ handler: DigestHandler?) {
    digestHandlers.withLock { $0[id] = handler }
  }

  private func captureDigest(of state: any ReplicaState, at index: LogIndex) throws -> DigestCapture
  {
    let (version, digest) = (state.control.version, try state.digest())
    let epoch = state.control.epochs.epochs.last?.id ?? 0
    return DigestCapture(
      applied: state.summary(at: index), supportedVersion: state.supportedVersion
    ) {
      try $0.combine(version)
      try $0.combine(epoch)
      try digest(&$0)
    }
  }

  /// Mutates the state, and discards it if `body` throws.
  func mutate<Value>(_ body: (any ReplicaState) throws -> Value) throws -> Value {
    guard let state else { throw StateMachineUnavailable() }
    do {
      let value = try body(state)
      publishedVersion.store(state.control.version, ordering: .releasing)
      return value
    } catch {
      state.abandonBatch(after: error)
      self.state = nil
      throw error
    }
  }

  // MARK: Waiters

  /// Registers proposers whose entries are committed. Each proposer receives the state machine's
  /// output when its entry is applied, or fails with `unknownOutput` if the entry was already
  /// applied.
  ///
  /// Each waiter must be a `ProposalWaiter` for the state's output type. This is not checked.
  @unsafe package func register(_ waiters: [AnyProposalWaiter], since time: Duration) {
    // The commit notification may arrive after the entry was applied or the node stopped.
    let lastUnavailable = state == nil ? .max : applied
    for proposer in waiters {
      let index = proposer.index
      guard index > lastUnavailable else {
        proposer.fail(.outputUnknown(at: index))
        continue
      }
      proposer.waitingSince = time
      lastAwaitedIndex = max(lastAwaitedIndex, index)
      proposers[index] = proposer
    }
  }

  /// Completes the readers once the entry at `index` has been applied.
  ///
  /// Each waiter must be a `SummaryWaiter`, or a `ReadWaiter` for the type of the state machine.
  /// This is not checked.
  @unsafe package func read(
    _ waiters: [AnyReadWaiter], at index: LogIndex, since time: Duration
  ) {
    guard state != nil else {
      for reader in waiters { reader.fail(.stopped) }
      return
    }
    // Before entry 1, the state is this node's own initial value, and not the cluster's.
    let index = hasInitialState ? max(index, 1) : index
    guard index > applied else { return serve(waiters) }
    for reader in waiters { (reader.index, reader.waitingSince) = (index, time) }
    readers += waiters
  }

  private func serve(_ ready: [AnyReadWaiter]) {
    readyReaders.add(ready) { [self] reader in
      guard let state else { return reader.fail(.stopped) }
      if let reader = reader as? SummaryWaiter {
        var summary = state.summary(at: applied)
        summary.record = reader.key.flatMap(state.record)
        reader.succeed(summary)
      } else {
        state.complete(reader)
      }
    }
  }

  private func completeReadyReaders() {
    guard !readers.isEmpty, state != nil else { return }
    let ready = readers.filter { $0.index <= applied }
    readers.removeAll { $0.index <= applied }
    serve(ready)
  }

  private func failReaders(
    _ error: ReplicatedLogError, where shouldFail: (AnyReadWaiter) -> Bool
  ) {
    let failed = readers.filter(shouldFail)
    readers.removeAll(where: shouldFail)
    for reader in failed { reader.fail(error) }
  }

  /// Fails each waiter whose entry comes after `index`, if its wait began at or before `time`.
  package func expireWaiters(after index: LogIndex, since time: Duration) {
    let shouldFail = { (waiter: EntryWaiter) in waiter.index > index && waiter.waitingSince <= time
    }
    failProposers(where: shouldFail)
    failReaders(.notReplicating, where: shouldFail)
  }

  /// Releases the state machine, and fails all pending and future requests.
  package func shutdown() {
    state = nil
    failProposers { _ in true }
    failReaders(.stopped) { _ in true }
    readyReaders.shutdown()
  }

  private func failProposers(where shouldFail: (AnyProposalWaiter) -> Bool) {
    // Use log order, because the order of a dictionary would make simulations irreproducible.
    for index in proposers.filter({ shouldFail($0.value) }).keys.sorted() {
      proposers.removeValue(forKey: index)?.fail(.outputUnknown(at: index))
    }
  }
}

private struct StateMachineUnavailable: Error, CustomStringConvertible {
  var description: String { "the state machine is unavailable after an earlier failure" }
}
