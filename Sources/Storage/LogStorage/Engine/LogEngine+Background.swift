// The background lane: spares ahead of need, footers of ended segments, removal of dropped files.

import LogFormat
package import LogIO
import LogRecovery

/// A segment file that is prepared and not part of the log yet.
struct PreallocatedSegment: Hashable, Sendable {
  let name: String
  let bytes: Int
}

struct BackgroundState {
  enum Current { case busy(JobID, BackgroundWork) }

  var current: Current?
  /// A spare that is ready.
  var spare: PreallocatedSegment?
  /// Bytes that the next spare must have; 0 when none is wanted.
  var spareWanted = 0
  /// True when the writer cannot go on without the spare.
  var isSpareAwaited = false
  /// True when making a spare ahead of need failed; tried again when it is needed.
  var spareFailed = false
  var nextSpareNumber: UInt64 = 1
  /// The size of the next segment.
  var segmentBytes = 0
  /// What takes the place of a damaged segment.
  var replacement: Replacement?
  /// What stood in the way of work that can wait, for people.
  var obstacles: [StorageError] = []
  /// True when the active segment may hold part of a batch that failed: the next one goes elsewhere.
  var isTainted = false
  /// True when the active segment is damaged: the log leaves it as soon as there is another one.
  var isLeft = false

  var spareBytes: Int { spare?.bytes ?? 0 }

  var isCreatingReserve: Bool {
    if case .busy(_, .reserve)? = current { return true }
    return false
  }

  /// True when there is a job to take; whoever has damaged segments replaced asks anyway.
  var hasWork: Bool {
    spareWanted > 0 && spare == nil
  }

}

extension LogEngine {
  mutating func nextBackgroundJob() -> DiskJob? {
    guard background.current == nil, !isClosed else { return nil }
    // Deletions come first because they free space for the other jobs.
    if let task = cleaner.nextTask() { return start(task) }
    if background.spareWanted > 0, background.spare == nil { return spareJob() }
    if let task = sealer.nextTask(group: group) { return start(task) }
    return remakeJob() ?? (wantsReserve ? start(reserve.creationTask) : nil)
  }

  private mutating func start(_ task: BackgroundTask) -> DiskJob { start(task.work, task.steps) }

  private mutating func start(_ work: BackgroundWork, _ steps: [DiskStep]) -> DiskJob {
    let job = newJob(steps)
    background.current = .busy(job.id, work)
    return job
  }

  // MARK: Spares

  /// Wants a spare once a sixteenth of the active segment is used, long before it is needed.
  mutating func prepareSpareInTime() {
    let used = appender.end.offset - Layout.segmentHeader
    if used * 16 >= appender.record.capacity { prepareSpare() }
  }

  /// Wants a spare, unless there is one, or no room for it.
  mutating func prepareSpare() {
    if background.spare == nil, background.spareWanted == 0, !background.spareFailed,
      allowance >= background.segmentBytes
    {
      background.spareWanted = background.segmentBytes
    }
  }

  /// The spare, if it can hold a batch of `bytes`; otherwise one that can is asked for.
  ///
  /// - Parameter frees: true for whoever lets go of more than that: the log's own cap does not stand in the way.
  mutating func takeSpare(needs bytes: Int, frees: Bool = false) -> PreallocatedSegment? {
    let least =
      Layout.segmentHeader + bytes + Layout.page + SegmentFooter.size(termRuns: 3, batches: 2)
    if let spare = background.spare {
      if spare.bytes >= least { return spare }
      cleaner.delete(temporaryFile: spare.name)
      background.spare = nil
    }
    let allowance = frees ? max(allowance, Layout.pages(least)) : allowance
    var size = max(background.segmentBytes, Layout.pages(least))
    while size > allowance, size > Layout.pages(least) { size = max(size / 2, Layout.pages(least)) }
    guard size <= allowance else {
      // What a crash left behind makes room first, if the log has gone on without it.
      if appender.durableOrdinal > appender.record.durableThrough,
        manifestWriter.dropSupersededSegments()
      {
        return nil
      }
      background.spareWanted = 0
      background.isSpareAwaited = false
      failQueuedWrites(
        LogError(
          .quotaExceeded,
          "the log takes \(diskBytes) of the \(options.bytesMax ?? 0) bytes it may; compact it to "
            + "append again"), [])
      return nil
    }
    // There may be less room than when it was asked for.
    background.spareWanted = size
    background.isSpareAwaited = true
    return nil
  }

  /// To what size segments grow. Under a cap compaction has to make room for the next one while there is some, and it
  /// removes whole segments.
  var segmentBytesMax: Int {
    guard let cap = options.bytesMax else { return options.segmentBytes }
    return min(options.segmentBytes, max(Layout.pages(cap / 16), options.segmentBytesFirst))
  }

