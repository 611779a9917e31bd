// The writer lane's outcomes: what follows when a job is done, and when it failed.
//
// What must always hold: nothing is said to be durable before the sync that makes it so; after a failed sync
// nothing is believed any more.

import LogFormat
import LogIO
import LogRecovery

extension LogEngine {
  mutating func finished(_ work: WriterWork, now: Duration) {
    switch work {
    case .frame(let write, let tickets, let index, let syncs):
      appender.commit(write)
      if let cut = write.truncateAfter {
        recent.truncate(after: cut)
        truncationHistory.note(after: cut)
      }
      for batch in write.batches { recent.append(batch.recent) }
      watermarks.didWriteEntries(through: index, truncatingAfter: write.truncateAfter)
      watermarks.didWriteRequests(through: tickets.upperBound)
      if syncs { becomeDurable(through: appender.end.ordinal) } else { scheduleSync(now) }
      if case .always = options.syncMode { markerDeadline = now + options.markerDelay }
    case .marker(let write):
      appender.commit(write)
      becomeDurable(through: appender.end.ordinal)
    case .erase(let tickets, let cause):
      failQueuedWrites(cause, [tickets])
    case .sync(let ordinal, let ticket):
      if ticket != nil { _ = queue.removeFirst() }
      if restarting == ticket { restarting = nil }
      if let ticket { watermarks.didWriteRequests(through: ticket) }
      // What somebody may rely on now is vouched for in the modes that sync late, too.
      if !appender.isSynced { markerDeadline = now + options.markerDelay }
      becomeDurable(through: ordinal)
    case .roll(let record, let update):
      install(update)
      syncCount += 1
      endActive()
      begin(record)
    case .cut(let record, let update, let index, let ticket):
      _ = queue.removeFirst()
      install(update)
      recent.truncate(after: index)
      truncationHistory.note(after: index)
      watermarks.didTruncate(after: index)
      watermarks.didPersistRequests(through: ticket)
      begin(record)
    case .restart(let record, let update, let ticket):
      _ = queue.removeFirst()
      restarting = nil
      install(update)
      terms = Self.terms(manifest, nil)
      manifestWriter.didResetLog()
      recent.truncate(after: 0)
      truncationHistory.note(after: 0)
      watermarks.didMoveEnd(to: record.previousIndex)
      watermarks.didPersistRequests(through: ticket)
      begin(record)
    case .adopt(let record, let update, let ticket):
      _ = queue.removeFirst()
      adopted(record, update, now: now)
      watermarks.didPersistRequests(through: ticket)
    case .note(let update, let replacement):
      let damaged = manifest.segments.first { $0.uid == replacement }
      install(update)
      if let damaged { displace(damaged) }
    case .compact(let update, let index, let ticket):
      _ = queue.removeFirst()
      if restarting == ticket { restarting = nil }
      install(update)
      terms.compact(through: index)
      watermarks.didWriteRequests(through: ticket)
      becomeDurable(through: appender.end.ordinal)
    case .hardState(let contents, let ticket):
      _ = queue.removeFirst()
      hardStateStore.didStore(contents)
      syncCount += 2
      watermarks.didWriteRequests(through: ticket)
      if appender.isSynced { watermarks.didPersistRequests(through: ticket) }
    case .close(let update, let ticket):
      install(update)
      becomeDurable(through: appender.end.ordinal)
      watermarks.didPersistRequests(through: ticket)
      writer = .closed
    case .release:
      reserve.didRelease()
    }
  }

  private mutating func becomeDurable(through ordinal: UInt32) {
    if !appender.isSynced || options.syncMode == .always { syncCount += 1 }
    appender.commitSync(through: ordinal)
    guard appender.isSynced else { return }
    watermarks.didSync()
    syncDeadline = nil
  }

  private mutating func scheduleSync(_ now: Duration) {
    if case .interval(let interval) = options.syncMode, syncDeadline == nil {
      syncDeadline = now + interval
    }
  }

  mutating func install(_ update: ManifestUpdate) {
    let dropped = manifestWriter.commit(update)
    cleaner.delete(segments: dropped)
    sealer.didCommit(update.state)
    syncCount += 2
  }

