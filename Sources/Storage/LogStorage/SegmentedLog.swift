public import LogBuffers
public import LogFormat
public import LogIO
public import LogRecovery
import Synchronization

/// The state of a `SegmentedLog` at one point in time.
public struct LogStatus: Sendable {
  /// The group ID, which is stored in the log's files to detect files that belong to another log.
  public var group: UID
  /// The unique ID of this data directory.
  public var incarnation: UID
  /// The index of the first entry, or `appendedIndex + 1` if the log is empty.
  public var firstIndex: LogIndex
  /// The index of the last accepted entry, which may not be written yet.
  public var appendedIndex: LogIndex
  /// The index of the last entry that is synced to disk.
  public var durableIndex: LogIndex
  /// The term of the entry at `appendedIndex`.
  public var lastTerm: Term
  /// The number of segments, including the active segment.
  public var segmentCount: Int
  /// The size of the log's files in bytes, including preallocated space and the reserve file (see
  /// `EngineOptions.reserveBytes`).
  public var diskBytes: Int
  /// The approximate number of syncs since the log was opened, excluding background work.
  public var syncCount: Int
}

/// A write-ahead log stored as segment files in one directory.
///
/// ```swift
/// try await SegmentedLog.withLog(at: "data") { log in
///   try await log.append("hello".utf8)
///   for try await entry in log.entries() { print(entry.index, entry.payload.text) }
/// }
/// ```
///
/// Entries have consecutive indices, starting at 1 unless you call `start(at:)`. Each entry also
/// has a time from this host's clock, and a Raft term, which applications that do not implement Raft
/// can ignore.
///
/// ## Durability
///
/// By default, an append returns only after its entries are synced to disk. `SyncMode` offers
/// weaker guarantees with lower latency. Opening a log recovers it from a crash automatically.
///
/// Readers can see an entry as soon as it is written. Compare its index with `durableIndex` to
/// check whether it would survive a power failure.
///
/// ## Concurrency
///
/// Any number of tasks and threads can share a log. Requests take effect in the order in which the
/// log accepts them, and concurrent appends share a write and a sync (group commit). Each log runs
/// two threads for disk I/O, and locks its directory until it is closed.
///
/// ## Errors
///
/// Methods throw `LogError`. In addition to the codes that each method lists, a method that
/// modifies the log or waits for it can fail with:
///
/// - `poisoned` after a failed write or sync, or within a second after the log's directory is
///   deleted. All pending and later changes fail too.
/// - `closed` after a call to `close()`.
/// - `cancelled` if the task is cancelled while waiting. The request may still take effect. An
///   append from a task that is already cancelled appends nothing.
///
/// Appends and truncations can also fail with `diskFull`, with `quotaExceeded`, or with `storage`
/// if a new segment cannot be created. These errors fail all queued appends and truncations, but
/// the log remains usable. Check `LogError.mayHaveTakenEffect` before you repeat a change.
public final class SegmentedLog: Sendable {
  let driver: LogDriver
  let snapshots: StandaloneSnapshots
  private let reader: SegmentedLogReader
  /// The conditions, such as torn writes, that recovery found and handled when opening the log.
  public let findings: [Finding]
  /// An executor that resumes a task on the thread that has synced its entries, which saves two
  /// thread switches per append.
  ///
  /// Pass it to `withTaskExecutorPreference`. The log writes nothing while such a task runs, so the
  /// task must do little between suspensions, and must never block, as `appendBlocking` does.
  public var taskExecutor: any TaskExecutor {
    executorSlot.executor(for: driver) { $0.runOnWriter($1) }
  }
  private let executorSlot = ForwardingExecutor.Slot()

  private init(driver: LogDriver, snapshots: StandaloneSnapshots, findings: [Finding]) {
    self.snapshots = snapshots
    self.driver = driver
    self.findings = findings
    reader = SegmentedLogReader(driver)
  }

  deinit { driver.abandon() }

  // MARK: Opening and closing

  /// Opens the log in a directory, calls `body`, and closes the log even if `body` throws.
  ///
  /// - Throws: The error of `body`, or else any error of `open(at:options:)` or `close()`.
  public static func withLog<Result>(
    at path: String, options: LogOptions = LogOptions(),
    _ body: (SegmentedLog) async throws -> Result
  ) async throws -> Result {
    let log = try await open(at: path, options: options)
    let result: Result
    do {
      result = try await body(log)
    } catch {
      try? await log.close()
      throw error
    }
    try await log.close()
    return result
  }

