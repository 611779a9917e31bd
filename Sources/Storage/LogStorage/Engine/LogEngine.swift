package import LogBuffers
public import LogFormat
package import LogIO
package import LogRecovery

/// Who carries a job out.
package enum Lane: Sendable, CaseIterable {
  /// Batches, manifest edits, votes: what somebody waits for.
  case writer
  /// Spares, seals, removals: what can take its time.
  case background
}

/// What became of requests, where it is not success.
package struct FailedRequests: Sendable {
  package let tickets: [ClosedRange<Ticket>]
  package let error: LogError
}

/// Where appended entries landed, and what to wait for.
public struct AppendReceipt: Hashable, Sendable {
  /// The indices that the entries have, in order.
  public let indices: ClosedRange<LogIndex>
  package let ticket: Ticket
}

/// The write-ahead log as a deterministic state machine: it turns requests, job results and the
/// current time into disk jobs.
///
/// The engine validates requests, orders jobs and routes their results. Its components, such as
/// `ManifestWriter` and `SegmentAllocator`, each own their state and never call each other.
///
/// Invariants:
/// - The engine performs no I/O, reads no clock, and derives all randomness from its seed.
/// - Each lane has at most one job in flight, so its jobs run in order.
/// - Nothing is durable until the job that syncs it is reported as successful.
/// - Once a failed write or sync has poisoned the log, nothing more becomes durable.
/// - `firstIndex <= durableIndex + 1` and `durableIndex <= writtenIndex`. When no writes are
///   pending, `writtenIndex == lastIndex`.
package struct LogEngine: ~Copyable {
  private let passByAddress = PassByAddress()
  package let options: EngineOptions

  // What the disk is known to hold.
  var manifestWriter: ManifestWriter
  var hardStateStore: HardStateStore
  var appender: SegmentAppender
  package let boot: Boot

  // The sources of background jobs.
  var allocator: SegmentAllocator
  var sealer = SegmentSealer()
  var cleaner = FileCleaner()
  var reserve: SpaceReserve

  // What was asked for.
  var queue = WriteQueue()
  /// The terms of all entries up to the last one that was taken, written or not.
  package internal(set) var terms: TermTable
  var lastTicket: Ticket = 0

  // What is on its way.
  var nextJobNumber: UInt64 = 1
  var writer = WriterState.idle
  /// Batches that failed for want of space, to be taken away before anybody is told, and where their frames
  /// may lie.
  var erasure: (tickets: ClosedRange<Ticket>, cause: LogError, frames: [Int])?
  /// Work whose last steps are carried out again once the reserve is given up.
  var interrupted: WriterWork?
  var background = BackgroundState.idle
  /// The rebuilt segment that will replace a corrupt one.
  var pendingReplacement: Replacement?
  /// The request to begin behind a snapshot, while it waits.
  var restarting: Ticket?
  /// The request to close, once there was one.
  var closing: Ticket?
  /// The highest index that a waiting compaction removes.
  var compactingThrough: LogIndex = 0

  // What has been done.
  var watermarks: Watermarks
  var failures: [FailedRequests] = []
  /// Non-fatal I/O errors from background jobs, kept until the driver logs them.
  var warnings: [StorageError] = []
  /// Why the log answers nothing more.
  package internal(set) var poison: LogError?
  /// When the last write that is not synced yet has to be.
  var syncDeadline: Duration?
  /// When the last batch is to be vouched for.
  var markerDeadline: Duration?
  /// What was written last.
  var recent: TailCache
  /// Truncations that were done, for readers.
  let truncationHistory = TruncationHistory()
  /// Syncs that were carried out, for people.
  package internal(set) var syncCount = 0

  /// - Parameters:
  ///   - opened: what recovery made of the directory.
  ///   - options: sizes and modes.
  ///   - seed: what names and salts are drawn from.
  package init(_ opened: OpenedLog, options: EngineOptions, seed: UInt64) {
    self.options = options
    manifestWriter = ManifestWriter(opened, headroomBytes: options.manifestRoom)
    hardStateStore = HardStateStore(opened)
    appender = SegmentAppender(opened.active, group: opened.manifest.group)
    boot = opened.boot
    reserve = SpaceReserve(bytes: options.reserveBytes, existingBytes: opened.reserveBytes)
    allocator = SegmentAllocator(options: options, lastSequence: opened.lastSequence, seed: seed)
    recent = TailCache(bytesMax: options.recentBytesMax)
    terms = Self.terms(opened.manifest, opened.active.end)
    watermarks = Watermarks(durableThrough: max(opened.active.end.index, terms.firstIndex - 1))
    precondition(terms.lastIndex == writtenIndex, "the term table does not reach the last entry")
  }

  // MARK: The log as it stands

  /// The durable manifest.
  package var manifest: ManifestState {
    // Yields in place: a getter would retain each array for a caller that reads a single field.
    _read { yield manifestWriter.state }
  }
  package var group: UID { manifestWriter.state.group }
  package var firstIndex: LogIndex { terms.firstIndex }
  /// The last index that was taken, written or not.
  package var lastIndex: LogIndex { terms.lastIndex }
  package var lastTerm: Term { terms.lastTerm }
  /// The index of the last entry written, whether or not it is synced.
  package var writtenIndex: LogIndex { watermarks.writtenIndex }
  /// The index of the last entry synced.
  package var durableIndex: LogIndex { watermarks.durableIndex }
  /// Every request through this ticket is written, unless it failed.
  package var writtenTicket: Ticket { watermarks.writtenTicket }
  /// Every request through this ticket is durable, unless it failed.
  package var durableTicket: Ticket { watermarks.durableTicket }
  /// The durable term and vote.
  package var hardState: HardState { hardStateStore.stored.hardState }
  /// The durable loss record, which is set while this node may be missing acknowledged entries.
  package var mark: LossRecord? { hardStateStore.stored.lossRecord }
  /// False when so much waits for the disk that a caller should wait too.
  package var hasRoom: Bool { queue.pendingBytes < options.pendingBytesMax }
  /// True while a job of the writer is out.
  package var isWriting: Bool { if case .busy = writer { true } else { false } }
  var isClosing: Bool { closing != nil }
  package var isClosed: Bool { if case .closed = writer { true } else { false } }

  /// Bytes that the log's files take, prepared space included.
  package var diskBytes: Int {
    manifest.segments.reduce(0) { $0 + ($1.seal?.size ?? $1.capacity) }
      + (allocator.preallocated?.bytes ?? 0) + manifestWriter.diskBytes + 2 * Layout.voteFile
      + (reserve.exists || background.isCreatingReserve ? reserve.bytes : 0)
  }

  /// Bytes of the segments that hold entries behind `index`.
  package func bytes(behind index: LogIndex) -> Int {
    var bytes = 0
    for segment in manifest.segments.reversed() {
      bytes += self.bytes(of: segment)
      if segment.firstIndex <= index + 1 { break }
    }
    return bytes
  }

  /// The first entry of the segments that are within the last `bytes` of the log; at least the newest one is.
  package func start(ofLast bytes: Int) -> LogIndex {
    var left = bytes
    var start = lastIndex + 1
    for segment in manifest.segments.reversed() {
      left -= self.bytes(of: segment)
      guard left >= 0 || start > lastIndex else { break }
      start = segment.firstIndex
    }
    return max(start, firstIndex)
  }

  private func bytes(of segment: SegmentRecord) -> Int {
    guard segment.uid != appender.record.uid else { return appender.end.offset }
    return segment.seal?.size ?? segment.end?.offset ?? segment.capacity
  }

  /// Truncations that were done; it rises in the step in which their entries stop being readable.
  package var truncations: Int { truncationHistory.count }

  /// The segment that is being written, and the batches in it.
  package var active: (record: SegmentRecord, batches: [BatchLocation]) {
    (appender.record, appender.batches)
  }

  /// The batches of a segment that is not sealed yet; nil when its file's footer says it.
  package func batches(of uid: UID) -> [BatchLocation]? {
    if uid == appender.record.uid { return appender.batches }
    return sealer.batches(of: uid)
  }

  // MARK: Requests

  private mutating func admit() throws(LogError) {
    if let poison { throw poison }
    if isClosing || isClosed { throw LogError(.closed, "the log is closed") }
  }

  /// For requests that change which entries there are.
  mutating func admitChange() throws(LogError) {
    try admit()
    guard restarting == nil else {
      throw LogError(.unexpectedIndex, "the log is about to begin behind a snapshot: wait for that")
    }
  }

  mutating func ticket() -> Ticket {
    lastTicket += 1
    return lastTicket
  }

  /// Takes an entry; it is done when `durableTicket` (or `writtenTicket`, in the other sync modes)
  /// reaches the ticket.
  package mutating func append(
    _ payload: RawSpan, kind: EntryKind = .data, term: Term
  ) throws(LogError) -> (index: LogIndex, ticket: Ticket) {
    try admitChange()
    guard payload.byteCount <= options.entryBytesMax else {
      throw LogError(
        .entryTooLarge,
        "an entry of \(payload.byteCount) bytes; this log takes up to \(options.entryBytesMax)")
    }
    try requireNumbers(for: 1, behind: terms.lastIndex, terms.lastTerm, term: term)
    return take(payload, kind: kind, term: term)
  }

  /// Takes entries, all of them or none.
  ///
  /// - Parameters:
  ///   - payloads: an entry each, in their order.
  ///   - kind: what all of them are.
  ///   - term: the term of all of them; nil for the last entry's.
  package mutating func append(
    _ payloads: [Bytes], kind: EntryKind = .data, term: Term? = nil
  ) throws(LogError) -> AppendReceipt {
    try admitChange()
    try requireSizes(payloads)
    let term = term ?? terms.lastTerm
    try requireNumbers(for: payloads.count, behind: terms.lastIndex, terms.lastTerm, term: term)
    return take(payloads, kind: kind, term: term)
  }

  /// Cuts off every entry behind `index`. What is appended next takes their place in the same write.
  package mutating func truncate(after index: LogIndex) throws(LogError) -> Ticket {
    try admitChange()
    try requireCut(after: index)
    return take(truncationAfter: index)
  }

  /// Cuts off every entry behind `index` and takes others in their place, all of it or nothing.
  ///
  /// - Parameters:
  ///   - index: the last entry that stays.
  ///   - payloads: an entry each, in their order.
  ///   - kind: what all of them are.
  ///   - term: the term of all of them; nil for that of the entry at `index`.
  package mutating func replace(
    after index: LogIndex, with payloads: [Bytes], kind: EntryKind = .data, term: Term? = nil
  ) throws(LogError) -> AppendReceipt {
    try admitChange()
    try requireCut(after: index)
    try requireSizes(payloads)
    let lastTerm = terms.term(at: index)!
    let term = term ?? lastTerm
    try requireNumbers(for: payloads.count, behind: index, lastTerm, term: term)
    _ = take(truncationAfter: index)
    return take(payloads, kind: kind, term: term)
  }

  /// Takes a batch as it was encoded elsewhere, where `first` is the next index: its entries from there
  /// on. The bytes are written as they are.
  ///
  /// - Throws: `LogError` with `damaged` if the batch is of another group, or is not what its checksums
  ///   say; nothing was taken then.
  package mutating func append(_ batch: Batch, from first: LogIndex) throws(LogError) -> Ticket {
    try admitChange()
    let header = batch.header
    guard first == terms.lastIndex + 1, header.indices.contains(first) else {
      throw LogError(
        .unexpectedIndex,
        "a batch of entries \(header.firstIndex) to \(header.lastIndex) for index \(first), and the "
          + "log ends at \(terms.lastIndex)")
    }
    guard header.group == group else {
      throw LogError(.damaged, "a batch of group \(header.group), and this is \(group)")
    }
    let ready: EncodedBatch
    do throws(FormatError) {
      try batch.verifyChecksums()
      ready = try EncodedBatch(batch, from: first)
    } catch {
      throw LogError(.damaged, "a batch for index \(first) is not what was sent: \(error.message)")
    }
    try requireNumbers(
      for: Int(header.lastIndex - first) + 1, behind: terms.lastIndex, terms.lastTerm,
      term: ready.termRuns[0].term)
    let ticket = ticket()
    terms.append(ready.termRuns, through: ready.last)
    queue.append(.ready(ready, ticket))
    markerDeadline = nil
    return ticket
  }

  /// Lets the log begin behind an entry that a snapshot holds. If the log has that very entry, those
  /// behind it stay; otherwise they are gone. Until that is done no entries are taken.
  package mutating func reset(after index: LogIndex, of term: Term) throws(LogError) -> Ticket {
    try admitChange()
    guard index >= max(firstIndex, compactingThrough) else {
      throw LogError(.compacted, "beginning behind \(index), and the log begins at \(firstIndex)")
    }
    guard index < Layout.indexMax, term <= Layout.indexMax else {
      throw LogError(.outOfRange, "beginning behind \(index), of term \(term)")
    }
    let ticket = ticket()
    restarting = ticket
    queue.append(.restart(after: index, of: term, ticket))
    return ticket
  }

  // MARK: Taking what was checked

  private mutating func take(
    _ payload: RawSpan, kind: EntryKind, term: Term
  ) -> (index: LogIndex, ticket: Ticket) {
    let index = terms.lastIndex + 1
    let ticket = ticket()
    terms.append(through: index, term: term)
    queue.append(
      payload, kind: kind, term: term, index: index, group: group, ticket: ticket,
      limit: options.batchBytesMax)
    markerDeadline = nil
    return (index, ticket)
  }

  private mutating func take(
    _ payloads: [Bytes], kind: EntryKind, term: Term
  ) -> AppendReceipt {
    let first = terms.lastIndex + 1
    queue.expect(bytes: payloads.reduce(0) { $0 + $1.count })
    var ticket: Ticket = 0
    for payload in payloads { ticket = take(payload.span, kind: kind, term: term).ticket }
    return AppendReceipt(indices: first...terms.lastIndex, ticket: ticket)
  }

  private mutating func take(truncationAfter index: LogIndex) -> Ticket {
    let ticket = ticket()
    // Also where the log seems to end there already: what made it end there may fail yet.
    terms.truncate(after: index)
    queue.append(.truncate(after: index, ticket))
    return ticket
  }

  private func requireSizes(_ payloads: [Bytes]) throws(LogError) {
    guard !payloads.isEmpty else {
      throw LogError(.outOfRange, "an append of no entries: there is no index to return")
    }
    let limit = options.entryBytesMax
    guard let i = payloads.firstIndex(where: { $0.count > limit }) else { return }
    throw LogError(
      .entryTooLarge,
      "entry \(i + 1) of \(payloads.count) has \(payloads[i].count) bytes; this log takes up to "
        + "\(limit)")
  }

  func requireNumbers(
    for count: Int, behind last: LogIndex, _ lastTerm: Term, term: Term
  ) throws(LogError) {
    guard term >= lastTerm else {
      throw LogError(.termRegressed, "an entry of term \(term) behind one of term \(lastTerm)")
    }
    guard term <= Layout.indexMax else {
      throw LogError(.outOfRange, "term \(term) is more than a log may reach")
    }
    let (end, isPast) = last.addingReportingOverflow(LogIndex(count))
    guard !isPast, end < Layout.indexMax else {
      throw LogError(.outOfRange, "the log's indices are used up")
    }
  }

  private func requireCut(after index: LogIndex) throws(LogError) {
    guard index >= max(firstIndex - 1, compactingThrough) else {
      throw LogError(
        .compacted, "truncating after entry \(index), but the log begins at \(firstIndex)")
    }
    guard index <= lastIndex else {
      throw LogError(.outOfRange, "truncating after entry \(index) of \(lastIndex)")
    }
  }

  // MARK: Other requests

  /// Forgets every entry up to `index`; files that hold nothing else are deleted.
  package mutating func compact(through index: LogIndex) throws(LogError) -> Ticket {
    try admit()
    guard index <= durableIndex, index <= lastIndex else {
      throw LogError(
        .outOfRange, "compacting through entry \(index), of which \(durableIndex) are durable")
    }
    let ticket = ticket()
    compactingThrough = max(compactingThrough, index)
    queue.append(.compact(through: index, ticket))
    return ticket
  }

  /// Stores term and vote, together.
  package mutating func save(_ state: HardState) throws(LogError) -> Ticket {
    try admit()
    return enqueue(try hardStateStore.request(state))
  }

  /// Stores that the directory may have lost something that it acknowledged, or that it has it back.
  package mutating func save(mark: LossRecord?) throws(LogError) -> Ticket {
    try admit()
    return enqueue(hardStateStore.request(lossRecord: mark))
  }

  private mutating func enqueue(_ contents: HardStateStore.Contents) -> Ticket {
    let ticket = ticket()
    queue.append(.hardState(contents, ticket))
    return ticket
  }

  /// Done when everything that was asked before is on the disk, whatever the sync mode.
  package mutating func sync() throws(LogError) -> Ticket {
    try admit()
    let ticket = ticket()
    queue.append(.sync(ticket))
    return ticket
  }

  /// Finishes what was asked, syncs, and notes in the manifest that this was a clean stop.
  ///
  /// Closing a log that is being closed is the same request once more.
  package mutating func close() throws(LogError) -> Ticket {
    if let closing { return closing }
    try admit()
    let ticket = ticket()
    closing = ticket
    queue.append(.close(ticket))
    return ticket
  }

  /// Requests that failed since the last call.
  package mutating func takeFailures() -> [FailedRequests] {
    defer { failures = [] }
    return failures
  }

  // MARK: Jobs

  /// The next job of a lane, or nil while there is nothing to do or one is out.
  ///
  /// - Parameters:
  ///   - lane: whose turn it is.
  ///   - now: a monotonic time, on any scale.
  package mutating func nextJob(_ lane: Lane, now: Duration) -> DiskJob? {
    defer { checkInvariants() }
    guard poison == nil else { return nil }
    switch lane {
    case .writer: return nextWriterJob(now: now)
    case .background: return nextBackgroundJob()
    }
  }

  /// True when a lane has something to do, or waits for the other one to have done something.
  package func hasWork(_ lane: Lane) -> Bool {
    guard poison == nil else { return false }
    switch lane {
    case .writer:
      return !queue.isEmpty || needsManifestEdit || erasure != nil || interrupted != nil
        || reserve.needsRelease
    case .background:
      guard background.isIdle else { return false }
      return cleaner.hasWork || allocator.hasRequest || sealer.hasWork
        || (wantsReserve && !isClosed)
    }
  }

  /// When the writer has something to do even if nobody asks; nil for never.
  package var deadline: Duration? {
    guard poison == nil, case .idle = writer else { return nil }
    // A marker is for an idle writer: behind what waits for the background it has no time.
    switch (syncDeadline, queue.isEmpty ? markerDeadline : nil) {
    case (let a?, let b?): return min(a, b)
    case (let a, let b): return a ?? b
    }
  }

  /// Reports the result of an in-flight job. `failure` is `nil` if every step succeeded.
  package mutating func completed(_ id: JobID, _ failure: StepFailure?, now: Duration) {
    defer { checkInvariants() }
    if case .busy(let job, let work) = writer, job == id {
      writer = .idle
      // What the other lane's failure has put in doubt is not believed any more.
      guard poison == nil else { return }
      if let failure { failed(work, failure) } else { finished(work, now: now) }
    } else if case .busy(let job, let work) = background, job == id {
      background = .idle
      guard poison == nil else { return }
      if let failure { failed(work, failure) } else { finished(work) }
    } else {
      preconditionFailure("a job was reported that is not out")
    }
  }

  mutating func newJob(_ steps: [DiskStep]) -> DiskJob {
    defer { nextJobNumber += 1 }
    return DiskJob(id: JobID(nextJobNumber), steps: steps)
  }

  /// Nothing on the disk is trusted from here on; everybody who waits is told.
  mutating func poison(_ error: LogError) {
    guard poison == nil else { return }
    poison = error
    // Also those whose job is out, and will not be believed.
    let waiting = writtenTicket < lastTicket ? [writtenTicket + 1...lastTicket] : []
    _ = queue.removeAll()
    failures.append(FailedRequests(tickets: waiting, error: error))
  }

  func checkInvariants() {
    precondition(firstIndex <= durableIndex + 1, "the log begins behind what is durable")
    watermarks.checkInvariants()
    // A truncation lowers the last index when it is taken, the written one when it is done.
    let isSettled = queue.isEmpty && writer.isIdle && erasure == nil && poison == nil
    precondition(!isSettled || writtenIndex == lastIndex, "written and taken entries differ")
    precondition(appender.durableOrdinal <= appender.end.ordinal, "durable past the end")
  }
}
