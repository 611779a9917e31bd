// The background lane: spares ahead of need, footers of ended segments, removal of dropped files.

import LogFormat
package import LogIO
import LogRecovery

extension LogEngine {
  mutating func nextBackgroundJob() -> DiskJob? {
    guard background.isIdle, !isClosed, let task = nextBackgroundTask() else { return nil }
    let job = newJob(task.steps)
    background = .busy(job.id, task.work)
    return job
  }

  private mutating func nextBackgroundTask() -> BackgroundTask? {
    // Deletions come first because they free space for the other jobs.
    if let task = cleaner.nextTask() { return task }
    if let task = allocator.nextTask() { return task }
    if let task = sealer.nextTask(group: group) { return task }
    if let replacement = pendingReplacement, case .writing = replacement.stage {
      let segment = replacement.segment
      return BackgroundTask(work: .remake(segment.record.uid), steps: segment.writing)
    }
    return wantsReserve ? reserve.creationTask : nil
  }

  // MARK: Spares

  /// Wants a spare once a sixteenth of the active segment is used, long before it is needed.
  mutating func prepareSpareInTime() {
    let used = appender.end.offset - Layout.segmentHeader
    if used * 16 >= appender.record.capacity { prepareSpare() }
  }

  /// Wants a spare, unless there is one, or no room for it.
  mutating func prepareSpare() {
    // Checked first because this runs for most writes, and `allowance` visits every segment.
    guard allocator.canRequestAhead else { return }
    allocator.requestAhead(allowance: allowance)
  }

  /// Returns the preallocated segment if it can hold a batch of `bytes`.
  ///
  /// Otherwise this requests one that can, or fails the queued writes if the quota forbids it.
  ///
  /// - Parameters:
  ///   - bytes: The space that the batch occupies in a segment.
  ///   - frees: Whether the operation frees more space than it uses, and so may exceed the quota.
  mutating func takeSpare(needs bytes: Int, frees: Bool = false) -> PreallocatedSegment? {
    let neededBytes = SegmentAllocator.minimumBytes(forBatchOf: bytes)
    if let segment = allocator.preallocated, segment.bytes >= neededBytes { return segment }
    discardPreallocatedSegment()
    let minimumBytes = Layout.pages(neededBytes)
    let allowance = frees ? max(allowance, minimumBytes) : allowance
    if allocator.requestNow(minimumBytes: minimumBytes, allowance: allowance) { return nil }
    // Before failing, reclaim segments left by crash recovery, if the log has advanced since.
    let hasAdvanced = appender.durableOrdinal > appender.record.durableThrough
    if hasAdvanced, manifestWriter.dropSupersededSegments() { return nil }
    allocator.cancelRequest()
    failQueuedWrites(
      LogError(
        .quotaExceeded,
        "the log takes \(diskBytes) of the \(options.bytesMax ?? 0) bytes it may; compact it to "
          + "append again"), [])
    return nil
  }

  /// Schedules the deletion of the preallocated segment, if there is one.
  mutating func discardPreallocatedSegment() {
    if let segment = allocator.discardPreallocated() { cleaner.delete(temporaryFile: segment.name) }
  }

  /// Bytes that may still be added under the log's own cap.
  var allowance: Int { options.bytesMax.map { $0 - diskBytes } ?? Int.max }

  // MARK: Reserve

  /// True when there is no reserve, and it can be made.
  var wantsReserve: Bool {
    reserve.needsCreation && !isClosing
      && !allocator.hasRequest && reserve.bytes <= allowance
  }

  // MARK: Completion

  mutating func finished(_ work: BackgroundWork) {
    switch work {
    case .spare(let spare):
      allocator.didPreallocate(spare)
    case .seal(let uid, let seal):
      if sealer.didWriteFooter(of: uid) {
        manifestWriter.recordSeal(seal, of: uid)
      }
    case .remove(let names):
      cleaner.didDelete(segments: names)
      manifestWriter.recordDeletion(of: names)
      reserve.resume()
      allocator.resume()
      sealer.resume()
    case .reserve:
      reserve.didCreate()
    case .quarantine(let name):
      cleaner.didQuarantine()
      manifestWriter.recordDeletion(of: [name])
    case .remake(let uid):
      if pendingReplacement?.segment.record.uid == uid {
        pendingReplacement?.stage = .written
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
      // Made ahead of need, it is no loss yet: the active segment still has room.
      if allocator.isAwaited { failQueuedWrites(cause, []) }
      allocator.didFailToPreallocate()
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
      if allocator.isAwaited {
        failQueuedWrites(LogError(obstructed: error, name: spare.name), [])
      }
      allocator.didFailToPreallocate()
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
    warnings.append(error)
    return true
  }

  /// What stood in the way since the last call, though nobody's request failed for it.
  package mutating func drainWarnings() -> [StorageError] {
    guard !warnings.isEmpty else { return [] }
    defer { warnings = [] }
    return warnings
  }
}
