import LogBuffers
import LogFormat
import LogIO
import LogRecovery

// Builds the jobs of the writer lane. Docs/Internals/Durability.md lists every sync with the test
// that covers it.
extension LogEngine {
  mutating func nextWriterJob(now: Duration) -> DiskJob? {
    guard case .idle = writer else { return nil }
    if repacker.advance(to: now) { needsSpaceRelease = true }
    if let erasure {
      self.erasure = nil
      return eraseJob(erasure.tickets, erasure.cause, frameOffsets: erasure.frameOffsets)
    }
    if case .paused(let work, let time)? = interruptedRewrite {
      guard now >= time || isClosing else { return nil }
      interruptedRewrite = .waiting(work)
    }
    if case .waiting(let work)? = interruptedRewrite {
      guard background.isIdle, !cleaner.hasWork else { return nil }
      interruptedRewrite = .retrying(work)
      reserve.requestRelease()
    }
    if reserve.needsRelease { return start(.releaseReserve, reserve.releaseSteps) }
    if case .retrying(let work)? = interruptedRewrite { return start(work, work.update!.steps) }
    if let job = flushManifestJob() { return job }
    if hardStateStore.needsRewrite { return rewriteVotesJob() }
    // Check the sync deadline before the queue, which may never drain under sustained load.
    if let syncDeadline, now >= syncDeadline { return syncJob(ticket: nil) }
    if needsSpaceRelease { startSpaceRelease() }
    if appender.isCorrupt || appender.isEnding, let job = earlyRollJob() { return job }
    while let item = queue.first {
      isFillDue =
        now - lastWriteTime >= .milliseconds(2) && item.batchBytes ?? .max < options.bulkWriteBytes
      if let job = job(for: item) { return job }
      // No job was started. If the request is still queued, it must wait for other work, such as
      // the preallocation of a segment. Otherwise the request has failed, so try the next request.
      if let next = queue.first, next.tickets == item.tickets { return nil }
    }
    if let markerDeadline, now >= markerDeadline { return markerJob() }
    return exchange(&isFillDue, with: false) ? fillJob() : nil
  }

  mutating func start(_ work: WriterWork, _ steps: [DiskStep]) -> DiskJob {
    let job = makeJob(steps)
    writer = .busy(job.id, work)
    return job
  }

  private mutating func job(for item: PendingWrite) -> DiskJob? {
    switch item {
    case .batch, .encoded:
      guard !isPaused else {
        if allocator.isAwaited { allocator.cancelRequest() }
        failQueuedWrites(LogError(.quotaExceeded, "the log waits for a snapshot to free space"), [])
        return nil
      }
      if appender.refusesEntries { return rollJob(requiredBytes: item.batchBytes!) }
      return frameJob(requiredBytes: item.batchBytes!, truncateAfter: nil)
    case .truncate(let index, let isReplacement, let ticket):
      if index < appender.record.previousIndex { return truncateSegmentsJob(after: index, ticket) }
      if let bytes = queue.second?.batchBytes, activeSegmentHasSpace(for: bytes) {
        if !appender.refusesEntries {
          return frameJob(requiredBytes: bytes, truncateAfter: index, withBatch: true)
        }
        // One frame keeps a replacement atomic. It needs the same new segment as an append. If that
        // is exempt, recovery has only the reserve for its copy of the frame.
        if isReplacement, index < appender.end.index, case let isExempt = rollFreesSpace,
          !isExempt || bytes <= options.initialSegmentBytes
        {
          guard acquireSegment(requiredBytes: bytes, freesSpace: isExempt) != nil else {
            return flushManifestJob()
          }
          appender.isEnding = true
          return frameJob(requiredBytes: bytes, truncateAfter: index, withBatch: true)
        }
      }
      if index == appender.end.index { return syncJob(ticket: ticket) }
      // Write the truncation in its own frame. Either no batch follows it in the queue, or that
      // batch does not fit in the active segment.
      return frameJob(requiredBytes: Layout.page, truncateAfter: index)
    case .hardState(let contents, let ticket):
      return hardStateJob(contents, ticket)
    case .compact(let index, let ticket):
      return compactJob(through: index, ticket)
    case .reset(let index, let term, let ticket):
      return resetJob(after: index, term: term, ticket)
    case .adopt(let segment, let ticket): return adoptJob(segment, ticket)
    case .sync(let ticket) where ticket == finalSync:
      guard appender.isSynced else { return syncJob(ticket: nil) }
      guard !allocator.hasRequest else { return nil }
      discardPreallocatedSegment()
      (finalSync, appender.refusesEntries) = (nil, true)
      return markerJob() ?? syncJob(ticket: ticket)
    case .sync(let ticket):
      return syncJob(ticket: ticket)
    case .close(let ticket):
      return closeJob(ticket)
    }
  }

