package import LogBuffers
public import LogFormat
package import LogIO
package import LogRecovery

/// A serial queue of disk jobs. The two lanes run concurrently.
package enum Lane: Sendable, CaseIterable {
  /// Jobs that callers wait for: writing batches, manifest edits and the hard state.
  case writer
  /// Jobs that can be deferred: preallocating, sealing and deleting segments.
  case background
}

/// Requests that failed with the same error.
package struct FailedRequests: Sendable {
  package let tickets: [ClosedRange<Ticket>]
  package let error: LogError
}

/// Identifies a queued append. Pass it to `SegmentedLog.wait(for:)` to get the result.
public struct AppendReceipt: Hashable, Sendable {
  /// The indices assigned to the entries. If the append fails, later entries reuse them.
  public let indices: ClosedRange<LogIndex>
  /// The ticket of the last entry.
  package let ticket: Ticket

  /// The ticket of the first entry. Each entry has its own.
  var firstTicket: Ticket { ticket - (indices.upperBound - indices.lowerBound) }
}

/// The write-ahead log as a deterministic state machine: it turns requests, job results and the
/// current time into disk jobs.
///
/// The engine validates requests, orders jobs and routes their results. Its components, such as
/// `ManifestWriter` and `SegmentAllocator`, each own their state and never call each other.
///
/// Each request returns a ticket. The request is complete when `writtenTicket` reaches that ticket,
/// and durable when `durableTicket` reaches it. Both values also advance past failed requests, so
/// callers must check `drainFailures()` first.
///
/// Invariants:
/// - The engine performs no I/O, reads no clock, and derives all randomness from its seed.
/// - Each lane has at most one job in flight, so its jobs run in order.
/// - Nothing is durable until the job that syncs it is reported as successful.
/// - Once a failed write or sync has poisoned the log, nothing more becomes durable.
/// - `firstIndex <= durableIndex + 1` and `durableIndex <= writtenIndex`. If no writes are pending
///   and the log is not poisoned, `writtenIndex == lastIndex`.
package struct LogEngine: ~Copyable {
  private let passByAddress = PassByAddress()
  package let options: EngineOptions

  // The state on disk.
  var manifestWriter: ManifestWriter
  var hardStateStore: HardStateStore
  var appender: SegmentAppender
  package let boot: Boot
  /// The epochs of the written entries of a standalone log.
  package internal(set) var epochs: EpochHistory

  // The sources of background jobs.
  var allocator: SegmentAllocator
  var sealer = SegmentSealer()
  var cleaner = FileCleaner()
  var repacker: Repacker
  var reserve: SpaceReserve
  var headroom = Headroom()
  var lacksSpaceForReserves = false
  var needsSpaceRelease = false
  /// A limit on `diskBytes` that replaces the quota.
  package var diskBytesMax: Int?
  /// Whether appends fail as if the quota were exceeded, even if the active segment has room.
  package var isPaused = false
  var watermarkWriter: WatermarkWriter

  // Accepted requests.
  var queue = WriteQueue()
  /// The terms of all accepted entries, including entries that are not written yet.
  package internal(set) var terms: TermTable
  /// The time for entries that are appended as payloads. It starts as the last time in the log.
  package private(set) var time: LogTime
  var lastTicket: Ticket = 0

  // Work in progress.
  var nextJobNumber: UInt64 = 1
  var writer = WriterState.idle
  /// A write that ran out of space. Its frames must be erased before its failure is reported.
  var erasure: (tickets: ClosedRange<Ticket>, cause: LogError, frameOffsets: [Int])?
  var interruptedRewrite: InterruptedRewrite?
  /// Whether a manifest rewrite waits for space until the log closes, instead of poisoning it.
  package var waitsForManifestSpace = false
  /// Whether such a rewrite is waiting. Nothing else is written in the meantime.
  package internal(set) var isManifestStalled = false
  var background = BackgroundState.idle
  /// The rebuilt segment that will replace a corrupt one, or a repacked one during its edit.
  var pendingReplacement: SegmentReplacement?
  /// The ticket of the pending `reset` request, if any.
  var resetTicket: Ticket?
  /// The ticket of the `close` request. It stays set after the log has closed.
  var closeTicket: Ticket?
  /// The highest index that any accepted compaction removes, even if that compaction is still
  /// queued. The engine rejects `truncate(after:)` for a lower index.
  var compactingThrough: LogIndex = 0

  // Results and timers.
  var writeProgress: WriteProgress
  var failures: [FailedRequests] = []
  /// Non-fatal I/O errors from background jobs, kept until the driver logs them.
  var warnings: [StorageError] = []
  /// The error that poisoned the log. Once it is set, the engine issues no jobs and rejects
  /// requests.
  package internal(set) var poison: LogError?
  /// In `SyncMode.interval`, the time at which the next sync is due, or `nil` if none is scheduled.
  var syncDeadline: Duration?
  /// The time at which the next sync marker is due, or `nil` if none is scheduled. The marker is
  /// written only if the write queue is empty.
  var markerDeadline: Duration?
  /// The pending request of `keepRecoverable`.
  var finalSync: Ticket?
  /// Without sync markers, only the watermark records that the last frame was synced.
  package var writesMarkers = true
  var lastWriteTime = Duration.zero
  /// Whether the last write was small and followed a pause, so that another pause is likely.
  var isFillDue = false
  var tailCache: TailCache
  /// Lets readers detect truncations.
  let truncationHistory = TruncationHistory()
  /// The approximate number of syncs on the writer lane, for diagnostics.
  package internal(set) var syncCount = 0

  /// Creates an engine for a recovered log. `seed` determines segment UIDs and checksum salts.
  package init(_ opened: OpenedLog, options: EngineOptions, seed: UInt64) {
    self.options = options
    manifestWriter = ManifestWriter(opened, preallocationBytes: options.manifestPreallocationBytes)
    hardStateStore = HardStateStore(opened)
    appender = SegmentAppender(opened.active, group: opened.manifest.group)
    boot = opened.boot
    epochs = opened.manifest.epochs
    repacker = Repacker(opened, options: options)
    watermarkWriter = WatermarkWriter(opened, interval: options.watermarkInterval)
    reserve = SpaceReserve(
      bytes: options.reserveBytes, existingBytes: opened.reserveBytes,
      takesRemainder: !opened.isClusterMember && opened.boot.counter > 1)
    allocator = SegmentAllocator(options: options, lastSequence: opened.lastSequence, seed: seed)
    // A node reads its newest entries from its own cache, which also has the unwritten ones.
    tailCache = TailCache(bytesMax: opened.isClusterMember ? 0 : options.tailCacheBytesMax)
    terms = Self.terms(opened.manifest, opened.active.end)
    let ends = opened.manifest.segments.compactMap(\.end) + [opened.active.end]
    time = ends.map(\.statistics.lastTime).last { $0 > .epoch } ?? .epoch
    writeProgress = WriteProgress(
      durableThrough: max(opened.active.end.index, terms.firstIndex - 1))
    precondition(terms.lastIndex == writtenIndex, "term table does not end at the written index")
  }

  // MARK: State

  var isClusterMember: Bool { hardStateStore.isClusterMember }

  /// The durable manifest.
  package var manifest: ManifestState {
    // `_read` lends the manifest without copying it. A getter would retain all of the manifest's
    // arrays, even if the caller reads a single field.
    _read { yield manifestWriter.state }
  }
  /// The number of the last durable manifest edit.
  package var manifestEdit: UInt64 { manifestWriter.editNumber }
  package var group: UID { manifestWriter.state.group }
  package var firstIndex: LogIndex { terms.firstIndex }
  /// The index of the last accepted entry, which may not be written yet.
  package var lastIndex: LogIndex { terms.lastIndex }
  package var lastTerm: Term { terms.lastTerm }
  /// The index of the last entry written, whether or not it is synced.
  package var writtenIndex: LogIndex { writeProgress.writtenIndex }
  /// The index of the last entry synced.
  package var durableIndex: LogIndex { writeProgress.durableIndex }
  /// Every request through this ticket is written, unless it failed.
  package var writtenTicket: Ticket { writeProgress.writtenTicket }
  /// Every request through this ticket is durable, unless it failed.
  package var durableTicket: Ticket { writeProgress.durableTicket }
  /// The durable term and vote.
  package var hardState: HardState { hardStateStore.stored.hardState }
  /// The durable loss record, which is set while this node may be missing acknowledged entries.
  package var lossRecord: LossRecord? { hardStateStore.stored.lossRecord }
  /// Whether the write queue is below its limit. If not, the driver should apply backpressure.
  package var hasQueueCapacity: Bool { queue.pendingBytes < options.pendingBytesMax }
  /// Whether a writer job is in flight.
  package var isWriting: Bool { if case .busy = writer { true } else { false } }
  var isClosing: Bool { closeTicket != nil }
  package var isClosed: Bool { if case .closed = writer { true } else { false } }

  /// The size of the log's files, including preallocated space and the reserve. Dropped segments
  /// and quarantined files are not counted.
  package var diskBytes: Int {
    manifest.segments.reduce(0) { $0 + ($1.seal?.size ?? $1.capacity) }
      + (allocator.preallocated?.bytes ?? 0) + manifestWriter.diskBytes + 2 * Layout.voteFile
      + (reserve.exists || background.isCreatingReserve ? reserve.bytes : 0) + headroom.bytes
  }

  /// Returns the total size of the segments that contain the entries after `index`. The used part
  /// of the active segment is counted even if it contains no such entries.
  package func bytes(after index: LogIndex) -> Int {
    var bytes = 0
    for segment in manifest.segments.reversed() {
      bytes += self.bytes(of: segment)
      if segment.firstIndex <= index + 1 { break }
    }
    return bytes
  }

  /// Returns the index at which approximately the last `bytes` bytes of the log begin.
  ///
  /// The method selects whole segments, newest first, as long as their total size does not exceed
  /// `bytes`. It selects the newest non-empty segment even if that segment is too large. The result
  /// is the first index of the oldest selected segment, or `firstIndex` if that is higher.
  package func startIndex(ofLastBytes bytes: Int) -> LogIndex {
    var remaining = bytes
    var start = lastIndex + 1
    for segment in manifest.segments.reversed() {
      remaining -= self.bytes(of: segment)
      guard remaining >= 0 || start > lastIndex else { break }
      start = segment.firstIndex
    }
    return max(start, firstIndex)
  }

  private func bytes(of segment: SegmentRecord) -> Int {
    guard segment.uid != appender.record.uid else { return appender.end.offset }
    return segment.seal?.size ?? segment.end?.offset ?? segment.capacity
  }

  /// The number of completed truncations, including resets that discarded all entries. The count
  /// increases in the same call that makes the removed entries unreadable.
  package var truncationCount: Int { truncationHistory.count }

  /// The active segment and its batch index.
  package var active: (record: SegmentRecord, batches: [BatchLocation]) {
    (appender.record, appender.batches)
  }

  /// Returns the in-memory batch index of a segment, or `nil` if it must be loaded from the file.
  package func batches(of uid: UID) -> [BatchLocation]? {
    if uid == appender.record.uid { return appender.batches }
    return sealer.batches(of: uid)
  }

  // MARK: Requests

  private mutating func requireOpen() throws(LogError) {
    if let poison { throw poison }
    if isClosing || isClosed { throw LogError(.closed, "the log is closed") }
  }

  /// Throws unless the log can accept a request that adds or truncates entries.
  mutating func requireAppendable() throws(LogError) {
    try requireOpen()
    guard resetTicket == nil else {
      throw LogError(
        .unexpectedIndex, "the log is being reset to a snapshot; retry after the reset completes")
    }
  }

  mutating func makeTicket() -> Ticket {
    lastTicket += 1
    return lastTicket
  }

  /// Sets `time` from the wall clock of a standalone log. It waits for a clock that has been set
  /// back by up to a second, and follows a larger step.
  package mutating func setTime(fromClock clock: LogTime) {
    let isSlightlyBehind =
      clock < time && time.milliseconds - clock.milliseconds <= LogTime.stepBackMin
    if !isSlightlyBehind { time = clock }
  }

  /// Queues one entry for appending.
  package mutating func append(
    _ payload: RawSpan, kind: EntryKind = .data, term: Term
  ) throws(LogError) -> (index: LogIndex, ticket: Ticket) {
    try requireAppendable()
    guard payload.byteCount <= options.entryBytesMax else {
      throw LogError(
        .entryTooLarge,
        "entry is too large: \(payload.byteCount) bytes (limit \(options.entryBytesMax) bytes)")
    }
    try validateAppend(count: 1, after: terms.lastIndex, terms.lastTerm, term: term)
    return enqueue(payload, kind: kind, term: term)
  }

  /// Queues one entry per payload. If any entry is invalid, none are queued.
  ///
  /// `term` defaults to the term of the last entry.
  package mutating func append(
    _ payloads: [Bytes], kind: EntryKind = .data, term: Term? = nil
  ) throws(LogError) -> AppendReceipt {
    try requireAppendable()
    try validatePayloads(payloads)
    let term = term ?? terms.lastTerm
    try validateAppend(count: payloads.count, after: terms.lastIndex, terms.lastTerm, term: term)
    return enqueue(payloads, kind: kind, term: term)
  }

  /// Queues the deletion of all entries after `index`. If an append follows in the queue, the
  /// engine may combine the two requests into one write.
  package mutating func truncate(after index: LogIndex) throws(LogError) -> Ticket {
    try requireAppendable()
    try validateTruncation(after: index)
    return enqueue(truncationAfter: index)
  }

  /// Queues a truncation after `index` followed by an append. If either is invalid, neither is
  /// queued.
  ///
  /// `term` defaults to the term of the entry at `index`.
  package mutating func replace(
    after index: LogIndex, with payloads: [Bytes], kind: EntryKind = .data, term: Term? = nil
  ) throws(LogError) -> AppendReceipt {
    try requireAppendable()
    try validateTruncation(after: index)
    try validatePayloads(payloads)
    let lastTerm = terms.term(at: index)!
    let term = term ?? lastTerm
    try validateAppend(count: payloads.count, after: index, lastTerm, term: term)
    _ = enqueue(truncationAfter: index, isReplacement: true)
    return enqueue(payloads, kind: kind, term: term)
  }

  /// Queues an encoded batch, which is written unchanged. Its entries before `first` are skipped.
  ///
  /// - Throws: `LogError` with `unexpectedIndex` unless `first` is the next index and is in the
  ///   batch, or `corrupt` if the batch has the wrong group ID or fails verification.
  package mutating func append(_ batch: Batch, from first: LogIndex) throws(LogError) -> Ticket {
    try requireAppendable()
    let header = batch.header
    guard first == terms.lastIndex + 1, header.indices.contains(first) else {
      throw LogError(
        .unexpectedIndex,
        "cannot append batch \(header.firstIndex)-\(header.lastIndex) at index \(first): the log "
          + "ends at \(terms.lastIndex)")
    }
    guard header.group == group else {
      throw LogError(.corrupt, "batch has group ID \(header.group), expected \(group)")
    }
    let encoded: EncodedBatch
    do throws(FormatError) {
      try batch.verifyChecksums()
      encoded = try EncodedBatch(batch, from: first)
    } catch {
      throw LogError(.corrupt, "batch at index \(first) is corrupt: \(error.message)")
    }
    try validateAppend(
      count: Int(header.lastIndex - first) + 1, after: terms.lastIndex, terms.lastTerm,
      term: encoded.termRuns[0].term)
    let ticket = makeTicket()
    terms.append(encoded.termRuns, through: encoded.last)
    queue.append(.encoded(encoded, ticket))
    markerDeadline = nil
    return ticket
  }

  /// Queues a reset that makes the log start after the last entry of a snapshot.
  ///
  /// If the log has an entry with this index and term, it keeps the later entries. Otherwise it
  /// discards all entries (Raft paper, section 7). Appends and truncations are rejected until the
  /// reset completes.
  package mutating func reset(after index: LogIndex, term: Term) throws(LogError) -> Ticket {
    try requireAppendable()
    guard index >= max(firstIndex, compactingThrough) else {
      throw LogError(
        .trimmed,
        "cannot reset to trimmed index \(index): the log begins at "
          + "\(max(firstIndex, compactingThrough + 1))")
    }
    guard index < Layout.indexMax, term <= Layout.indexMax else {
      throw LogError(
        .outOfRange, "cannot reset to index \(index), term \(term): the limit is \(Layout.indexMax)"
      )
    }
    let ticket = makeTicket()
    resetTicket = ticket
    queue.append(.reset(after: index, term: term, ticket))
    return ticket
  }

  // MARK: Queueing and validation

  private mutating func enqueue(
    _ payload: RawSpan, kind: EntryKind, term: Term
  ) -> (index: LogIndex, ticket: Ticket) {
    let index = terms.lastIndex + 1
    let ticket = makeTicket()
    terms.append(through: index, term: term)
    queue.append(
      payload, kind: kind, term: term, time: time, index: index, group: group, ticket: ticket,
      limit: options.batchBytesMax)
    markerDeadline = nil
    return (index, ticket)
  }

  private mutating func enqueue(
    _ payloads: [Bytes], kind: EntryKind, term: Term
  ) -> AppendReceipt {
    let first = terms.lastIndex + 1
    queue.expect(bytes: payloads.reduce(0) { $0 + $1.count })
    var ticket: Ticket = 0
    for payload in payloads { ticket = enqueue(payload.span, kind: kind, term: term).ticket }
    return AppendReceipt(indices: first...terms.lastIndex, ticket: ticket)
  }

  private mutating func enqueue(truncationAfter index: LogIndex, isReplacement: Bool = false)
    -> Ticket
  {
    let ticket = makeTicket()
    // Queue the truncation even if `lastIndex` already equals `index`. An earlier truncation that
    // is still queued may have lowered `lastIndex`. If that truncation fails, the entries remain in
    // the log, so this request cannot be reported as complete yet.
    terms.truncate(after: index)
    queue.append(.truncate(after: index, isReplacement: isReplacement, ticket))
    return ticket
  }

  private func validatePayloads(_ payloads: [Bytes]) throws(LogError) {
    guard !payloads.isEmpty else {
      throw LogError(.outOfRange, "an append must contain at least one entry")
    }
    let limit = options.entryBytesMax
    guard let i = payloads.firstIndex(where: { $0.count > limit }) else { return }
    throw LogError(
      .entryTooLarge,
      "entry \(i + 1) of \(payloads.count) is too large: \(payloads[i].count) bytes "
        + "(limit \(limit) bytes)")
  }

  /// Throws unless `count` entries of `term` may follow the entry at index `last`.
  func validateAppend(
    count: Int, after last: LogIndex, _ lastTerm: Term, term: Term
  ) throws(LogError) {
    guard term >= lastTerm else {
      throw LogError(
        .termRegressed, "term \(term) is lower than the preceding entry's term \(lastTerm)")
    }
    guard term <= Layout.indexMax else {
      throw LogError(.outOfRange, "term \(term) exceeds the maximum of \(Layout.indexMax)")
    }
    let (end, overflow) = last.addingReportingOverflow(LogIndex(count))
    guard !overflow, end < Layout.indexMax else {
      throw LogError(.outOfRange, "log index would exceed the maximum of \(Layout.indexMax - 1)")
    }
  }

  private func validateTruncation(after index: LogIndex) throws(LogError) {
    guard index >= max(firstIndex - 1, compactingThrough) else {
      let first = max(firstIndex, compactingThrough + 1)
      throw LogError(
        trimmed: "cannot truncate after entry \(index): the log begins at \(first)",
        firstIndex: first)
    }
    guard index <= lastIndex else {
      throw LogError(
        .outOfRange, "cannot truncate after entry \(index): the log ends at \(lastIndex)")
    }
  }

  // MARK: Other requests

  /// Queues the deletion of all entries through `index`, which must be durable.
  package mutating func compact(through index: LogIndex) throws(LogError) -> Ticket {
    try requireOpen()
    guard index <= durableIndex, index <= lastIndex else {
      throw LogError(
        .outOfRange,
        "cannot trim through entry \(index): the last durable entry is "
          + "\(min(durableIndex, lastIndex))")
    }
    let ticket = makeTicket()
    compactingThrough = max(compactingThrough, index)
    queue.append(.compact(through: index, ticket))
    return ticket
  }

  /// Queues an atomic write of the term and vote.
  package mutating func save(_ state: HardState) throws(LogError) -> Ticket {
    try requireOpen()
    return enqueue(try hardStateStore.request(state))
  }

  /// Queues a write that sets the loss record, or clears it if `lossRecord` is `nil`.
  package mutating func save(lossRecord: LossRecord?) throws(LogError) -> Ticket {
    try requireOpen()
    return enqueue(hardStateStore.request(lossRecord: lossRecord))
  }

  /// Queues a write of `VoteFile.isSoleVoter` if that changes. Later entries are written after it.
  package mutating func save(isSoleVoter: Bool) throws(LogError) {
    try requireOpen()
    if let contents = hardStateStore.request(isSoleVoter: isSoleVoter) { _ = enqueue(contents) }
  }

  private mutating func enqueue(_ contents: HardStateStore.Contents) -> Ticket {
    let ticket = makeTicket()
    queue.append(.hardState(contents, ticket))
    return ticket
  }

  /// Queues a sync that makes all earlier successful requests durable, regardless of the sync mode.
  package mutating func sync() throws(LogError) -> Ticket {
    try requireOpen()
    let ticket = makeTicket()
    queue.append(.sync(ticket))
    return ticket
  }

  /// Queues the edit that marks a standalone log as having a snapshot. Returns `nil` if it is marked.
  package mutating func recordSnapshot() throws(LogError) -> Ticket? {
    guard !manifest.hasSavedSnapshot else { return nil }
    let ticket = try sync()
    // Pending edits precede all queued requests.
    manifestWriter.recordSnapshot()
    return ticket
  }

  /// Queues a final request that syncs the log and records a clean shutdown in the manifest.
  ///
  /// Repeated calls return the same ticket.
  package mutating func close() throws(LogError) -> Ticket {
    if let ticket = closeTicket { return ticket }
    try requireOpen()
    let ticket = makeTicket()
    closeTicket = ticket
    queue.append(.close(ticket))
    return ticket
  }

  /// The last entry that was recorded as committed, possibly in an earlier boot. After a loss, the
  /// log may no longer contain this entry.
  package var commitHint: LogPosition { watermarkWriter.record.commit }

  /// Stores a committed, durable entry as the commit hint with the next watermark update.
  ///
  /// That update is due at once if the hint moves to another segment. After a crash, the node may be
  /// unable to compact the segments after the hint, which can leave no room for a leader's snapshot.
  package mutating func setCommitHint(_ position: LogPosition, now: Duration) {
    guard !isClosing else { return }
    let segmentStart = manifest.segments.last { $0.firstIndex <= position.index }?.firstIndex ?? 0
    let isInNewSegment = commitHint.index < segmentStart
    watermarkWriter.setCommitHint(position, now: now)
    if isInNewSegment { watermarkWriter.expedite() }
  }

  /// Stores the size of the cluster in the watermark file (see `WatermarkRecord.memberCount`).
  package mutating func setMemberCount(_ count: Int) {
    if !isClosing { watermarkWriter.setMemberCount(UInt32(clamping: count)) }
  }

  /// The number of segments. Reading `manifest` from another module costs an allocation.
  package var segmentCount: Int { manifest.segments.count }

  /// See `WatermarkRecord.isRemoved`.
  package mutating func setRemoved(_ isRemoved: Bool) {
    if !isClosing { watermarkWriter.setRemoved(isRemoved) }
  }

  /// Returns the requests that have failed since the last call.
  package mutating func drainFailures() -> [FailedRequests] {
    defer { failures = [] }
    return failures
  }

  // MARK: Jobs

  /// Starts the next job of `lane`. Returns `nil` if no job is ready or the lane is busy.
  ///
  /// `now` is a monotonic time with an arbitrary origin.
  package mutating func nextJob(_ lane: Lane, now: Duration) -> DiskJob? {
    defer { checkInvariants() }
    guard poison == nil else { return nil }
    watermarkWriter.advance(to: now)
    switch lane {
    case .writer: return nextWriterJob(now: now)
    case .background: return nextBackgroundJob()
    }
  }

  /// Returns whether the driver should poll `lane` for a job. Returns `false` if the log is
  /// poisoned.
  ///
  /// For the writer lane, the result is `true` even if the queued requests are blocked on the
  /// background lane. For the background lane, the result is `false` while a job is in flight.
  ///
  /// The result does not cover timed work (see `deadline`), rolling a corrupt active segment, or
  /// writing the replacement for a corrupt segment.
  package func hasWork(_ lane: Lane) -> Bool {
    guard poison == nil else { return false }
    switch lane {
    case .writer:
      return !queue.isEmpty || needsManifestEdit || erasure != nil || interruptedRewrite != nil
        || reserve.needsRelease || hardStateStore.needsRewrite
        || appender.isEnding && allocator.preallocated != nil
        || isFillDue && appender.nextFill(options) != nil
    case .background:
      guard background.isIdle else { return false }
      if cleaner.hasWork || watermarkWriter.isDue { return true }
      guard interruptedRewrite == nil else { return false }
      return allocator.hasRequest || sealer.hasWork
        || (shouldCreateReserve || repacker.hasWork) && !isClosed
    }
  }

  /// The time at which the driver must poll the writer lane to start a timed sync, write a sync
  /// marker, update the watermark file or repack segments.
  ///
  /// The value is `nil` if none of these is scheduled, if a writer job is in flight, or if the log
  /// is closed or poisoned.
  package var deadline: Duration? {
    guard poison == nil, case .idle = writer else { return nil }
    if case .paused(_, let time)? = interruptedRewrite { return time }
    guard interruptedRewrite == nil else { return nil }
    // Ignore the marker deadline unless the queue is empty, because no marker is written while
    // requests are queued. Otherwise, while a request is blocked on the background lane, the driver
    // would keep seeing an expired deadline and poll in a busy loop.
    let background = Duration.earlier(watermarkWriter.deadline, repacker.deadline)
    return .earlier(.earlier(syncDeadline, background), queue.isEmpty ? markerDeadline : nil)
  }

  /// Reports the result of an in-flight job. `failure` is `nil` if every step succeeded.
  package mutating func completed(_ id: JobID, _ failure: StepFailure?, now: Duration) {
    defer { checkInvariants() }
    if case .busy(let job, let work) = writer, job == id {
      writer = .idle
      // Ignore the result if the other lane poisoned the log while this job was running.
      guard poison == nil else { return }
      if let failure { didFail(work, failure, now: now) } else { didFinish(work, now: now) }
    } else if case .busy(let job, let work) = background, job == id {
      background = .idle
      guard poison == nil else { return }
      if let failure { didFail(work, failure, now: now) } else { didFinish(work, now: now) }
    } else {
      preconditionFailure("completed job is not in flight")
    }
  }

  mutating func makeJob(_ steps: [DiskStep]) -> DiskJob {
    defer { nextJobNumber += 1 }
    return DiskJob(id: JobID(nextJobNumber), steps: steps)
  }

  /// Stops all further disk jobs and fails every pending request with `error`.
  mutating func poison(_ error: LogError) {
    guard poison == nil else { return }
    poison = error
    // This range includes the requests in flight, whose results will be ignored.
    let waiting = writtenTicket < lastTicket ? [writtenTicket + 1...lastTicket] : []
    _ = queue.removeAll()
    failures.append(FailedRequests(tickets: waiting, error: error))
  }

  func checkInvariants() {
    precondition(firstIndex <= durableIndex + 1, "first index is past the durable entries")
    writeProgress.checkInvariants()
    // The indices can differ while a request is pending: `lastIndex` changes when an append or
    // truncation is accepted, and `writtenIndex` when it completes.
    let isIdle = queue.isEmpty && writer.isIdle && erasure == nil && poison == nil
    precondition(!isIdle || writtenIndex == lastIndex, "idle log has unwritten changes")
    precondition(
      appender.durableOrdinal <= appender.end.ordinal,
      "durable ordinal exceeds the last written ordinal")
  }
}

extension Duration {
  /// Returns the earlier of two deadlines, where `nil` means no deadline.
  @inlinable package static func earlier(_ a: Duration?, _ b: Duration?) -> Duration? {
    guard let a, let b else { return a ?? b }
    return min(a, b)
  }
}
