import LogFormat
import LogIO
import LogRecovery

// Handles the results of writer jobs. Durable state advances only after a successful sync.
extension LogEngine {
  mutating func finished(_ work: WriterWork, now: Duration) {
    switch work {
    case .frame(let write, let tickets, let index, let syncs):
      appender.commit(write)
      if let lastRetained = write.truncateAfter {
        recent.truncate(after: lastRetained)
        truncationHistory.note(after: lastRetained)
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
      // Callers may now rely on the synced entries, so the `interval` and `never` modes need a sync
      // marker too.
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
    case .note(let update, let corruptUID):
      let corrupt = manifest.segments.first { $0.uid == corruptUID }
      install(update)
      if let corrupt { displace(corrupt) }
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

  /// Applies a durable manifest edit and schedules the deletion of the segments that it dropped.
  mutating func install(_ update: ManifestUpdate) {
    let dropped = manifestWriter.commit(update)
    cleaner.delete(segments: dropped)
    sealer.didCommit(update.state)
    syncCount += 2
  }

  /// Completes a segment replacement and schedules the corrupt file for quarantine.
  private mutating func displace(_ corrupt: SegmentRecord) {
    pendingReplacement = nil
    cleaner.quarantine(corrupt.name, replacedByEdit: manifestWriter.editNumber)
  }

  /// Records that the active segment is synced and ended, and schedules writing its footer.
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
    if let record = work.newSegment, let preallocated = allocator.preallocated, error.hadNoEffect,
      step.fileName == preallocated.name
    {
      // The file was not renamed and the manifest does not refer to it, so the log is unchanged.
      // The next attempt uses a new sequence number.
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
      // The replacement was not renamed and is not in the manifest. Keep the corrupt segment.
      return discard()
    }
    guard cause.code == .diskFull else {
      poison(cause)
      return
    }
    if step.fileName == ManifestHeader.temporaryName, reserve.exists {
      // One manifest copy may already be replaced, so the rewrite must finish. Release the reserve
      // and retry.
      interrupted = work
      reserve.requestRelease()
      return
    }
    switch work {
    case .frame(let write, let tickets, _, _):
      // The failed write may have left partial data, so the next batch must go to a new segment.
      appender.markTainted()
      erasure = (tickets, cause, write.frames)
    case .marker:
      appender.markTainted()
    case .roll, .cut, .restart, .adopt:
      guard let preallocated = allocator.preallocated, step.fileName == preallocated.name else {
        poison(LogError(poisoning: error))
        return
      }
      // The preallocated file was not renamed, so it is not part of the log and can be discarded.
      discardPreallocatedSegment()
      failQueuedWrites(cause, [])
    case .note, .compact, .close, .hardState, .sync, .release, .erase:
      poison(LogError(poisoning: error))
    }
  }

  /// Fails `tickets` and all queued requests that need disk space, and rolls back their terms.
  mutating func failQueuedWrites(_ error: LogError, _ tickets: [ClosedRange<Ticket>]) {
    let waiting = queue.removeAllNeedingSpace()
    restarting = nil
    terms = termsOnTheirWay
    failures.append(FailedRequests(tickets: tickets + waiting, error: error))
  }
}

extension LogEngine {
  /// The term table as it will be after the job in flight, ignoring queued requests.
  private var termsOnTheirWay: TermTable {
    switch writer {
    case .busy(_, .frame(let write, _, _, _)): Self.terms(manifest, write.end)
    case .busy(_, .cut(_, let update, _, _)), .busy(_, .restart(_, let update, _)),
      .busy(_, .adopt(_, let update, _)):
      Self.terms(update.state, nil)
    default: Self.terms(manifest, appender.end)
    }
  }

  /// Builds the term table of a log. `end` is the end of the active segment, or `nil` if it is
  /// empty.
  static func terms(_ manifest: ManifestState, _ end: SegmentEnd?) -> TermTable {
    var terms = TermTable(firstIndex: manifest.firstIndex, previousTerm: manifest.previousTerm)
    for end in manifest.segments.compactMap(\.end) + [end].compactMap(\.self) {
      terms.append(TermRuns(end.termRuns), through: end.index)
    }
    return terms
  }
}
