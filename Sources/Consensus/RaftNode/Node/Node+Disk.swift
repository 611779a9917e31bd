import LogFormat
import LogIO
import LogStorage
import Raft

// Handles the completion and failure of storage operations.
extension Node {
  mutating func jobCompleted(_ job: JobID, _ failure: StepFailure?) {
    guard SnapshotLane.owns(job) else {
      engine.completed(job, failure, now: now)
      for warning in engine.drainWarnings() { report(.storageWarning(warning)) }
      return
    }
    let purpose = snapshotLane.finish(job, succeeded: failure == nil)
    if let error = failure?.error {
      handleSnapshotError(error)
      snapshotJobFailed(purpose)
    } else {
      snapshotJobSucceeded(purpose)
    }
    acknowledgeChunks()
  }

  private mutating func snapshotJobSucceeded(_ purpose: SnapshotLane.Purpose) {
    switch purpose {
    case .cleanup: break
    case .discardLocalSnapshot: snapshots.didDiscard()
    case .writeChunk(let uid, let end): receiver.didWrite(uid, upTo: end)
    case .stageSegment(let uid):
      if let segment = receiver.stagedSegment(uid) { effects.append(.verifySegment(segment)) }
    case .stageSnapshot(let staged): effects.append(.verifySnapshot(file: staged.file, staged.info))
    case .publish(let staged):
      snapshots.didPublish(staged, on: &snapshotLane)
      switch staged.origin {
      case .local where staged.info.position.index == 0: didPublishInitialSnapshot(staged.info)
      case .local: didPublishLocalSnapshot(staged.info)
      case .received: install(staged.info)
      }
    }
  }

  private mutating func snapshotJobFailed(_ purpose: SnapshotLane.Purpose) {
    switch purpose {
    case .cleanup: break
    case .discardLocalSnapshot: snapshots.didDiscard()
    case .writeChunk(let uid, _), .stageSegment(let uid): failTransfer(uid)
    case .stageSnapshot(let staged), .publish(let staged): discard(staged)
    }
  }

  private mutating func handleSnapshotError(_ error: any Error) {
    // A failed sync halts the node. All lanes share one directory descriptor, and the kernel
    // reports a sync failure only once per descriptor, so a later successful sync on another lane
    // could not be trusted.
    if let error = error as? StorageError, error.isSyncFailure {
      pendingFailure = pendingFailure ?? LogError(error)
      hasSyncFailed = true
    }
    if (error as? StorageError)?.isOutOfSpace == true {
      assumeNoFreeSpace()
      releaseHeadroom()
    }
    report(.snapshotFailed("\(error)"))
  }

  mutating func snapshotSaved(_ uid: UID, _ result: Result<Int, any Error>) {
    switch result {
    case .success(let bytes): snapshots.stage(uid, bytes: bytes, on: &snapshotLane)
    case .failure(let error):
      schedule.didFail(at: now)
      handleSnapshotError(error)
      snapshots.discard(uid, on: &snapshotLane)
    }
  }

  mutating func snapshotVerified(_ uid: UID, isValid result: Bool?) {
    if snapshotScrubber.isVerifying(uid) { return snapshotScrubbed(isValid: result) }
    let isValid = result == true
    if !isValid {
      schedule.didFail(at: now)
      let problem = result == nil ? "could not be read" : "failed verification"
      report(.snapshotFailed("the snapshot file \(problem) after it was written"))
    }
    guard let staged = snapshotLane.finishVerification(of: uid, isValid: isValid) else { return }
    if !isValid { discard(staged) }
  }

  private mutating func discard(_ staged: StagedSnapshot) {
    switch staged.origin {
    case .local: snapshots.discard(staged.info.uid, on: &snapshotLane)
    case .received: failTransfer(staged.info.uid)
    }
  }

  /// Discards an incoming file. The next transfer starts from the beginning.
  private mutating func failTransfer(_ uid: UID) {
    receiver.discard(uid, on: &snapshotLane)
    step(.fileTransferFailed(uid))
  }

  /// Starts to install a received snapshot by resetting the log to begin after the snapshot's
  /// boundary. Once the reset is durable, `pollStorage` has the driver restore the state machine.
  private mutating func install(_ info: SnapshotInfo) {
    let position = info.boundary
    let ticket = submit { (engine) throws(LogError) in
      try engine.reset(after: position.index, term: position.term)
    }
    guard let ticket else { return receiver.cancelInstallation() }
    receiver.beginInstallation(of: info, reset: ticket)
  }

  mutating func snapshotRestored(_ uid: UID) {
    guard let info = receiver.finishInstallation(of: uid) else { return }
    applied = max(applied, info.position.index)
    adoptRetention(of: info)
    step(.snapshotInstalled(uid))
    snapshots.removeObsolete(logStart: core.terms.firstIndex, on: &snapshotLane)
  }

  /// Handles the engine requests that have become durable or have failed. This method notifies the
  /// core, releases the messages that were waiting for durable writes, and advances the
  /// installation of a received snapshot or segment.
  ///
  /// - Returns: Whether any progress was made, in which case the caller should poll again.
  mutating func pollStorage() -> Bool {
    var madeProgress = false
    for failure in engine.drainFailures() {
      if engine.poison == nil, failure.error.isAllocationFailure {
        handleDiskFull(failure)
        madeProgress = true
      } else {
        pendingFailure = pendingFailure ?? failure.error
      }
    }
    if let failure = pendingFailure.take() {
      writes.dropHeldMessages()
      receiver.cancelInstallation()
      diskFull = nil
      step(.storageFailed(failure.message))
      return true
    }
    if let write = writes.complete(through: engine.durableTicket) {
      effects += writes.release()
      step(.durable(write))
      madeProgress = true
    }
    endAdoptionIfDone()
    resumeIfRetrySucceeded()
    if receiver.isInstalling, let info = receiver.beginRestore(durableTicket: engine.durableTicket)
    {
      // If the log contains the snapshot's boundary, it keeps the entries after it.
      if core.terms.contains(info.boundary) {
        entryCache.trim(before: info.boundary.index + 1)
      } else {
        entryCache.reset(after: info.boundary.index)
      }
      if info.name != snapshots.newest?.name, info.position.index <= applied {
        // Only the boundary was needed, and the file may already have been removed as obsolete.
        snapshotRestored(info.uid)
      } else {
        effects.append(.restoreSnapshot(info.name, info.uid))
      }
      madeProgress = true
    }
    return madeProgress
  }
}

extension LogError {
  /// Whether the error may come from allocating disk space or creating a file. This includes all
  /// errors with the general code `storage`, so the caller must also check that the log is not
  /// poisoned. In that case, no data was lost and a retry may succeed.
  fileprivate var isAllocationFailure: Bool {
    code == .diskFull || code == .quotaExceeded || code == .storage
  }
}
