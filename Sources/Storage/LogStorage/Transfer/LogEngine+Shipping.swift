// Sealed segments on their way between members: which can go as they are, and how one becomes part of this log.
//
// What must always hold: one edit takes a segment in, behind the entry that it follows; until then nothing in it is
// acknowledged, and a crash leaves a file that nobody needs.

package import LogFormat
import LogIO
import LogRecovery

extension LogEngine {
  /// The sealed segment that begins right behind an entry; nil if none does.
  package func sealedSegment(behind index: LogIndex) -> SegmentInfo? {
    guard let record = segment(with: index + 1), record.firstIndex == index + 1,
      let end = record.end, let seal = record.seal, end.index > index
    else { return nil }
    return SegmentInfo(
      uid: record.uid, previous: LogPosition(term: record.previousTerm, index: index),
      last: LogPosition(term: end.term, index: end.index), bytes: seal.size, digest: seal.digest)
  }

  /// The file of a segment; nil for one that is not the log's any more.
  package func fileName(of uid: UID) -> String? {
    manifest.segments.first { $0.uid == uid }?.fileName
  }

  /// Takes a segment that another member has sent, where it begins with the next index.
  package mutating func adopt(_ segment: VerifiedSegment) throws(LogError) -> Ticket {
    try admitChange()
    let (previous, last) = (segment.info.previous, segment.info.last)
    guard previous == LogPosition(term: terms.lastTerm, index: terms.lastIndex) else {
      throw LogError(
        .unexpectedIndex,
        "a segment behind entry \(previous), and the log ends at \(terms.lastIndex), of term \(terms.lastTerm)"
      )
    }
    try requireNumbers(
      for: Int(last.index - previous.index), behind: previous.index, previous.term, term: last.term)
    let ticket = ticket()
    terms.append(segment.termRuns, through: last.index)
    queue.append(.adopt(segment, ticket))
    markerDeadline = nil
    return ticket
  }

  /// The log goes on behind that segment, in one of its own. What was empty before it goes.
  mutating func adoptJob(_ segment: VerifiedSegment, _ ticket: Ticket) -> DiskJob? {
    guard segment.info.bytes <= allowance else {
      failQueuedWrites(
        LogError(
          .quotaExceeded,
          "a segment of \(segment.info.bytes) bytes, and the log takes \(diskBytes) of the "
            + "\(options.bytesMax ?? 0) that it may"), [])
      return nil
    }
    guard let spare = takeSpare(needs: Layout.page) else { return noteJob() }
    let adopted = segment.record(as: allocator.nextSequence(adopting: segment.header))
    let record = newRecord(
      firstIndex: segment.end.index + 1, previousTerm: segment.end.term, capacity: spare.bytes)
    let left: ManifestChange =
      appender.isEmpty
      ? .dropped(appender.record.uid) : .ended(appender.record.uid, appender.end, isCut: false)
    let update = manifestWriter.prepare([left, .added(adopted), .added(record)])
    let sync: [DiskStep] = appender.isSynced ? [] : [.sync(appender.fileName)]
    let naming = [DiskStep.rename(segment.fileName, to: adopted.fileName)]
    return start(
      .adopt(record, update, ticket),
      sync + activation(of: spare, as: record, besides: naming) + [.close(appender.fileName)]
        + update.steps)
  }

  mutating func adopted(_ record: SegmentRecord, _ update: ManifestUpdate, now: Duration) {
    let wasEmpty = appender.isEmpty
    install(update)
    if !wasEmpty { endActive() }
    recent.truncate(after: 0)
    watermarks.didMoveEnd(to: record.previousIndex)
    begin(record)
    // Another one may follow at once: no room is prepared for what others write.
    allocator.resetGrowth()
    prepareSpare()
    // Nothing else here says of the last edit that it was made, and entries were acknowledged by it.
    markerDeadline = now + options.markerDelay
  }
}