  /// Opens a log whose entries `codec` converts, calls `body`, and closes the log.
  ///
  /// - Throws: The same errors as `withLog(at:options:_:)`.
  public static func withLog<Value, Result>(
    at path: String, codec: LogCodec<Value>, options: LogOptions = LogOptions(),
    _ body: (TypedLog<Value>) async throws -> Result
  ) async throws -> Result {
    try await withLog(at: path, options: options) { try await body(TypedLog($0, codec: codec)) }
  }

  /// Opens the log in a directory, running recovery on a background thread.
  ///
  /// - Returns: The open log. Call `close()` when you no longer need it.
  /// - Throws: The same errors as `open(_:options:)`.
  public static func open(
    at path: String, options: LogOptions = LogOptions()
  ) async throws(LogError) -> SegmentedLog {
    try await BlockingQueue().run { () throws(LogError) in try open(path, options: options) }
  }

  /// Opens the log in a directory, recovering it from a crash if necessary.
  ///
  /// This method blocks the calling thread until recovery is complete. In a task, use
  /// `open(at:options:)`.
  ///
  /// - Parameters:
  ///   - path: The path of the directory. By default, a missing directory or log is created.
  ///   - options: The options for the log.
  /// - Returns: The open log. Call `close()` when you no longer need it.
  /// - Throws: `LogError` with `invalidOptions`; `locked` if the log is already open; `noLog`,
  ///   `notALogDirectory` or `foreign` if the directory does not contain the expected log;
  ///   `corrupt`, `lost` or `unsupported` if the log cannot be recovered; or `diskFull` or
  ///   `storage` if I/O fails.
  public static func open(
    _ path: String, options: LogOptions = LogOptions()
  ) throws(LogError) -> SegmentedLog {
    try options.engine.validate()
    try LogOpener.requireNoUnfinishedSibling(of: path)
    let directory: POSIXDirectory
    do {
      directory = try POSIXDirectory(path: path, create: options.createsIfMissing)
    } catch {
      if error.isNotFound {
        throw LogError(.noLog, "\(path): no such directory", storageError: error)
      }
      throw LogError(error)
    }
    var random = SystemRandomNumberGenerator()
    return try open(directory, options: options, seed: random.next())
  }

  /// Opens the log in a custom `StorageDirectory`, such as a simulated disk.
  ///
  /// - Parameters:
  ///   - directory: The directory that contains, or will contain, the log.
  ///   - options: The options for the log.
  ///   - seed: The seed for IDs and checksum salts. Outside of tests, pass a new random value on
  ///     every call.
  /// - Returns: The open log.
  /// - Throws: The same errors as `open(_:options:)`.
  public static func open(
    _ directory: any StorageDirectory, options: LogOptions, seed: UInt64
  ) throws(LogError) -> SegmentedLog {
    try options.engine.validate()
    if !options.createsIfMissing { try requireLog(directory) }
    let lock = try LogOpener.lock(
      directory, options: options.engine, group: options.group, seed: seed)
    let reporter = StorageReporter(options.logger)
    let plan: RecoveryPlan
    var selector: SnapshotSelector<SnapshotHeader>?
    var findings: [Finding]
    do {
      plan = try LogOpener.open(
        directory, options: options.engine, group: options.group, seed: seed, reporter: reporter
      ) { log throws(LogError) in
        selector = try StandaloneSnapshots.select(for: log, in: directory)
      }
      findings = plan.findings
      for var finding in selector?.findings ?? [] {
        finding.action = StandaloneSnapshots.fallbackAction
        reporter.report(finding)
        findings.append(finding)
      }
      if let missing = try StandaloneSnapshots.missingSnapshot(
        for: plan.opened.manifest, in: directory)
      {
        reporter.report(missing)
        findings.append(missing)
      }
      try selector?.quarantineCorruptSnapshots(in: directory)
    } catch {
      lock.release()
      throw error
    }
    // Invert the seed, so that the engine's random values differ from those that recovery
    // generated. Otherwise, the engine would be seeded with recovery's first random value, which
    // can be read from the manifest.
    var random = SplitMix64(seed: ~seed)
    var engine = LogEngine(plan.opened, options: options.engine, seed: random.next())
    engine.limitSegments(freeBytes: directory.freeBytes)
    let driver = LogDriver(
      engine: engine, directory: directory, lock: lock, reporter: reporter.queued())
    try driver.start()
    let snapshots = StandaloneSnapshots(
      driver, newest: selector?.newest?.name, seed: random.next(), reporter: reporter)
    let log = SegmentedLog(driver: driver, snapshots: snapshots, findings: findings)
    try snapshots.recover()
    driver.checkActiveSegment()
    return log
  }

