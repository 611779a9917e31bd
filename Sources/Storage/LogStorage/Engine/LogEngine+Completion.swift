import LogFormat
import LogIO
import LogRecovery

// Handles the results of writer jobs. Durable state advances only after a successful sync.
extension LogEngine {
  mutating func didFinish(_ work: WriterWork, now: Duration) {
    // No frame may follow an edit that removes segments. The watermark then shows if the edit is lost.
    switch work {
    case .truncateSegments, .reset, .compact, .flushManifest(_, _?): watermarkWriter.schedule(now)
    default: break
    }
    switch work {
    case .frame(let write, let tickets, let index, let syncs):
      let ordinal = appender.end.ordinal + 1
      lastWriteTime = now
      appender.commit(write)
      repacker.didWrite(appender.density, at: now)
      if let lastRetained = write.truncateAfter {
        epochs = epochsAfterTruncation(to: lastRetained, frame: ordinal, of: appender.record.uid)
        tailCache.truncate(after: lastRetained)
        truncationHistory.record(after: lastRetained)
      }
      for batch in write.batches { tailCache.append(batch.cacheItem) }
      writeProgress.didWriteEntries(through: index, truncatingAfter: write.truncateAfter)
      writeProgress.didWriteRequests(through: tickets.upperBound)
      if syncs {
        didSyncChanges(through: appender.end.ordinal, now: now)
      } else {
        scheduleSync(now)
      }
      if case .always = options.syncMode { markerDeadline = now + options.syncMarkerDelay }
    case .marker(let write):
      appender.commit(write)
      repacker.didWrite(appender.density, at: now)
      didSync(through: appender.end.ordinal)
    case .fill: break
    case .erase(let tickets, let cause):
      failQueuedWrites(cause, [tickets])
    case .sync(let ordinal, let ticket):
      if ticket != nil { _ = queue.removeFirst() }
      if resetTicket == ticket { resetTicket = nil }
      if let ticket { writeProgress.didWriteRequests(through: ticket) }
      // If this sync made new frames durable, schedule a sync marker to record that for recovery.
      // This applies to the `interval` and `never` modes. In `always` mode, the write itself syncs
      // the frames and schedules the marker.
      if !appender.isSynced { markerDeadline = now + options.syncMarkerDelay }
      didSyncChanges(through: ordinal, now: now)
    case .roll(let record, let update):
      commitManifest(update)
      epochs = manifest.epochs
      syncCount += 1
      endActiveSegment()
      if appender.isEnding || !isClusterMember { dropCompactedSegments() }
      let willShrink = repacker.hasExcess && appender.density.isSparse
      activate(record)
      if willShrink { allocator.limitGrowth(toLogOf: repacker.entryBytes) }
    case .truncateSegments(let record, let update, let index, let ticket):
      _ = queue.removeFirst()
      commitManifest(update)
      epochs = manifest.epochs
      tailCache.truncate(after: index)
      truncationHistory.record(after: index)
      writeProgress.didTruncate(after: index)
      writeProgress.didPersistRequests(through: ticket)
      activate(record)
    case .reset(let record, let update, let ticket):
      _ = queue.removeFirst()
      resetTicket = nil
      commitManifest(update)
      terms = Self.terms(manifest, nil)
      epochs = manifest.epochs
      manifestWriter.didResetLog()
      tailCache.truncate(after: 0)
      truncationHistory.record(after: min(writtenIndex, record.previousIndex))
      writeProgress.didMoveEnd(to: record.previousIndex)
      writeProgress.didPersistRequests(through: ticket)
      activate(record)
    case .adopt(let record, let update, let ticket):
      _ = queue.removeFirst()
      didAdopt(record, update, now: now)
      writeProgress.didPersistRequests(through: ticket)
    case .flushManifest(let update, let replacement):
      let old = manifest.segments.filter { replacement?.replaced.contains($0.uid) == true }
      commitManifest(update)
      if let replacement { didReplace(old, by: replacement.segment.record) }
    case .compact(let update, let index, let ticket):
      _ = queue.removeFirst()
      if resetTicket == ticket { resetTicket = nil }
      commitManifest(update)
      terms.compact(through: index)
      writeProgress.didWriteRequests(through: ticket)
      didSyncChanges(through: appender.end.ordinal, now: now)
    case .hardState(let contents, let ticket):
      _ = queue.removeFirst()
      hardStateStore.didStore(contents)
      syncCount += 2
      writeProgress.didWriteRequests(through: ticket)
      if appender.isSynced { writeProgress.didPersistRequests(through: ticket) }
    case .rewriteVotes:
      hardStateStore.didRewrite(succeeded: true)
    case .close(let update, let ticket):
      commitManifest(update)
      didSync(through: appender.end.ordinal)
      writeProgress.didPersistRequests(through: ticket)
      writer = .closed
    case .releaseReserve:
      reserve.didRelease()
    }
  }

