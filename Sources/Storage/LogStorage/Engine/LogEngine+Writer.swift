// The writer lane: batches, truncations, rolls, manifest edits, votes. One job at a time.
//
// Durability.md gives the reason for each sync in here, and the test that fails without it.

import LogBuffers
import LogFormat
import LogIO
import LogRecovery

extension LogEngine {
  mutating func nextWriterJob(now: Duration) -> DiskJob? {
    guard case .idle = writer else { return nil }
    if let erasure {
      self.erasure = nil
      return eraseJob(erasure.tickets, erasure.cause, frames: erasure.frames)
    }
    if reserve.needsRelease { return start(.release, reserve.releaseSteps) }
    if let work = interrupted {
      interrupted = nil
      return start(work, work.update?.steps ?? [])
    }
    if let job = noteJob() { return job }
    // Before the queue, which need never be empty: the interval is a promise.
    if let syncDeadline, now >= syncDeadline { return syncJob(ticket: nil) }
    if appender.isCorrupt, let job = leaveJob() { return job }
    while let item = queue.first {
      if let job = job(for: item) { return job }
      // No job: either it waits for the background, or it failed and the next one gets its turn.
      if let next = queue.first, next.tickets == item.tickets { return nil }
    }
    if let markerDeadline, now >= markerDeadline { return markerJob() }
    return nil
  }

  mutating func start(_ work: WriterWork, _ steps: [DiskStep]) -> DiskJob {
    let job = newJob(steps)
    writer = .busy(job.id, work)
    return job
  }

  private mutating func job(for item: PendingWrite) -> DiskJob? {
    switch item {
    case .batch, .ready:
      return frameJob(needs: item.batchBytes!, truncateAfter: nil)
    case .truncate(let index, let ticket):
      if index < appender.record.previousIndex { return cutJob(after: index, ticket) }
      if let bytes = queue.second?.batchBytes, hasRoom(for: bytes) {
        return frameJob(needs: bytes, truncateAfter: index)
      }
      if index == appender.end.index { return syncJob(ticket: ticket) }
      // Its replacement goes to the next segment, which begins where this one is cut here.
      return frameJob(needs: Layout.page, truncateAfter: index)
    case .hardState(let contents, let ticket):
      return hardStateJob(contents, ticket)
    case .compact(let index, let ticket):
      return compactJob(through: index, ticket)
    case .restart(let index, let term, let ticket):
      return restartJob(after: index, of: term, ticket)
    case .adopt(let segment, let ticket): return adoptJob(segment, ticket)
    case .sync(let ticket):
      return syncJob(ticket: ticket)
    case .close(let ticket):
      return closeJob(ticket)
    }
  }

  // MARK: Frames

  /// Writes what is at the head of the queue, or makes room for it first.
  private mutating func frameJob(needs bytes: Int, truncateAfter: LogIndex?) -> DiskJob? {
    guard hasRoom(for: bytes) else { return rollJob(needs: bytes) }
    prepareSpareInTime()
    let syncs = options.syncMode == .always
    var tickets: ClosedRange<Ticket>
    var write: FramedWrite
    var item = queue.removeFirst()
    tickets = item.tickets
    if truncateAfter != nil, let bytes = queue.first?.batchBytes, hasRoom(for: bytes) {
      item = queue.removeFirst()
      tickets = tickets.lowerBound...item.tickets.upperBound
    }
    var last = truncateAfter ?? 0
    switch item {
    case .batch(let batch):
      let framed = batch.finish(options.compression)
      last = framed.lastIndex
      write = appender.frame(
        framed, truncateAfter: truncateAfter, manifestEdit: manifestWriter.editNumber)
    case .ready(let ready, _):
      last = ready.last
      write = appender.frame(
        ready.framed(), from: ready.first, truncateAfter: truncateAfter,
        manifestEdit: manifestWriter.editNumber)
    default:
      write = appender.frameTruncation(after: last, manifestEdit: manifestWriter.editNumber)
    }
    if let more = frameMore(behind: write) {
      (write, last) = (more.write, more.write.end.index)
      tickets = tickets.lowerBound...more.last
    }
    let file = appender.fileName
    write.trailingZeros = appender.zeros(behind: write, options)
    let step = DiskStep.write(
      file, write.bytes, at: write.offset, trailingZeros: write.trailingZeros)
    return start(
      .frame(write, tickets: tickets, index: last, syncs: syncs),
      syncs ? [step, .sync(file)] : [step])
  }