  private static func requireLog(_ directory: any StorageDirectory) throws(LogError) {
    let evidence = try LogError.wrapping { try DirectoryEvidence.collect(directory) }
    if Diagnosis(evidence).isUninitialized {
      throw LogError(.noLog, "\(directory.path): the directory contains no log")
    }
  }

  /// Completes pending requests and snapshots, syncs the log, and records a clean shutdown.
  ///
  /// The log releases its directory lock and all file descriptors even if this method throws.
  /// Calling it again is harmless, and cancelling the task does not interrupt it. Entries remain
  /// readable, so that a reader can finish.
  ///
  /// A log that is deallocated without being closed abandons its queued requests. The next open
  /// then recovers it as if the process had crashed. On `taskExecutor`, its lock outlasts it briefly.
  ///
  /// - Throws: `LogError` with `poisoned` if the log could not shut down cleanly.
  public func close() async throws(LogError) {
    defer { withExtendedLifetime(self) {} }
    try await snapshots.queue.run { [driver] () throws(LogError) in
      defer { driver.stop() }
      try driver.performBlocking { engine throws(LogError) in try engine.close() }
    }
  }

  // MARK: Appending

  /// Appends an entry and waits until it is as durable as the sync mode requires.
  ///
  /// Entries that arrive while a sync is in flight share the next sync. If the task is cancelled
  /// during the call, the entry may still be appended.
  ///
  /// - Parameters:
  ///   - payload: The contents of the entry. May be empty.
  ///   - kind: The kind of the entry. Use `data` for application entries.
  ///   - term: The term of the entry, or `nil` for the term of the last entry.
  /// - Returns: The index of the new entry.
  /// - Throws: `LogError` with `entryTooLarge` if the payload exceeds
  ///   `EngineOptions.entryBytesMax`, or `termRegressed` if `term` is lower than the term of the
  ///   last entry.
  @discardableResult
  public func append(
    _ payload: Bytes, kind: EntryKind = .data, term: Term? = nil
  ) async throws(LogError) -> LogIndex {
    try await append(contentsOf: [payload], kind: kind, term: term).upperBound
  }

  /// Appends consecutive entries and waits until they are as durable as the sync mode requires.
  ///
  /// The log validates all entries before accepting any, and never interleaves them with other
  /// appends. The append is not atomic, however: the entries may span several writes, so a crash or
  /// a full disk can leave only a prefix of them in the log.
  ///
  /// - Parameters:
  ///   - payloads: The contents of the entries, in order.
  ///   - kind: The kind of the entries. Use `data` for application entries.
  ///   - term: The term of the entries, or `nil` for the term of the last entry.
  /// - Returns: The indices of the new entries.
  /// - Throws: `LogError` with `outOfRange` if `payloads` is empty, or any error of
  ///   `append(_:kind:term:)`.
  @discardableResult
  public func append(
    contentsOf payloads: [Bytes], kind: EntryKind = .data, term: Term? = nil
  ) async throws(LogError) -> ClosedRange<LogIndex> {
    let receipt = try await enqueue(payloads, kind: kind, term: term)
    try await wait(for: .completed(receipt.ticket), from: receipt.firstTicket)
    return receipt.indices
  }

  /// Appends any sequence of bytes, such as `Data` or a string's `utf8`, as one entry.
  @discardableResult
  public func append(
    _ payload: some Sequence<UInt8>, kind: EntryKind = .data, term: Term? = nil
  ) async throws(LogError) -> LogIndex {
    try await append(Bytes(payload), kind: kind, term: term)
  }