  /// Handles a sync of batches or truncations, and schedules an update of the watermark file.
  ///
  /// Sync markers are left out of the watermark, so that a damaged marker does not count as a loss.
  private mutating func didSyncChanges(through ordinal: UInt32, now: Duration) {
    if !appender.isSynced, ordinal == appender.end.ordinal {
      watermarkWriter.didSync(appender.record.uid, through: appender.end, now: now)
    }
    didSync(through: ordinal)
  }

  private mutating func didSync(through ordinal: UInt32) {
    if !appender.isSynced || options.syncMode == .always { syncCount += 1 }
    appender.commitSync(through: ordinal)
    guard appender.isSynced else { return }
    writeProgress.didSync()
    syncDeadline = nil
  }

  private mutating func scheduleSync(_ now: Duration) {
    if case .interval(let interval) = options.syncMode, syncDeadline == nil {
      syncDeadline = now + interval
    }
  }

  /// Applies a durable manifest edit and schedules the deletion of the segments that it dropped.
  mutating func commitManifest(_ update: ManifestUpdate) {
    let dropped = manifestWriter.commit(update)
    cleaner.delete(segments: dropped)
    (interruptedRewrite, isManifestStalled) = (nil, false)
    reserve.didCommitEdit()
    sealer.didCommit(update.state)
    repacker.didCommit(update.state)
    syncCount += 2
  }

  /// Completes a segment replacement. A corrupt file will be quarantined, or deleted if the limit on
  /// quarantined files has been reached.
  private mutating func didReplace(_ old: [SegmentRecord], by new: SegmentRecord) {
    pendingReplacement = nil
    guard new.purpose == .repacked else {
      return cleaner.quarantine(old[0].name, replacedByEdit: manifestWriter.editNumber)
    }
    repacker.freedBytes += max(old.reduce(-new.capacity) { $0 + $1.density!.fileBytes }, 0)
  }

  /// Records that the active segment is synced and ended, and schedules writing its footer.
  mutating func endActiveSegment() {
    appender.commitSync(through: appender.end.ordinal)
    writeProgress.didSync()
    syncDeadline = nil
    sealer.enqueue(appender.record, footer: appender.footer)
  }

  mutating func activate(_ record: SegmentRecord) {
    appender = SegmentAppender(record: record, group: group)
    // The space that was lent for a deletion is not for new entries.
    appender.refusesEntries =
      !isClusterMember && record.capacity <= allocator.exemptBytes
      && record.capacity < min(options.initialSegmentBytes, options.segmentBytes)
    allocator.didActivate()
    repacker.didActivateSegment()
    manifestWriter.dropSupersededSegments()
  }

  // MARK: Failure