  /// Batches that others have encoded come many at a time: those that wait behind a write, and fit, share its sync.
  ///
  /// - Returns: all of that as one write, and the last request in it; nil if nothing waits that fits.
  private mutating func frameMore(
    behind first: FramedWrite
  ) -> (write: FramedWrite, last: Ticket)? {
    guard case .ready? = queue.first else { return nil }
    var writes = [first]
    var last: Ticket?
    var bytes = first.bytes.count
    while case .ready(let ready, let ticket)? = queue.first {
      bytes += ready.segmentBytes
      guard bytes <= options.batchBytesMax,
        ready.segmentBytes <= appender.bytesFree(behind: writes)
      else { break }
      _ = queue.removeFirst()
      writes.append(
        appender.frame(
          ready.framed(), from: ready.first, truncateAfter: nil,
          manifestEdit: manifestWriter.editNumber,
          behind: writes.last))
      last = ticket
    }
    return last.map { (.joined(writes), $0) }
  }

  /// True when the active segment can take so much, and still be ended.
  private func hasRoom(for bytes: Int) -> Bool {
    bytes <= appender.bytesFree && !appender.isTainted
  }

  /// Without its first frame nothing of a write is part of the log. The others go all the same: where the
  /// manifest is lost, whatever can be read is taken for an entry that somebody may miss.
  private mutating func eraseJob(
    _ tickets: ClosedRange<Ticket>, _ cause: LogError, frames: [Int]
  ) -> DiskJob? {
    var zeros = ByteWriter(capacity: Layout.page)
    zeros.fill(0, count: Layout.page)
    let (page, file) = (zeros.finish(), appender.fileName)
    return start(
      .erase(tickets: tickets, cause),
      frames.map { .write(file, page, at: $0) } + [.sync(file)])
  }

  private mutating func markerJob() -> DiskJob? {
    markerDeadline = nil
    guard appender.bytesFreeForMarker >= Layout.page, appender.isSynced, !appender.isTainted
    else { return nil }
    let write = appender.frameMarker(manifestEdit: manifestWriter.editNumber)
    let file = appender.fileName
    return start(
      .marker(write), [.write(file, write.bytes, at: write.offset), .sync(file)])
  }

  private mutating func syncJob(ticket: Ticket?) -> DiskJob? {
    syncDeadline = nil
    let steps: [DiskStep] = appender.isSynced ? [] : [.sync(appender.fileName)]
    return start(.sync(ordinal: appender.end.ordinal, ticket: ticket), steps)
  }

  // MARK: New segments

  /// Ends the active segment and activates a spare, if there is one that is large enough.
  private mutating func rollJob(needs bytes: Int) -> DiskJob? {
    guard let spare = takeSpare(needs: bytes) else { return noteJob() }
    let record = newRecord(
      firstIndex: appender.end.index + 1, previousTerm: appender.end.term, capacity: spare.bytes)
    let update = manifestWriter.prepare([
      .ended(appender.record.uid, appender.end, isCut: false), .added(record),
    ])
    var steps: [DiskStep] = appender.isSynced ? [] : [.sync(appender.fileName)]
    steps += activation(of: spare, as: record) + [.close(appender.fileName)] + update.steps
    return start(.roll(record, update), steps)
  }

  /// The log goes on in another segment as soon as there is one. Nobody has to wait for that: this one has room.
  private mutating func leaveJob() -> DiskJob? {
    guard allocator.preallocated != nil else {
      prepareSpare()
      return nil
    }
    return rollJob(needs: Layout.page)
  }

  /// Truncates to an index below the active segment: whole segments leave the log, the one that
  /// holds the index ends there, and a new one follows. One edit, so it happens or it does not.
  private mutating func cutJob(after index: LogIndex, _ ticket: Ticket) -> DiskJob? {
    guard let spare = takeSpare(needs: Layout.page, frees: true) else { return noteJob() }
    let term = writtenTerm(at: index)
    var changes: [ManifestChange] = []
    for segment in manifest.segments.reversed() {
      if segment.firstIndex > index {
        changes.append(.dropped(segment.uid))
        continue
      }
      if var end = segment.end, end.index > index {
        end.index = index
        end.term = term
        end.termRuns.removeAll { $0.firstIndex > index }
        changes.append(.ended(segment.uid, end, isCut: segment.isCut))
      }
      break
    }
    let record = newRecord(firstIndex: index + 1, previousTerm: term, capacity: spare.bytes)
    changes.append(.added(record))
    let update = manifestWriter.prepare(changes)
    return start(
      .cut(record, update, after: index, ticket),
      activation(of: spare, as: record) + [.close(appender.fileName)] + update.steps)
  }

  /// The log begins behind an entry that a snapshot holds. Where it has that very entry this is a
  /// compaction, and what follows stays; otherwise all segments leave the log, and a new one begins
  /// there: one edit, so it happens or it does not.
  private mutating func restartJob(
    after index: LogIndex, of term: Term, _ ticket: Ticket
  ) -> DiskJob? {
    if holds(index, of: term) { return compactJob(through: index, ticket) }
    guard let spare = takeSpare(needs: Layout.page, frees: true) else { return noteJob() }
    let record = newRecord(firstIndex: index + 1, previousTerm: term, capacity: spare.bytes)
    let update = manifestWriter.prepare(
      [.first(index + 1, previousTerm: term)] + manifest.segments.map { .dropped($0.uid) }
        + [.added(record)])
    return start(
      .restart(record, update, ticket),
      activation(of: spare, as: record) + [.close(appender.fileName)] + update.steps)
  }

