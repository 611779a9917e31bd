package import LogFormat
import LogIO
import LogRecovery

// Transfers sealed segments between nodes as files.
//
// To adopt a received segment, the log renames the file and then adds it to the manifest. None of
// the segment's entries are acknowledged until that manifest edit is durable. If the node crashes
// before then, the file can safely be discarded.
extension LogEngine {
  /// Returns the sealed segment whose first entry is `index + 1`, or `nil` if there is no such
  /// segment or that entry is compacted.
  package func sealedSegment(after index: LogIndex) -> SegmentInfo? {
    guard let record = segment(containing: index + 1), record.firstIndex == index + 1,
      let end = record.end, let seal = record.seal, end.index > index
    else { return nil }
    return SegmentInfo(
      uid: record.uid, previous: LogPosition(term: record.previousTerm, index: index),
      last: LogPosition(term: end.term, index: end.index), bytes: seal.size, digest: seal.digest)
  }

  /// Returns the file name of a segment, or `nil` if the segment is no longer part of the log.
  package func fileName(of uid: UID) -> String? {
    manifest.segments.first { $0.uid == uid }?.fileName
  }

  /// Queues a received segment for appending. It must directly follow the last entry of the log.
  package mutating func adopt(_ segment: VerifiedSegment) throws(LogError) -> Ticket {
    try requireAppendable()
    let (previous, last) = (segment.info.previous, segment.info.last)
    guard previous == LogPosition(term: terms.lastTerm, index: terms.lastIndex) else {
      throw LogError(
        .unexpectedIndex,
        "cannot append a segment that follows entry \(previous): the log ends at index "
          + "\(terms.lastIndex), term \(terms.lastTerm)")
    }
    try validateAppend(
      count: Int(last.index - previous.index), after: previous.index, previous.term, term: last.term
    )
    let ticket = makeTicket()
    terms.append(segment.termRuns, through: last.index)
    queue.append(.adopt(segment, ticket))
    markerDeadline = nil
    return ticket
  }

  /// Returns a job that adds a received segment to the log, followed by a new active segment. The
  /// old active segment is ended, or dropped if it is empty.
  ///
  /// If the received segment would exceed the quota, this method fails the queued writes and
  /// returns `nil`. If no file is ready for the new active segment, it returns the result of
  /// `flushManifestJob()` instead.
  mutating func adoptJob(_ segment: VerifiedSegment, _ ticket: Ticket) -> DiskJob? {
    guard segment.info.bytes <= remainingQuota else {
      if allocator.isAwaited { allocator.cancelRequest() }
      failQueuedWrites(
        LogError(
          .quotaExceeded,
          "quota exceeded: cannot add a segment of \(segment.info.bytes) bytes because the log "
            + "uses \(diskBytes) of \(options.bytesMax ?? 0) bytes"), [])
      return nil
    }
    guard let preallocated = acquireSegment(requiredBytes: Layout.page) else {
      return flushManifestJob()
    }
    let adopted = segment.record(localSequence: allocator.nextSequence(adopting: segment.header))
    let record = makeSegmentRecord(
      firstIndex: segment.end.index + 1, previousTerm: segment.end.term,
      capacity: preallocated.bytes)
    let oldSegmentChange: ManifestChange =
      appender.isEmpty
      ? .dropped(appender.record.uid)
      : .ended(appender.record.uid, appender.end, hasDiscardedTail: false)
    let update = manifestWriter.prepare([oldSegmentChange, .added(adopted), .added(record)])
    // The old segment's frames and both new file names must be durable before the edit refers to
    // them.
    let sync: [DiskStep] = appender.isSynced ? [] : [.sync(appender.fileName)]
    let renameSteps = [DiskStep.rename(segment.fileName, to: adopted.fileName)]
    return start(
      .adopt(record, update, ticket),
      sync + activationSteps(of: preallocated, as: record, renames: renameSteps) + [
        .close(appender.fileName)
      ]
        + update.steps)
  }

  mutating func didAdopt(_ record: SegmentRecord, _ update: ManifestUpdate, now: Duration) {
    let wasEmpty = appender.isEmpty
    commitManifest(update)
    if !wasEmpty { endActiveSegment() }
    tailCache.truncate(after: 0)
    writeProgress.didMoveEnd(to: record.previousIndex)
    activate(record)
    // Keep the next segment small. If another received segment follows immediately, a large
    // preallocation would be wasted.
    allocator.resetGrowth()
    requestPreallocation()
    // Schedule a sync marker. So far, this manifest edit is the only record that the adopted
    // entries belong to the log. Like every frame, the marker stores the number of the latest
    // manifest edit. If the manifest later loses the edit, recovery can detect the loss from that
    // number.
    markerDeadline = now + options.syncMarkerDelay
  }
}