  /// Bytes that may still be added under the log's own cap.
  var allowance: Int { options.bytesMax.map { $0 - diskBytes } ?? Int.max }

  private mutating func spareJob() -> DiskJob {
    let spare = PreallocatedSegment(
      name: DirectoryEvidence.Names.spare(background.nextSpareNumber),
      bytes: background.spareWanted)
    background.nextSpareNumber += 1
    return start(
      .spare(spare),
      [.create(spare.name, zeros: spare.bytes), .sync(spare.name), .close(spare.name)])
  }

  // MARK: Seals, removals, reserve

  /// Makes the file of a new segment.
  private mutating func remakeJob() -> DiskJob? {
    guard let replacement = background.replacement, case .writing = replacement.stage else {
      return nil
    }
    return start(.remake(replacement.segment.record.uid), replacement.segment.writing)
  }

  /// True when there is no reserve, and it can be made.
  var wantsReserve: Bool {
    reserve.needsCreation && !isClosing
      && background.spareWanted == 0 && reserve.bytes <= allowance
  }

  // MARK: Completion

  mutating func finished(_ work: BackgroundWork) {
    switch work {
    case .spare(let spare):
      background.spare = spare
      background.spareWanted = 0
      background.isSpareAwaited = false
      background.spareFailed = false
    case .seal(let uid, let seal):
      if sealer.didWriteFooter(of: uid) {
        manifestWriter.recordSeal(seal, of: uid)
      }
    case .remove(let names):
      cleaner.didDelete(segments: names)
      manifestWriter.recordDeletion(of: names)
      reserve.resume()
      background.spareFailed = false
      sealer.resume()
    case .reserve:
      reserve.didCreate()
    case .quarantine(let name):
      cleaner.didQuarantine()
      manifestWriter.recordDeletion(of: [name])
    case .remake(let uid):
      if background.replacement?.segment.record.uid == uid {
        background.replacement?.stage = .written
      }
    case .clean(let names):
      cleaner.didDelete(temporaryFiles: names)
    }
  }

  mutating func failed(_ work: BackgroundWork, _ failure: StepFailure) {
    let error = failure.error
    let cause = LogError(writing: error)
    if case .quarantine = work, error.hadNoEffect || cause.code == .diskFull {
      cleaner.didFailToQuarantine()
      return
    }
    if error.hadNoEffect, tolerateFailure(work, failure) { return }
    guard cause.code == .diskFull else {
      poison(cause)
      return
    }
    switch work {
    case .spare(let spare):
      cleaner.delete(temporaryFile: spare.name)
      background.spareWanted = 0
      background.spareFailed = true
      // Made ahead of need, it is no loss yet: the active segment still has room.
      if background.isSpareAwaited { failQueuedWrites(cause, []) }
      background.isSpareAwaited = false
    case .reserve:
      cleaner.delete(temporaryFile: SpaceReserve.fileName)
      reserve.didFailToCreate()
    case .seal:
      sealer.didRunOutOfSpace()
    case .remake(let uid): discard(uid)
    case .remove, .clean, .quarantine:
      poison(LogError(poisoning: error))
    }
  }

  /// Does without files that are no part of the log, yet or any more, and says what stands in the
  /// way. Nothing was made: of what has the name nothing is removed later either.
  private mutating func tolerateFailure(_ work: BackgroundWork, _ failure: StepFailure) -> Bool {
    let error = failure.error
    switch work {
    case .spare(let spare):
      background.spareWanted = 0
      background.spareFailed = true
      if background.isSpareAwaited {
        failQueuedWrites(LogError(obstructed: error, name: spare.name), [])
      }
      background.isSpareAwaited = false
    case .reserve:
      reserve.didFailToCreate()
    case .remove(let names):
      cleaner.didFailToDelete(segments: names, at: failure.step)
    case .clean(let names):
      cleaner.didFailToDelete(temporaryFiles: names, at: failure.step)
    // The damaged one is still there, and whoever looked at it does so again.
    case .remake(let uid): discard(uid)
    case .seal(let uid, _):
      guard error.isNotFound else { return false }
      sealer.didFindFileMissing(uid)
    case .quarantine: return false
    }
    background.obstacles.append(error)
    return true
  }

  /// What stood in the way since the last call, though nobody's request failed for it.
  package mutating func drainWarnings() -> [StorageError] {
    guard !background.obstacles.isEmpty else { return [] }
    defer { background.obstacles = [] }
    return background.obstacles
  }
}