  /// Appends one entry for each of one or more sequences of bytes. A crash or a full disk can leave
  /// only a prefix of them in the log.
  @discardableResult
  public func append(
    contentsOf payloads: some Sequence<some Sequence<UInt8>>, kind: EntryKind = .data,
    term: Term? = nil
  ) async throws(LogError) -> ClosedRange<LogIndex> {
    let payloads: [Bytes] = payloads.map { Bytes($0) }
    return try await append(contentsOf: payloads, kind: kind, term: term)
  }

  /// Appends consecutive entries, blocking until they are as durable as the sync mode requires.
  ///
  /// If the writer thread is idle, the calling thread performs the I/O itself, which avoids a
  /// handoff between threads.
  ///
  /// - Important: Do not call this method from a task or an event loop.
  ///
  /// - Parameters:
  ///   - payloads: The contents of the entries, in order.
  ///   - kind: The kind of the entries. Use `data` for application entries.
  ///   - term: The term of the entries, or `nil` for the term of the last entry.
  /// - Returns: The indices of the new entries.
  /// - Throws: The same errors as `append(contentsOf:kind:term:)`.
  @discardableResult
  public func appendBlocking(
    contentsOf payloads: [Bytes], kind: EntryKind = .data, term: Term? = nil
  ) throws(LogError) -> ClosedRange<LogIndex> {
    try driver.appendBlocking(AppendArguments(payloads: payloads, kind: kind, term: term))
  }

  /// Queues entries for appending and returns without waiting for them to be written.
  ///
  /// Use this method to pipeline appends from one task. It suspends only for backpressure, while
  /// the write queue holds at least `EngineOptions.pendingBytesMax` bytes.
  ///
  /// ```swift
  /// let first = try await log.enqueue([Bytes("a")])
  /// let second = try await log.enqueue([Bytes("b")], expecting: first.indices.upperBound + 1)
  /// try await log.wait(for: first)
  /// try await log.wait(for: second)
  /// ```
  ///
  /// - Parameters:
  ///   - payloads: The contents of the entries, in order.
  ///   - kind: The kind of the entries. Use `data` for application entries.
  ///   - term: The term of the entries, or `nil` for the term of the last entry.
  ///   - expecting: The index that the first entry must get, or `nil` for any index. When
  ///     pipelining, pass the index that follows the previous receipt's entries. If the previous
  ///     append has failed, this append is then rejected instead of leaving a gap in your data.
  /// - Returns: A receipt to pass to `wait(for:)` or `waitUntilDurable(_:)`.
  /// - Throws: `LogError` with `unexpectedIndex` if the next index is not `expecting`, or
  ///   `entryTooLarge`, `termRegressed` or `outOfRange` if the entries are invalid.
  public func enqueue(
    _ payloads: [Bytes], kind: EntryKind = .data, term: Term? = nil, expecting: LogIndex? = nil
  ) async throws(LogError) -> AppendReceipt {
    while true {
      if Task.isCancelled { throw .cancelledEarly }
      if let receipt = try tryEnqueue(payloads, kind: kind, term: term, expecting: expecting) {
        return receipt
      }
      try await wait(for: .capacity)
    }
  }

  /// Waits until queued entries are as durable as the sync mode requires.
  ///
  /// The log keeps a limited history of write failures, which covers at least the last 512. When it
  /// discards an old failure, the outcomes of the failed append and of all earlier appends become
  /// unknown. This method throws for all such appends, even those that succeeded.
  ///
  /// - Parameter receipt: A receipt that this instance returned.
  /// - Throws: The `LogError` that caused the append to fail.
  public func wait(for receipt: AppendReceipt) async throws(LogError) {
    try await wait(for: .completed(receipt.ticket), from: receipt.firstTicket)
  }

  /// Waits until queued entries are synced to disk, regardless of the sync mode.
  ///
  /// This method does not start a sync. With `SyncMode.never`, it can wait indefinitely unless you
  /// call `sync()`.
  ///
  /// - Parameter receipt: A receipt that this instance returned.
  /// - Throws: The `LogError` that caused the append or the sync to fail.
  public func waitUntilDurable(_ receipt: AppendReceipt) async throws(LogError) {
    try await wait(for: .durable(receipt.ticket), from: receipt.firstTicket)
  }