  // MARK: Frames

  /// Returns a job that writes the batch or truncation at the head of the queue. If the active
  /// segment has too little space or has had a failed write, the method tries to roll to a new
  /// segment instead (see `rollJob`).
  ///
  /// In `SyncMode.always`, the job also syncs the segment, so that acknowledged entries survive a
  /// power failure.
  private mutating func frameJob(
    requiredBytes bytes: Int, truncateAfter: LogIndex?, withBatch: Bool = false
  ) -> DiskJob? {
    guard activeSegmentHasSpace(for: bytes) else { return rollJob(requiredBytes: bytes) }
    preallocateIfDue()
    let syncs = options.syncMode == .always
    var tickets: ClosedRange<Ticket>
    var write: FramedWrite
    var item = queue.removeFirst()
    tickets = item.tickets
    if withBatch {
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
    case .encoded(let encoded, _):
      last = encoded.last
      write = appender.frame(
        encoded.framed(), from: encoded.first, truncateAfter: truncateAfter,
        manifestEdit: manifestWriter.editNumber)
    default:
      write = appender.frameTruncation(after: last, manifestEdit: manifestWriter.editNumber)
    }
    if let merged = mergeEncodedBatches(into: write) {
      (write, last) = (merged.write, merged.write.end.index)
      tickets = tickets.lowerBound...merged.last
    }
    let file = appender.fileName
    write.trailingZeros = appender.trailingZeros(after: write, options)
    let step = DiskStep.write(
      file, write.bytes, at: write.offset, trailingZeros: write.trailingZeros)
    return start(
      .frame(write, tickets: tickets, index: last, syncs: syncs),
      syncs ? [step, .sync(file)] : [step])
  }

  /// Removes encoded batches from the head of the queue and adds their frames to the write `first`,
  /// so that one write and one sync cover all of them.
  ///
  /// A follower often receives many encoded batches at once. Merging stops before the write would
  /// exceed `batchBytesMax` or the free space of the segment.
  ///
  /// - Returns: The merged write and its last ticket, or `nil` if no batch could be added.
  private mutating func mergeEncodedBatches(
    into first: FramedWrite
  ) -> (write: FramedWrite, last: Ticket)? {
    guard case .encoded? = queue.first else { return nil }
    var writes = [first]
    var last: Ticket?
    var bytes = first.bytes.count
    while case .encoded(let encoded, let ticket)? = queue.first {
      bytes += encoded.segmentBytes
      guard bytes <= options.batchBytesMax,
        encoded.segmentBytes <= appender.bytesFree(after: writes)
      else { break }
      _ = queue.removeFirst()
      writes.append(
        appender.frame(
          encoded.framed(), from: encoded.first, truncateAfter: nil,
          manifestEdit: manifestWriter.editNumber,
          after: writes.last))
      last = ticket
    }
    return last.map { (.joined(writes), $0) }
  }

  /// Returns whether the active segment is writable and has space for a frame of `bytes`.
  private func activeSegmentHasSpace(for bytes: Int) -> Bool {
    bytes <= appender.bytesFree && !appender.isTainted
  }

