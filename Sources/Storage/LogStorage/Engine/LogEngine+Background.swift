import LogFormat
package import LogIO
import LogRecovery

// Schedules the jobs of the background lane and handles their results.
extension LogEngine {
  mutating func nextBackgroundJob() -> DiskJob? {
    guard background.isIdle, !isClosed, let task = nextBackgroundTask() else { return nil }
    let job = makeJob(task.steps)
    background = .busy(job.id, task.work)
    return job
  }

  private mutating func nextBackgroundTask() -> BackgroundTask? {
    if let task = watermarkWriter.nextTask(manifestEdit: manifestWriter.editNumber) { return task }
    // Deletions free space for the jobs below.
    if let task = cleaner.nextTask() { return task }
    guard interruptedRewrite == nil else { return nil }
    if let task = allocator.nextTask() { return task }
    if let task = sealer.nextTask(group: group) { return task }
    if let replacement = pendingReplacement, case .writing = replacement.stage {
      let segment = replacement.segment
      // These steps sync the file, so that it is complete before the manifest refers to it.
      return BackgroundTask(work: .writeReplacement(segment.record.uid), steps: segment.writeSteps)
    }
    if shouldCreateReserve { return reserve.creationTask }
    if headroom.needsCreation, !isClosing, case let allowance = remainingQuota,
      let task = headroom.nextTask(allowance: allowance)
    {
      return task
    }
    return nextRepackTask()
  }

  // MARK: Preallocation

  /// Requests the next segment early, once one sixteenth of the active segment is used.
  mutating func preallocateIfDue() {
    let used = appender.end.offset - Layout.segmentHeader
    // An exemption from the quota is only for a segment that is needed now.
    guard used * 16 >= appender.record.capacity, allocator.canRequestAhead else { return }
    allocator.requestAhead(allowance: remainingQuota)
  }

  /// Requests the next segment in advance. Does nothing if a segment is already requested or ready,
  /// if preallocation is suspended after a failure, or if the segment would exceed the quota.
  mutating func requestPreallocation() {
    // Return early to avoid computing `remainingQuota`, which iterates over all segments.
    guard allocator.canRequestAhead else { return }
    allocator.requestAhead(allowance: segmentAllowance)
  }

  /// Returns the preallocated segment if it can hold a batch of `bytes`.
  ///
  /// Otherwise, this method requests a large enough segment and returns `nil`. If that segment
  /// would exceed the quota, the method tries to free space by dropping the segments that recovery
  /// replaced with a copy. If no such segment can be dropped, the queued writes fail with
  /// `quotaExceeded`.
  ///
  /// - Parameters:
  ///   - bytes: The space that the batch occupies in a segment.
  ///   - freesSpace: Whether the caller will drop segments, as a truncation or a reset does. If so,
  ///     a segment of the smallest size may exceed the quota.
  mutating func acquireSegment(requiredBytes bytes: Int, freesSpace: Bool = false)
    -> PreallocatedSegment?
  {
    // A roll that leads to a deletion must not fail for lack of space. A large batch rolls again.
    let neededBytes = SegmentAllocator.minimumBytes(forBatchOf: freesSpace ? Layout.page : bytes)
    if let segment = allocator.preallocated, segment.bytes >= neededBytes { return segment }
    discardPreallocatedSegment()
    if allocator.isSuspended, !freesSpace, isShrinking { return nil }
    let minimumBytes = Layout.roundUpToPage(neededBytes)
    if freesSpace { allocator.exemptNextSegment(upTo: minimumBytes) }
    if allocator.requestNow(minimumBytes: minimumBytes, allowance: segmentAllowance) { return nil }
    if dropSupersededSegments() { return nil }
    allocator.cancelRequest()
    if isShrinking { return nil }
    failQueuedWrites(
      LogError(
        .quotaExceeded,
        "quota exceeded: the log uses \(diskBytes) of \(quota) bytes and needs a "
          + "new segment; trim the log or raise the quota"), [])
    return nil
  }

  /// Schedules the deletion of the preallocated segment, if there is one.
  mutating func discardPreallocatedSegment() {
    if let segment = allocator.discardPreallocated() { cleaner.delete(temporaryFile: segment.name) }
  }

  /// The number of bytes by which the log may grow before it exceeds its quota.
  var remainingQuota: Int { quota < .max ? quota - diskBytes : .max }

  private var quota: Int { diskBytesMax ?? options.bytesMax ?? .max }

  /// The size of the largest segment that the quota allows.
  var segmentAllowance: Int { max(remainingQuota, allocator.exemptBytes) }

  // MARK: Reserve

  /// Whether the reserve is missing and can be created now.
  var shouldCreateReserve: Bool {
    reserve.needsCreation && !isClosing
      && !allocator.hasRequest
      && (reserve.bytes <= remainingQuota || reserve.isOwedSpace && isClusterMember)
  }

  // MARK: Completion