  /// Queues entries for appending, unless the write queue is full.
  ///
  /// - Parameters:
  ///   - payloads: The contents of the entries, in order.
  ///   - kind: The kind of the entries. Use `data` for application entries.
  ///   - term: The term of the entries, or `nil` for the term of the last entry.
  ///   - expecting: The index that the first entry must get, or `nil` for any index.
  /// - Returns: A receipt, or `nil` if the queue holds at least `EngineOptions.pendingBytesMax`
  ///   bytes. In that case, no entries were queued.
  /// - Throws: The same errors as `enqueue(_:kind:term:expecting:)`.
  public func tryEnqueue(
    _ payloads: [Bytes], kind: EntryKind = .data, term: Term? = nil, expecting: LogIndex? = nil
  ) throws(LogError) -> AppendReceipt? {
    let entries = AppendArguments(payloads: payloads, kind: kind, term: term, expecting: expecting)
    return try driver.append(entries)
  }

  // MARK: Truncating, trimming and syncing

  /// Deletes all entries after an index.
  ///
  /// The truncation is atomic, and is as durable as the sync mode requires when this method
  /// returns.
  ///
  /// - Parameter index: The index of the last entry to keep. Pass `firstIndex - 1` to delete all
  ///   entries.
  /// - Throws: `LogError` with `trimmed` if `index` is less than `firstIndex - 1` or
  ///   `snapshotIndex`, `outOfRange` if it is greater than `appendedIndex`, or `lost` while the
  ///   log's snapshot is missing.
  public func truncate(after index: LogIndex) async throws(LogError) {
    try await perform { engine throws(LogError) in
      try snapshots.validateTruncation(after: index, of: engine.manifest)
      return try engine.truncate(after: index)
    }
  }

  /// Replaces all entries after an index with new entries.
  ///
  /// The log validates both the truncation and the new entries before it changes anything.
  ///
  /// The replacement is a single atomic write if all of these conditions hold:
  ///
  /// - All deleted entries are in the active segment.
  /// - The new entries fit in one batch (`EngineOptions.batchBytesMax`), which on a full log must
  ///   not exceed `EngineOptions.initialSegmentBytes`.
  /// - That batch, including any concurrent appends that join it, fits in the active segment.
  ///
  /// Otherwise, a crash or a full disk can leave the log truncated, with none or only a prefix of
  /// the new entries.
  ///
  /// - Parameters:
  ///   - index: The index of the last entry to keep.
  ///   - payloads: The contents of the new entries, in order.
  ///   - kind: The kind of the new entries. Use `data` for application entries.
  ///   - term: The term of the new entries, or `nil` for the term of the entry at `index`.
  /// - Returns: The indices of the new entries.
  /// - Throws: Any error of `truncate(after:)` or `append(contentsOf:kind:term:)`.
  @discardableResult
  public func replace(
    after index: LogIndex, with payloads: [Bytes], kind: EntryKind = .data, term: Term? = nil
  ) async throws(LogError) -> ClosedRange<LogIndex> {
    if Task.isCancelled { throw .cancelledEarly }
    let receipt = try driver.request { engine throws(LogError) in
      try snapshots.validateTruncation(after: index, of: engine.manifest)
      engine.setTime(fromClock: LogTime(milliseconds: wallClockNow()))
      return try engine.replace(after: index, with: payloads, kind: kind, term: term)
    }
    // The truncation has the ticket before those of the entries.
    try await wait(for: .completed(receipt.ticket), from: receipt.firstTicket - 1)
    return receipt.indices
  }

  /// Deletes all entries before an index.
  ///
  /// The trim is atomic, and durable when this method returns, regardless of the sync mode. Disk
  /// space is freed in the background, by deleting segments that contain only trimmed entries. The
  /// active segment is deleted when the log needs the next one.
  ///
  /// - Parameter index: The index of the first entry to keep. An index up to `firstIndex` has no
  ///   effect.
  /// - Throws: `LogError` with `outOfRange` if `index` is greater than `appendedIndex + 1`, or if
  ///   the log has a snapshot that does not cover the deleted entries; or with `lost` if its newest
  ///   snapshot is missing.
  public func trim(before index: LogIndex) async throws(LogError) {
    let last = max(index, 1) - 1
    if last > durableIndex { try await sync() }
    if last >= firstIndex { try snapshots.requireNewestFile() }
    try await perform { engine throws(LogError) in
      try snapshots.validateTrim(through: last, of: engine.manifest)
      return try engine.compact(through: last)
    }
    guard snapshots.newest != nil else { return }
    // The snapshots' own queue would make the trim wait for a save.
    try await BlockingQueue().run { [snapshots] in snapshots.removeObsolete() }
  }