  mutating func didFail(_ work: WriterWork, _ failure: StepFailure, now: Duration) {
    let (step, error) = (failure.step, failure.error)
    if let record = work.newSegment, let preallocated = allocator.preallocated, error.hadNoEffect,
      step.fileName == preallocated.name
    {
      // The file was not renamed and the manifest does not refer to it, so the log is unchanged.
      // The next attempt uses a new sequence number.
      discardPreallocatedSegment()
      failQueuedWrites(LogError(creatingFile: error, name: record.fileName), [])
      return
    }
    let cause = LogError(writing: error)
    if case .flushManifest(_, _?) = work, case .rename(let source, _) = step,
      let replacement = pendingReplacement,
      source == replacement.segment.temporaryName,
      error.hadNoEffect || cause.code == .diskFull
    {
      // The replacement was not renamed and is not in the manifest. Keep the old segments.
      repacker.postpone(replacement.replaced, at: now)
      return discardReplacement()
    }
    if case .rewriteVotes = work, error.hadNoEffect || error.isOutOfSpace, !error.isSyncFailure {
      // Each vote file is either unchanged or durably replaced, so the scrubber can retry later.
      hardStateStore.didRewrite(succeeded: false)
      return warnings.append(error)
    }
    guard cause.code == .diskFull else {
      poison(cause)
      return
    }
    if step.fileName == ManifestHeader.temporaryName, work.update != nil {
      if let file = repacker.cancel() { cleaner.delete(temporaryFile: file) }
      if reserve.bytes > 0, interruptedRewrite == nil {
        interruptedRewrite = .waiting(work)
        return
      }
      if waitsForManifestSpace, !isClosing {
        interruptedRewrite = .paused(work, until: now + .seconds(1))
        if !exchange(&isManifestStalled, with: true) { warnings.append(error) }
        return
      }
    }
    switch work {
    case .frame(let write, let tickets, _, _):
      // The failed write may have left partial data, so the next batch must go to a new segment.
      appender.markTainted()
      erasure = (tickets, cause, write.frameOffsets)
    case .marker, .fill:
      appender.markTainted()
    case .adopt(let record, let update, _)
    where step.fileName != allocator.preallocated?.name && error.operation == .rename
      && !update.steps.contains(where: { $0.fileName == step.fileName }):
      // The received file keeps its name for the retry. The manifest lists neither file.
      _ = allocator.discardPreallocated()
      cleaner.delete(temporaryFile: record.fileName)
      failQueuedWrites(cause, [])
    case .roll, .truncateSegments, .reset, .adopt:
      guard let preallocated = allocator.preallocated, step.fileName == preallocated.name else {
        poison(LogError(poisoning: error))
        return
      }
      // The preallocated file was not renamed, so it is not part of the log and can be discarded.
      discardPreallocatedSegment()
      failQueuedWrites(cause, [])
    case .flushManifest, .compact, .close, .hardState, .rewriteVotes, .sync, .releaseReserve,
      .erase:
      poison(LogError(poisoning: error))
    }
  }

  /// Fails `tickets` and all queued requests that need disk space, and reverts their changes to the
  /// term table.
  mutating func failQueuedWrites(_ error: LogError, _ tickets: [ClosedRange<Ticket>]) {
    let waiting = queue.removeAllNeedingSpace()
    resetTicket = nil
    terms = termsAfterCurrentJob
    failures.append(FailedRequests(tickets: tickets + waiting, error: error))
  }
}

extension LogEngine {
  /// The term table as it will be after the job in flight, ignoring queued requests.
  private var termsAfterCurrentJob: TermTable {
    switch writer {
    case .busy(_, .frame(let write, _, _, _)): Self.terms(manifest, write.end)
    case .busy(_, .truncateSegments(_, let update, _, _)), .busy(_, .reset(_, let update, _)),
      .busy(_, .adopt(_, let update, _)):
      Self.terms(update.state, nil)
    default: Self.terms(manifest, appender.end)
    }
  }

  /// Builds the term table of a log. `end` is the end of the active segment, or `nil` if that
  /// segment is empty.
  static func terms(_ manifest: ManifestState, _ end: SegmentEnd?) -> TermTable {
    var terms = TermTable(firstIndex: manifest.firstIndex, previousTerm: manifest.previousTerm)
    for end in manifest.segments.compactMap(\.end) + [end].compactMap(\.self) {
      terms.append(TermRuns(end.termRuns), through: end.index)
    }
    return terms
  }
}