  mutating func didFinish(_ work: BackgroundWork, now: Duration) {
    switch work {
    case .preallocate(let segment):
      allocator.didPreallocate(segment)
      if allocator.exemptBytes == 0 { reserve.restoreSize() }
    case .seal(let uid, let seal):
      if sealer.didWriteFooter(of: uid) {
        manifestWriter.recordSeal(seal, of: uid)
      }
    case .deleteSegments(let names):
      cleaner.didDelete(segments: names)
      manifestWriter.recordDeletion(of: names)
      reserve.resume()
      headroom.resume()
      allocator.resume()
      sealer.resume()
    case .createReserve:
      reserve.didCreate()
    case .createHeadroom: break
    case .watermark: watermarkWriter.didWrite(now: now)
    case .quarantine(let name):
      cleaner.didQuarantine()
      manifestWriter.recordDeletion(of: [name])
    case .writeReplacement(let uid):
      if pendingReplacement?.segment.record.uid == uid {
        pendingReplacement?.stage = .written
      }
    case .deleteTemporaryFiles(let names):
      cleaner.didDelete(temporaryFiles: names)
    case .repack(let repack): didRun(repack, nil, now: now)
    }
  }

  mutating func didFail(_ work: BackgroundWork, _ failure: StepFailure, now: Duration) {
    let error = failure.error
    if case .repack(let repack) = work { return didRun(repack, error, now: now) }
    let cause = LogError(writing: error)
    if case .quarantine = work, error.hadNoEffect || cause.code == .diskFull {
      cleaner.didFailToQuarantine()
      return
    }
    if case .watermark = work, error.hadNoEffect || cause.code == .diskFull {
      // The previous record remains a valid lower bound.
      if watermarkWriter.didFail(now: now, retries: !isClosing) { warnings.append(error) }
      return
    }
    if error.hadNoEffect, tolerateFailure(work, failure) { return }
    guard cause.code == .diskFull else {
      poison(cause)
      return
    }
    switch work {
    case .preallocate(let segment):
      cleaner.delete(temporaryFile: segment.name)
      // Requests fail only if the writer is blocked on this file, and cannot try a smaller one.
      if !allocator.shrink(), allocator.isAwaited {
        // A node has its headroom for deletions, but the snapshot before a reset can take that.
        let isReset = if case .reset? = queue.first { true } else { false }
        let usesReserve =
          allocator.exemptBytes > 0 && reserve.exists && (!isClusterMember || isReset)
        if usesReserve {
          reserve.requestRelease()
        } else if allocator.exemptBytes > 0 || !isShrinking {
          failQueuedWrites(cause, [])
        }
      }
      allocator.didFailToPreallocate()
    case .createReserve:
      cleaner.delete(temporaryFile: SpaceReserve.fileName)
      reserve.didRunOutOfSpace()
      lacksSpaceForReserves = true
    case .createHeadroom:
      cleaner.delete(temporaryFile: Headroom.fileName)
      headroom.didFailToCreate()
      lacksSpaceForReserves = true
    case .seal:
      sealer.didRunOutOfSpace()
    case .writeReplacement(let uid): discardReplacement(uid)
    case .deleteSegments, .deleteTemporaryFiles, .quarantine, .watermark, .repack:
      poison(LogError(poisoning: error))
    }
  }

  /// Handles a failed step that had no effect on disk. If the log can continue, the error is
  /// recorded as a warning.
  ///
  /// If the job could not create a preallocated segment or the reserve, this method does not try to
  /// delete that file. Creation may have failed because an unrelated file has the same name.
  ///
  /// - Returns: `false` if the log cannot continue after this failure.
  private mutating func tolerateFailure(_ work: BackgroundWork, _ failure: StepFailure) -> Bool {
    let error = failure.error
    switch work {
    case .preallocate(let segment):
      if allocator.isAwaited {
        failQueuedWrites(LogError(creatingFile: error, name: segment.name), [])
      }
      allocator.didFailToPreallocate()
    case .createReserve:
      reserve.didFailToCreate()
    case .createHeadroom: headroom.didFailToCreate()
    case .deleteSegments(let names):
      cleaner.didFailToDelete(segments: names, at: failure.step)
    case .deleteTemporaryFiles(let names):
      cleaner.didFailToDelete(temporaryFiles: names, at: failure.step)
    // The corrupt segment stays in the log, and the scrubber will retry the repair.
    case .writeReplacement(let uid): discardReplacement(uid)
    case .seal(let uid, _):
      guard error.isNotFound else { return false }
      sealer.didFindFileMissing(uid)
    case .quarantine, .watermark, .repack: return false
    }
    warnings.append(error)
    return true
  }

  /// Returns the non-fatal background I/O errors since the last call.
  package mutating func drainWarnings() -> [StorageError] {
    guard !warnings.isEmpty else { return [] }
    defer { warnings = [] }
    return warnings
  }
}