  /// Makes a new or empty log continue at an index, as if all earlier entries had been trimmed.
  ///
  /// The change is atomic, and durable when this method returns. Appends fail with
  /// `unexpectedIndex` until then.
  ///
  /// - Parameter index: The index of the next entry, at most 2^61.
  /// - Throws: `LogError` with `outOfRange` if the log has entries, if `index` is less than
  ///   `firstIndex`, or if the log has a snapshot, whose replay would miss the skipped indices.
  public func start(at index: LogIndex) async throws(LogError) {
    try await perform { engine throws(LogError) in
      try engine.requireAppendable()
      let (first, last) = (engine.firstIndex, max(engine.lastIndex, engine.writtenIndex))
      guard first > last, index >= first, index <= Layout.indexMax / 2 else {
        throw LogError(
          .outOfRange,
          "cannot start the log at index \(index): it has \(last + 1 - first) entries and ends at "
            + "\(last); trim all entries, and choose an index after the end, up to 2^61")
      }
      guard index > first else { return nil }
      try snapshots.validateTrim(through: index - 1, of: engine.manifest)
      return try engine.reset(after: index - 1, term: engine.lastTerm)
    }
  }

  /// Stores the Raft term and vote atomically.
  ///
  /// The state is durable when this method returns, regardless of the sync mode.
  ///
  /// - Parameter state: The new hard state.
  /// - Throws: `LogError` with `termRegressed` if the term is lower than the last saved term.
  public func save(_ state: HardState) async throws(LogError) {
    try await perform { engine throws(LogError) in try engine.save(state) }
  }

  /// Syncs all earlier appends and truncations to disk, regardless of the sync mode.
  ///
  /// This method does not report the failure of an earlier queued append. Use `wait(for:)` to get
  /// the result of each one.
  public func sync() async throws(LogError) {
    try await perform { engine throws(LogError) in try engine.sync() }
  }

  private func perform(
    _ request: (inout LogEngine) throws(LogError) -> Ticket?
  ) async throws(LogError) {
    guard let ticket = try driver.request(request) else { return }
    try await wait(for: .completed(ticket), from: ticket)
  }

  // MARK: State

  /// The indices of the entries that can be read, which are written but not necessarily durable.
  public var bounds: LogBounds {
    driver.state.withLock {
      LogBounds(firstIndex: $0.engine.firstIndex, lastIndex: $0.engine.writtenIndex)
    }
  }
  /// The index of the first entry, or `appendedIndex + 1` if the log is empty.
  public var firstIndex: LogIndex { driver.state.withLock { $0.engine.firstIndex } }
  /// The index of the last accepted entry, which may not be written yet. It is 0 for a new log.
  public var appendedIndex: LogIndex { driver.state.withLock { $0.engine.lastIndex } }
  /// The index of the last entry that is synced to disk and will survive a power failure.
  public var durableIndex: LogIndex { driver.state.withLock { $0.engine.durableIndex } }
  /// The most recent durable term and vote.
  public var hardState: HardState { driver.state.withLock { $0.engine.hardState } }

  /// Returns the term of an entry without reading from disk.
  ///
  /// - Parameter index: An index from `firstIndex - 1` through `appendedIndex`.
  /// - Returns: The term, or `nil` if `index` is outside that range.
  public func term(at index: LogIndex) -> Term? {
    driver.state.withLock { $0.engine.terms.term(at: index) }
  }

  /// The current indices and disk usage, captured atomically.
  public var status: LogStatus {
    driver.state.withLock { state in
      LogStatus(
        group: state.engine.group, incarnation: state.engine.manifest.incarnation,
        firstIndex: state.engine.firstIndex, appendedIndex: state.engine.lastIndex,
        durableIndex: state.engine.durableIndex, lastTerm: state.engine.lastTerm,
        segmentCount: state.engine.manifest.segments.count, diskBytes: state.engine.diskBytes,
        syncCount: state.engine.syncCount)
    }
  }

  // MARK: Reading

