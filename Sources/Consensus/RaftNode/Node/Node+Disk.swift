// The disk's answers, and what follows from them.

import LogFormat
import LogIO
import LogStorage
import Raft

extension Node {
  mutating func finished(_ job: JobID, _ error: StorageError?) {
    guard SnapshotStore.owns(job) else {
      engine.completed(job, error, now: now)
      return
    }
    if let error { hadTrouble(error) }
    switch snapshots.finished(job, error) {
    case .nothing: break
    case .verify(let file, let info): effects.append(.verify(file: file, info))
    case .kept(let info): kept(info)
    case .received(let info): beginBehind(info)
    case .arrived(let uid): hasArrived(uid)
    case .lost(let uid): lost(uid)
    }
    answerParts()
  }

  private mutating func hadTrouble(_ error: any Error) {
    // One descriptor stands for the directory, and the kernel tells it of a failure once: nothing that
    // another lane syncs there is believed after it.
    if let error = error as? StorageError, error.isSyncFailure {
      refused = refused ?? LogError(error)
      isInDoubt = true
    }
    effects.append(.snapshotFailed("\(error)"))
  }

  mutating func saved(_ uid: UID, _ result: Result<Int, any Error>) {
    switch result {
    case .success(let bytes): snapshots.wrote(uid, bytes: bytes)
    case .failure(let error):
      schedule.failed(at: now)
      hadTrouble(error)
      snapshots.failed(uid)
    }
  }

  mutating func verified(_ uid: UID, isSound: Bool) {
    if watch.isLooking(at: uid) { return lookedAtSnapshot(isSound: isSound) }
    if !isSound {
      schedule.failed(at: now)
      effects.append(.snapshotFailed("its file does not hold what was written to it"))
    }
    if case .lost(let uid) = snapshots.verified(uid, isSound: isSound) { lost(uid) }
  }

  /// What has arrived of a file is gone: no part of it is acknowledged any more.
  private mutating func lost(_ uid: UID) {
    partAnswer = nil
    if arrival?.info.uid == uid { arrival = nil }
    step(.shipmentFailed(uid))
  }

  /// The snapshot is on the disk: the log begins behind it, and then the state machine has it.
  private mutating func beginBehind(_ info: SnapshotInfo) {
    let position = info.position
    let ticket = request { (engine) throws(LogError) in
      try engine.reset(after: position.index, of: position.term)
    }
    installation = ticket.map { .beginning(info, $0) }
  }

  mutating func restored(_ uid: UID) {
    guard case .restoring(let info)? = installation, info.uid == uid else { return }
    installation = nil
    applied = max(applied, info.position.index)
    step(.installed(uid))
    snapshots.removeOlder(behind: core.terms.firstIndex)
  }

  /// Tells the core what has become durable, or has failed.
  ///
  /// - Returns: true if there was anything.
  mutating func pollStorage() -> Bool {
    var isNew = false
    for failure in engine.takeFailures() {
      if engine.poison == nil, failure.error.isAllocationFailure {
        ranOutOfSpace(failure)
        isNew = true
      } else {
        refused = refused ?? failure.error
      }
    }
    if let failure = refused.take() {
      writes.giveUp()
      installation = nil
      shortage = nil
      step(.storageFailed(failure.message))
      return true
    }
    if let write = writes.finish(through: engine.durableTicket) {
      effects += writes.release()
      step(.durable(write))
      isNew = true
    }
    endAdoptionIfDone()
    endShortageIfOver()
    if case .beginning(let info, let ticket)? = installation, ticket <= engine.durableTicket {
      installation = .restoring(info)
      // What follows an entry that the log had stays.
      if core.terms.term(at: info.position.index) == info.position.term {
        tail.trim(before: info.position.index + 1)
      } else {
        tail.restart(after: info.position.index)
      }
      effects.append(.restore(info.name, info.uid))
      isNew = true
    }
    return isNew
  }
}

extension LogError {
  /// There is no room, or no name, for a new file: nothing is lost, and it may be different later.
  fileprivate var isAllocationFailure: Bool {
    code == .diskFull || code == .quotaExceeded || code == .storage
  }
}