  /// Another one has the place of this segment: its file is kept for people, unless that is one of very many.
  private mutating func displace(_ damaged: SegmentRecord) {
    pendingReplacement = nil
    cleaner.quarantine(damaged.name, replacedByEdit: manifestWriter.editNumber)
  }

  /// The active segment has ended; its footer is written in the background.
  mutating func endActive() {
    appender.commitSync(through: appender.end.ordinal)
    watermarks.didSync()
    syncDeadline = nil
    sealer.enqueue(appender.record, footer: appender.footer)
  }

  mutating func begin(_ record: SegmentRecord) {
    appender = SegmentAppender(record: record, group: group)
    allocator.didActivate()
    manifestWriter.dropSupersededSegments()
  }

  // MARK: Failure

  mutating func failed(_ work: WriterWork, _ failure: StepFailure) {
    let (step, error) = (failure.step, failure.error)
    if let record = work.newSegment, let spare = allocator.preallocated, error.hadNoEffect,
      step.fileName == spare.name
    {
      // Nothing has the segment's name that is the log's, and no edit names it: the next attempt takes
      // the next number.
      discardPreallocatedSegment()
      failQueuedWrites(LogError(obstructed: error, name: record.fileName), [])
      return
    }
    let cause = LogError(writing: error)
    if case .note(_, _?) = work, case .rename(let source, _) = step,
      let replacement = pendingReplacement,
      source == replacement.segment.temporaryName,
      error.hadNoEffect || cause.code == .diskFull
    {
      // The new segment has not got its name, and no edit names it: the damaged one stays.
      return discard()
    }
    guard cause.code == .diskFull else {
      poison(cause)
      return
    }
    if step.fileName == ManifestHeader.temporaryName, reserve.exists {
      // A manifest that is being rewritten may already be in one copy: this is carried through, with
      // the space that was kept for it.
      interrupted = work
      reserve.requestRelease()
      return
    }
    switch work {
    case .frame(let write, let tickets, _, _):
      // Part of the batch may lie behind the end of the log: the next one goes to a new segment.
      appender.markTainted()
      erasure = (tickets, cause, write.frames)
    case .marker:
      appender.markTainted()
    case .roll, .cut, .restart, .adopt:
      guard let spare = allocator.preallocated, step.fileName == spare.name else {
        poison(LogError(poisoning: error))
        return
      }
      // The spare did not get its name: it is no part of the log, and is made anew.
      discardPreallocatedSegment()
      failQueuedWrites(cause, [])
    case .note, .compact, .close, .hardState, .sync, .release, .erase:
      poison(LogError(poisoning: error))
    }
  }

  /// Everything that waits for space fails; the log stands as it was before it was asked.
  mutating func failQueuedWrites(_ error: LogError, _ tickets: [ClosedRange<Ticket>]) {
    let waiting = queue.removeAllNeedingSpace()
    restarting = nil
    terms = termsOnTheirWay
    failures.append(FailedRequests(tickets: tickets + waiting, error: error))
  }
}

extension LogEngine {
  /// The terms of what is written, and of what the job that is out writes.
  private var termsOnTheirWay: TermTable {
    switch writer {
    case .busy(_, .frame(let write, _, _, _)): Self.terms(manifest, write.end)
    case .busy(_, .cut(_, let update, _, _)), .busy(_, .restart(_, let update, _)),
      .busy(_, .adopt(_, let update, _)):
      Self.terms(update.state, nil)
    default: Self.terms(manifest, appender.end)
    }
  }

  /// The terms of all entries of a log whose active segment ends at `end`, or is empty.
  static func terms(_ manifest: ManifestState, _ end: SegmentEnd?) -> TermTable {
    var terms = TermTable(firstIndex: manifest.firstIndex, previousTerm: manifest.previousTerm)
    for end in manifest.segments.compactMap(\.end) + [end].compactMap(\.self) {
      terms.append(TermRuns(end.termRuns), through: end.index)
    }
    return terms
  }
}