  private func holds(_ index: LogIndex, of term: Term) -> Bool {
    index <= appender.end.index && index >= manifest.previousIndex && writtenTerm(at: index) == term
  }

  /// The term of an entry that is written, whatever waits in the queue.
  private func writtenTerm(at index: LogIndex) -> Term {
    if index >= appender.record.firstIndex {
      return appender.end.termRuns.last { $0.firstIndex <= index }?.term
        ?? appender.record.previousTerm
    }
    for segment in manifest.segments.reversed() where segment.firstIndex <= index {
      return segment.end?.termRuns.last { $0.firstIndex <= index }?.term ?? segment.previousTerm
    }
    return manifest.previousTerm
  }

  mutating func newRecord(
    firstIndex: LogIndex, previousTerm: Term, capacity: Int
  ) -> SegmentRecord {
    // Drawn only when the roll begins: a roll that fails for want of space takes the next number.
    let header = allocator.makeHeader(
      purpose: .roll, firstIndex: firstIndex, previousTerm: previousTerm, in: manifestWriter.state)
    return SegmentRecord(header: header, capacity: capacity)
  }

  /// The spare gets its header, then its name; the edit that follows makes it part of the log.
  ///
  /// - Parameter others: names that other files get, and that are synced with this one.
  func activation(
    of spare: PreallocatedSegment, as record: SegmentRecord, besides others: [DiskStep] = []
  ) -> [DiskStep] {
    [
      .write(spare.name, record.header(group: group).encoded(), at: 0),
      .sync(spare.name),
      .rename(spare.name, to: record.fileName),
    ] + others + [.syncDirectory(nil)]
  }

  // MARK: Manifest and votes

  /// Whether finished background work is waiting to be recorded in the manifest.
  var needsManifestEdit: Bool {
    if case .approved? = pendingReplacement?.stage { return true }
    return manifestWriter.hasPendingChanges
  }

  /// Seals and removals that are done and not in the manifest yet.
  mutating func noteJob() -> DiskJob? {
    guard needsManifestEdit else { return nil }
    let replacement = takeApproved()
    guard replacement != nil || manifestWriter.hasPendingChanges else { return nil }
    let update = manifestWriter.preparePendingChanges(with: replacement)
    let naming = replacement?.segment.naming ?? []
    return start(.note(update, replacement?.damaged), naming + update.steps)
  }

  private mutating func compactJob(through index: LogIndex, _ ticket: Ticket) -> DiskJob? {
    guard index >= manifest.firstIndex else {
      return start(.sync(ordinal: appender.durableOrdinal, ticket: ticket), [])
    }
    // A truncation that came first may have taken the entries, and what was to replace them failed.
    guard index <= appender.end.index else {
      _ = queue.removeFirst()
      let error = LogError(
        .outOfRange, "compacting through entry \(index), but the log ends at \(appender.end.index)")
      failures.append(FailedRequests(tickets: [ticket...ticket], error: error))
      // Those that still wait go on standing in the way of truncations.
      compactingThrough = queue.compactsThrough ?? firstIndex - 1
      return nil
    }
    var changes: [ManifestChange] = [
      .first(index + 1, previousTerm: writtenTerm(at: index))
    ]
    for segment in manifest.segments.dropLast() where segment.end!.index <= index {
      changes.append(.dropped(segment.uid))
    }
    let update = manifestWriter.prepare(changes)
    // What the log begins behind must be on the disk, or the log could end before it begins.
    let sync: [DiskStep] = appender.isSynced ? [] : [.sync(appender.fileName)]
    return start(.compact(update, through: index, ticket), sync + update.steps)
  }

  private mutating func hardStateJob(_ contents: HardStateStore.Contents, _ ticket: Ticket)
    -> DiskJob?
  {
    let steps = hardStateStore.steps(
      storing: contents, group: group, incarnation: manifest.incarnation)
    return start(.hardState(contents, ticket), steps)
  }

  /// Closes once nothing is left in the background; "closed" is the last edit of a clean stop.
  private mutating func closeJob(_ ticket: Ticket) -> DiskJob? {
    allocator.cancelRequest()
    discard()
    discardPreallocatedSegment()
    guard background.isIdle, !needsManifestEdit, !sealer.hasWork, !cleaner.hasWork else {
      return nil
    }
    let steps: [DiskStep] = appender.isSynced ? [] : [.sync(appender.fileName)]
    let update = manifestWriter.prepare([
      .closed(appender.record.uid, ordinal: appender.end.ordinal)
    ])
    return start(.close(update, ticket), steps + update.steps)
  }
}