  /// Erases a failed write by zeroing the first page of each of its frames and syncing the segment.
  ///
  /// For normal recovery, erasing the first frame would be enough. However, if the manifest is
  /// lost, offline repair assumes that any readable frame may have been acknowledged, so the other
  /// frames are erased too. The sync prevents the failed batches from reappearing after a power
  /// failure.
  private mutating func eraseJob(
    _ tickets: ClosedRange<Ticket>, _ cause: LogError, frameOffsets: [Int]
  ) -> DiskJob? {
    var zeros = ByteWriter(capacity: Layout.page)
    zeros.fill(0, count: Layout.page)
    let (page, file) = (zeros.finish(), appender.fileName)
    return start(
      .erase(tickets: tickets, cause),
      frameOffsets.map { .write(file, page, at: $0) } + [.sync(file)])
  }

  /// Appends and syncs a sync marker, which proves to recovery that the preceding frames were
  /// durable.
  ///
  /// The marker itself must be synced, because the header of the next frame will state that the
  /// marker is durable. Without the sync, a crash could lose the marker but keep the next frame,
  /// and recovery would then report corruption.
  ///
  /// Returns `nil` and skips the marker if the segment is full, has unsynced frames, or has had a
  /// failed write.
  private mutating func markerJob() -> DiskJob? {
    markerDeadline = nil
    guard writesMarkers, appender.bytesFreeForMarker >= Layout.page, appender.isSynced,
      !appender.isTainted
    else { return nil }
    let write = appender.frameMarker(manifestEdit: manifestWriter.editNumber)
    let file = appender.fileName
    return start(
      .marker(write), [.write(file, write.bytes, at: write.offset), .sync(file)])
  }

  /// Zero-fills ahead, so that no append has to. The sync spares the next append the metadata update.
  private mutating func fillJob() -> DiskJob? {
    guard options.syncMode == .always, let range = appender.nextFill(options) else { return nil }
    appender.didStartFill(range)
    let file = appender.fileName
    return start(
      .fill, [.write(file, [], at: range.lowerBound, trailingZeros: range.count), .sync(file)])
  }

  /// Syncs the active segment. If the segment is already synced, the job has no steps.
  ///
  /// `ticket` identifies the request that the job completes. It is `nil` for a timed sync in
  /// `SyncMode.interval`.
  private mutating func syncJob(ticket: Ticket?) -> DiskJob? {
    syncDeadline = nil
    let steps: [DiskStep] = appender.isSynced ? [] : [.sync(appender.fileName)]
    return start(.sync(ordinal: appender.end.ordinal, ticket: ticket), steps)
  }

  // MARK: New segments

  /// Ends the active segment and activates the preallocated segment.
  ///
  /// If no large enough file is ready, the log does not roll yet. The method then returns a job for
  /// any pending manifest changes, or `nil` if there are none.
  private mutating func rollJob(requiredBytes bytes: Int) -> DiskJob? {
    let freesSpace = if case .truncate? = queue.first { true } else { rollFreesSpace }
    guard let preallocated = acquireSegment(requiredBytes: bytes, freesSpace: freesSpace) else {
      return flushManifestJob()
    }
    let record = makeSegmentRecord(
      firstIndex: appender.end.index + 1, previousTerm: appender.end.term,
      capacity: preallocated.bytes)
    // A backup may have read a failed write, whose indices are now used again.
    let update = manifestWriter.prepare(
      [.ended(appender.record.uid, appender.end, hasDiscardedTail: false), .added(record)],
      epochs: appender.isTainted
        ? epochsAfterTruncation(to: appender.end.index, frame: 0, of: record.uid) : epochs)
    // Sync the old segment first, because the edit declares all of its frames durable.
    var steps: [DiskStep] = appender.isSynced ? [] : [.sync(appender.fileName)]
    steps +=
      activationSteps(of: preallocated, as: record) + [.close(appender.fileName)] + update.steps
    return start(.roll(record, update), steps)
  }

  /// Ends an active segment that is corrupt or is needed for its space, and activates the
  /// preallocated segment.
  ///
  /// If no preallocated segment is ready, this method requests one and returns `nil`. In the
  /// meantime, appends continue in the active segment instead of blocking.
  private mutating func earlyRollJob() -> DiskJob? {
    guard allocator.preallocated != nil else {
      requestPreallocation()
      return nil
    }
    return rollJob(requiredBytes: Layout.page)
  }