  /// Reads an entry and verifies its checksum.
  ///
  /// This method may block the calling thread on disk I/O.
  ///
  /// - Parameter index: The index of the entry.
  /// - Returns: The entry, which is written but not necessarily durable.
  /// - Throws: `LogError` with `trimmed` if the entry was trimmed, `outOfRange` if it has not
  ///   been written, `corrupt` if verification fails, or `storage` if I/O fails.
  public func read(_ index: LogIndex) throws(LogError) -> Entry {
    Self.detach(try read(index...index, bytesMax: .max)[0])
  }

  /// Reads consecutive entries, including their kinds, and verifies their checksums.
  ///
  /// The result reflects one state of the log, even during a concurrent truncation. This method may
  /// block the calling thread on disk I/O.
  ///
  /// - Parameters:
  ///   - index: The index of the first entry.
  ///   - bytesMax: The maximum total payload size in bytes. The default is 1 MiB. The first entry
  ///     is returned even if it is larger.
  /// - Returns: The entries, or none if the entry at `index` has not been written yet.
  /// - Throws: `LogError` with `outOfRange` if `index` is greater than `appendedIndex + 1`, or with
  ///   `trimmed`, `corrupt` or `storage`, like `read(_:)`.
  public func read(from index: LogIndex, bytesMax: Int = 1 << 20) throws(LogError) -> [Entry] {
    try requireReadPosition(index)
    do throws(LogError) {
      return try read(max(index, 1)...LogIndex.max, bytesMax: max(bytesMax, 0)).map(Self.detach)
    } catch {
      guard error.code == .outOfRange else { throw error }
      return []
    }
  }

  /// Throws if a read would start beyond the index that the next append gets.
  func requireReadPosition(_ index: LogIndex) throws(LogError) {
    let last = driver.state.withLock { max($0.engine.lastIndex, $0.engine.writtenIndex) }
    guard index > last + 1 else { return }
    throw LogError(
      .outOfRange,
      "cannot read from index \(index): \(driver.path) ends at \(last); the position belongs to "
        + "another log, or this log has lost entries; rebuild the reader's state, or restore the log"
    )
  }

  /// Reads at least one entry from the start of `range`. The payloads share the read buffer.
  package func read(
    _ range: ClosedRange<LogIndex>, bytesMax: Int = 1 << 20
  ) throws(LogError) -> [Entry] {
    try reader.read(from: range.lowerBound, to: range.upperBound, bytesMax: bytesMax)
  }

  private static func detach(_ entry: Entry) -> Entry {
    var entry = entry
    entry.payload = entry.payload.detached
    return entry
  }

  /// Returns the entries that exist when the iteration begins. The sequence never waits for more.
  ///
  /// See `LogEntries` for the effects of truncating and trimming.
  public func entries(from position: ReadPosition = .earliest) -> LogEntries<Bytes> {
    TypedLog(self, codec: .bytes).entries(from: position)
  }

  /// Returns the existing entries and then waits for new ones.
  ///
  /// The sequence ends after the last entry of a closed log, or as soon as the task's
  /// `ServiceGroup` shuts it down gracefully. See `LogEntries` for the effects of truncating and
  /// trimming.
  public func follow(from position: ReadPosition = .earliest) -> LogEntries<Bytes> {
    TypedLog(self, codec: .bytes).follow(from: position)
  }

  // MARK: Waiting

  /// Waits for a condition. If it concerns a request, `ticket` is the request's first ticket.
  private func wait(for condition: WaitCondition, from ticket: Ticket? = nil) async throws(LogError)
  {
    let registration = Mutex<WaiterTable.Registration?>(nil)
    let result = await withTaskCancellationHandler {
      await withCheckedContinuation {
        (continuation: CheckedContinuation<Result<Void, LogError>, Never>) in
        let registered = driver.wait(.task(continuation), for: condition)
        registration.withLock { $0 = registered }
        // If the task was cancelled before the waiter was registered, the cancellation handler
        // found no waiter to cancel. Cancel the waiter here instead.
        if let registered, Task.isCancelled { driver.cancel(registered) }
      }
    } onCancel: {
      if let registered = registration.withLock({ $0 }) { driver.cancel(registered) }
    }
    guard case .failure(let error) = result else { return }
    throw ticket.map { driver.failure(error, ofRequestFrom: $0) } ?? error
  }
}
