import LogFormat
import LogIO
import LogStorage
import Raft

// Handles the completion and failure of storage operations.
extension Node {
  mutating func jobCompleted(_ job: JobID, _ failure: StepFailure?) {
    guard SnapshotLane.owns(job) else {
      let (segmentCount, wasStalled) = (engine.segmentCount, engine.isManifestStalled)
      state.engine.completed(job, failure, now: now)
      if engine.isManifestStalled != wasStalled { space.bytesUntilCheck = 0 }
      // A lagging follower can have many segments' worth of queued writes.
      if engine.segmentCount > segmentCount { space.bytesUntilCheck = 0 }
      for warning in state.engine.drainWarnings() {
        state.report(.storageWarning(warning))
        guard let index = state.engine.takeDamagedSegment()?.end?.index else { continue }
        perform(repairer.entryUnreadable(index, isRequired: false, state))
      }
      return
    }
    let purpose = state.snapshotLane.finish(job, succeeded: failure == nil)
    if let error = failure?.error {
      handleSnapshotError(error)
      snapshotJobFailed(purpose, error)
    } else {
      snapshotJobSucceeded(purpose)
    }
    acknowledgeChunks()
  }

  private mutating func snapshotJobSucceeded(_ purpose: SnapshotLane.Purpose) {
    switch purpose {
    case .cleanup: break
    case .discardLocalSnapshot: state.snapshots.didDiscard()
    case .writeChunk(let uid, let end): receiver.didWrite(uid, upTo: end)
    case .stageSegment(let uid):
      if let segment = receiver.stagedSegment(uid) { state.effects.append(.verifySegment(segment)) }
    case .stageSnapshot(let staged):
      state.effects.append(.verifySnapshot(file: staged.file, staged.info))
    case .publish(let staged):
      state.snapshots.didPublish(staged, on: &state.snapshotLane)
      switch staged.origin {
      case .local where staged.info.position.index == 0: didPublishInitialSnapshot(staged.info)
      case .local: didPublishLocalSnapshot(staged.info)
      case .received: receiver.install(staged.info, &state)
      }
    }
  }

  private mutating func didPublishInitialSnapshot(_ info: SnapshotInfo) {
    guard core.memberCount == 0 else { return }
    step(.initialConfigurationRestored(info.configuration.configuration))
    state.report(.repaired(file: info.name.description))
  }

  private mutating func snapshotJobFailed(_ purpose: SnapshotLane.Purpose, _ error: any Error) {
    switch purpose {
    case .cleanup: break
    case .discardLocalSnapshot: state.snapshots.didDiscard()
    case .writeChunk(let uid, _), .stageSegment(let uid): failTransfer(uid)
    case .stageSnapshot(let staged), .publish(let staged): discard(staged, after: error)
    }
  }

  private mutating func handleSnapshotError(_ error: any Error) {
    // A failed sync halts the node. All lanes share one directory descriptor, and the kernel
    // reports a sync failure only once per descriptor, so a later successful sync on another lane
    // could not be trusted.
    if let error = error as? StorageError, error.isSyncFailure {
      state.pendingFailure = state.pendingFailure ?? LogError(error)
      hasSyncFailed = true
    }
    if (error as? StorageError)?.isOutOfSpace == true {
      assumeNoFreeSpace()
      releaseHeadroom()
    }
    state.report(.snapshotFailed("\(error)"))
  }

  mutating func snapshotSaved(_ uid: UID, _ result: Result<Int, any Error>) {
    switch result {
    case .success(let bytes): state.snapshots.stage(uid, bytes: bytes, on: &state.snapshotLane)
    case .failure(let error):
      handleSnapshotError(error)
      discardLocalSnapshot(uid, after: error)
    }
  }

  private mutating func discardLocalSnapshot(_ uid: UID, after error: (any Error)?) {
    space.lacksRoomForSnapshot = (error as? StorageError)?.isOutOfSpace == true
    schedule.didFail(space.lacksRoomForSnapshot ? .noSpace : .other, at: now)
    state.snapshots.discard(uid, on: &state.snapshotLane)
  }

  mutating func snapshotVerified(_ uid: UID, isValid result: Bool?, boundary: LogPosition?) {
    let isValid = result == true
    if !isValid {
      let problem = result == nil ? "could not be read" : "failed verification"
      state.report(.snapshotFailed("the snapshot file \(problem) after it was written"))
    }
    let staged = state.snapshotLane.finishVerification(
      of: uid, isValid: isValid, boundary: boundary)
    if let staged, !isValid { discard(staged) }
  }

  private mutating func discard(_ staged: StagedSnapshot, after error: (any Error)? = nil) {
    switch staged.origin {
    case .local: discardLocalSnapshot(staged.info.uid, after: error)
    case .received: failTransfer(staged.info.uid)
    }
  }

  /// Discards an incoming file. The next transfer starts from the beginning.
  mutating func failTransfer(_ uid: UID) {
    receiver.discard(uid, on: &state.snapshotLane)
    step(.fileTransferFailed(uid))
  }

  mutating func segmentVerified(_ uid: UID, _ result: Result<VerifiedSegment?, LogError>) {
    guard let incoming = receiver.finishVerification(of: uid) else { return }
    if case .success(let segment?) = result, let entries = receiver.entries(of: segment, engine) {
      step(.segmentVerified(uid, entries), with: .segment(segment))
    } else {
      step(.fileTransferFailed(uid))
    }
    receiver.removeUnlessAdopting(incoming, on: &state.snapshotLane)
  }

  mutating func snapshotRestored(_ uid: UID) {
    guard let info = receiver.finishInstallation(of: uid) else { return }
    state.applied = max(applied, info.position.index)
    retention.didRestore(from: info)
    step(.snapshotInstalled(uid))
    if core.lastPosition.index <= info.position.index { clock.advance(to: info.time, at: now) }
    state.removeObsoleteSnapshots()
  }

  /// Handles the engine requests that have become durable or have failed. This method notifies the
  /// core, releases the messages that were waiting for durable writes, and advances the
  /// installation of a received snapshot or segment.
  ///
  /// - Returns: Whether any progress was made, in which case the caller should poll again.
  mutating func pollStorage() -> Bool {
    var madeProgress = false
    for failure in state.engine.drainFailures() {
      if engine.poison == nil, failure.error.isAllocationFailure {
        handleDiskFull(failure)
        madeProgress = true
      } else {
        state.pendingFailure = state.pendingFailure ?? failure.error
      }
    }
    if let failure = state.pendingFailure.take() {
      writes.dropHeldMessages()
      receiver.cancelInstallation()
      diskFull = nil
      step(.storageFailed(failure.message))
      return true
    }
    if let write = writes.complete(through: engine.durableTicket) {
      if diskFull != nil { writes.dropAcknowledgements(before: core.term) }
      state.effects += writes.release()
      step(.durable(write))
      madeProgress = true
    }
    if diskFull != nil, let index = writes.partialIndex.take() {
      step(.partlyDurable(through: index))
    }
    if diskFull != nil, core.roleKind == .follower, core.unsavedHardState == engine.hardState {
      state.effects += writes.releaseVotes()
      step(.hardStateDurable)
    }
    if receiver.isAdopting { receiver.endAdoptionIfDone(&state) }
    resumeIfRetrySucceeded()
    if receiver.isInstalling, let info = receiver.beginRestore(&state) {
      if info.name != snapshots.newest?.name, info.position.index <= applied {
        // Only the boundary was needed, and the file may already have been removed as obsolete.
        snapshotRestored(info.uid)
      } else {
        state.effects.append(.restoreSnapshot(info.name, info.uid))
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