  /// Deletes the entries after `index` when some of them precede the active segment.
  ///
  /// One atomic manifest edit drops the segments that start after `index`, makes `index` the last
  /// entry of the segment that contains it, and adds a new active segment.
  private mutating func truncateSegmentsJob(after index: LogIndex, _ ticket: Ticket) -> DiskJob? {
    guard let preallocated = acquireSegment(requiredBytes: Layout.page, freesSpace: true) else {
      return flushManifestJob()
    }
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
        changes.append(.ended(segment.uid, end, hasDiscardedTail: segment.hasDiscardedTail))
      }
      break
    }
    let record = makeSegmentRecord(
      firstIndex: index + 1, previousTerm: term, capacity: preallocated.bytes)
    changes.append(.added(record))
    let update = manifestWriter.prepare(
      changes, epochs: epochsAfterTruncation(to: index, frame: 0, of: record.uid))
    return start(
      .truncateSegments(record, update, after: index, ticket),
      activationSteps(of: preallocated, as: record) + [.close(appender.fileName)] + update.steps)
  }

  /// Makes the log start after the last entry of a snapshot.
  ///
  /// If the log contains that entry, this is a compaction. Otherwise, one atomic manifest edit
  /// replaces all segments with a new, empty segment.
  private mutating func resetJob(
    after index: LogIndex, term: Term, _ ticket: Ticket
  ) -> DiskJob? {
    if hasWrittenEntry(index, term: term) { return compactJob(through: index, ticket) }
    guard let preallocated = acquireSegment(requiredBytes: Layout.page, freesSpace: true) else {
      return flushManifestJob()
    }
    let record = makeSegmentRecord(
      firstIndex: index + 1, previousTerm: term, capacity: preallocated.bytes)
    // The entries before the new start are not this log's, so their epochs are unknown.
    var epochs = EpochHistory()
    if !isClusterMember { epochs.begin(boot.epochID(frame: 0, of: record.uid), at: index + 1) }
    let update = manifestWriter.prepare(
      [.logStart(index + 1, previousTerm: term)] + manifest.segments.map { .dropped($0.uid) }
        + [.added(record)], epochs: epochs)
    return start(
      .reset(record, update, ticket),
      activationSteps(of: preallocated, as: record) + [.close(appender.fileName)] + update.steps)
  }

  /// Returns the epochs after a truncation in a frame, or in an edit that adds `segment`.
  func epochsAfterTruncation(to index: LogIndex, frame: UInt32, of segment: UID) -> EpochHistory {
    var epochs = epochs
    if !isClusterMember { epochs.begin(boot.epochID(frame: frame, of: segment), at: index + 1) }
    return epochs
  }

  private func hasWrittenEntry(_ index: LogIndex, term: Term) -> Bool {
    index <= appender.end.index && index >= manifest.previousIndex && writtenTerm(at: index) == term
  }

  /// Returns the term of a written entry, ignoring queued requests.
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

  mutating func makeSegmentRecord(
    firstIndex: LogIndex, previousTerm: Term, capacity: Int
  ) -> SegmentRecord {
    // Each call takes a new sequence number. If a roll fails, the retry therefore uses a different
    // file name.
    let header = allocator.makeHeader(
      purpose: .roll, firstIndex: firstIndex, previousTerm: previousTerm, in: manifestWriter.state)
    return SegmentRecord(header: header, capacity: capacity)
  }

  /// Returns the steps that turn a preallocated file into the segment described by `record`.
  ///
  /// The file sync and the directory sync make the header and the name durable before the caller's
  /// manifest edit refers to them. `renames` are additional steps that share the directory sync.
  func activationSteps(
    of preallocated: PreallocatedSegment, as record: SegmentRecord, renames: [DiskStep] = []
  ) -> [DiskStep] {
    [
      .write(preallocated.name, record.header(group: group).encoded(), at: 0),
      .sync(preallocated.name),
      .rename(preallocated.name, to: record.fileName),
    ] + renames + [.syncDirectory(nil)]
  }

  // MARK: Manifest and hard state

  /// Whether any changes, such as seals, deletions or an approved segment replacement, are waiting
  /// to be recorded in the manifest.
  var needsManifestEdit: Bool {
    if case .approved? = pendingReplacement?.stage { return true }
    return manifestWriter.hasPendingChanges || repacker.hasReplacement && pendingReplacement == nil
  }

  /// Records finished seals, deletions and an approved segment replacement in the manifest.
  mutating func flushManifestJob() -> DiskJob? {
    guard needsManifestEdit else { return nil }
    if pendingReplacement == nil { pendingReplacement = repacker.takeReplacement() }
    let replacement = validateApprovedReplacement()
    guard replacement != nil || manifestWriter.hasPendingChanges else { return nil }
    let update = manifestWriter.preparePendingChanges(with: replacement)
    // Rename the replacement file and sync the directory before the edit, so that a crash cannot
    // leave the manifest referring to a missing file.
    let renameSteps = replacement?.segment.renameSteps ?? []
    return start(.flushManifest(update, replacement), renameSteps + update.steps)
  }

  private mutating func compactJob(through index: LogIndex, _ ticket: Ticket) -> DiskJob? {
    guard index >= manifest.firstIndex else {
      return start(.sync(ordinal: appender.durableOrdinal, ticket: ticket), [])
    }
    // Fail the compaction if the log now ends before `index`. This can happen even though `index`
    // was valid when the compaction was accepted: an earlier truncation in the queue removed that
    // entry, and the append that should have replaced it failed.
    guard index <= appender.end.index else {
      _ = queue.removeFirst()
      let error = LogError(
        .outOfRange,
        "cannot trim through entry \(index): the log ends at \(appender.end.index)")
      failures.append(FailedRequests(tickets: [ticket...ticket], error: error))
      // The failed compaction no longer restricts how far the log may be truncated. Recompute that
      // limit from the compactions that are still queued.
      compactingThrough = queue.compactsThrough ?? firstIndex - 1
      return nil
    }
    var changes: [ManifestChange] = [
      .logStart(index + 1, previousTerm: writtenTerm(at: index))
    ]
    for segment in manifest.segments.dropLast() where segment.end!.index <= index {
      changes.append(.dropped(segment.uid))
    }
    let update = manifestWriter.prepare(changes)
    // Sync the segment before the edit. Otherwise, a crash could leave a log that ends before its
    // first index, or bring back truncated entries.
    let sync: [DiskStep] = appender.isSynced ? [] : [.sync(appender.fileName)]
    return start(.compact(update, through: index, ticket), sync + update.steps)
  }

  private mutating func hardStateJob(_ contents: HardStateStore.Contents, _ ticket: Ticket)
    -> DiskJob?
  {
    let steps = hardStateStore.steps(
      storing: contents, group: group, incarnation: manifest.incarnation,
      manifestEdit: manifestWriter.editNumber)
    return start(.hardState(contents, ticket), steps)
  }

  private mutating func rewriteVotesJob() -> DiskJob {
    let steps = hardStateStore.steps(
      storing: hardStateStore.stored, group: group, incarnation: manifest.incarnation,
      manifestEdit: manifestWriter.editNumber)
    return start(.rewriteVotes, steps)
  }

  /// Records a clean shutdown as the last manifest edit.
  ///
  /// The method first discards the preallocated segment and any pending replacement. It returns
  /// `nil` until the remaining background work has finished and is recorded in the manifest.
  private mutating func closeJob(_ ticket: Ticket) -> DiskJob? {
    allocator.cancelRequest()
    discardReplacement()
    discardPreallocatedSegment()
    // A node must stop quickly. A standalone log may never stay open long enough to finish a repack.
    if isClusterMember, let file = repacker.cancel() { cleaner.delete(temporaryFile: file) }
    watermarkWriter.expedite()
    guard background.isIdle, !needsManifestEdit, !watermarkWriter.isDue, !sealer.hasWork,
      !cleaner.hasWork, !repacker.isBusy
    else {
      return nil
    }
    // Sync the segment first, because the edit declares all of its frames durable.
    let steps: [DiskStep] = appender.isSynced ? [] : [.sync(appender.fileName)]
    let update = manifestWriter.prepare(
      [.closed(appender.record.uid, ordinal: appender.end.ordinal)], epochs: epochs)
    return start(.close(update, ticket), steps + update.steps)
  }
}
