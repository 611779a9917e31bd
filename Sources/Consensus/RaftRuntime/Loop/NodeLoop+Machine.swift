// The state machine of a running node: it is given what is committed, a piece at a time, on its own lane.
//
// What must always hold: there is one piece out at a time, and the next begins where it ended.

import LogBuffers
import LogFormat
import LogIO
import LogStorage
import Logging
import Raft
import RaftNode

/// What the state machine is doing.
enum ApplyState {
  case idle
  case applying
  /// Nobody knows what it has: it is given nothing more.
  case failed
}

extension NodeLoop {
  /// Bytes of entries that the machine is given at a time.
  private static let pieceBytesMax = 1 << 20
  /// Entries that nobody waits for here gather for so long: each piece wakes two threads.
  private static let applyPause = Duration.milliseconds(3)

  /// Somebody here waits until the machine has everything up to `index`.
  func awaitsApplied(_ index: LogIndex) { awaited = max(awaited, index) }

  /// Gives the machine what it does not have yet, unless it is at work.
  func applyMore(_ member: MemberNode) {
    let applied = member.node.applied
    guard machineState == .idle, applied < applyTarget else { return }
    guard awaited > applied || host.now >= nextApply else { return applyLater() }
    nextApply = host.now + Self.applyPause
    guard
      // Without a source a snapshot is taking their place.
      let source = member.node.entries(
        from: applied + 1, through: applyTarget, bytesMax: Self.pieceBytesMax)
    else { return }
    machineState = .applying
    let (directory, index, machine) = (directory, appliedIndex, machine)
    let applies = metrics.applies
    host.execute(on: .machine) { [self] in
      let begin = host.now
      let result = Result {
        try machine.apply(try Self.read(source, in: directory, index))
      }
      applies.record(host.now - begin)
      host.execute { [self] in pieceEnded(result) }
    }
  }

  private func applyLater() {
    guard !appliesLater else { return }
    appliesLater = true
    host.execute(at: nextApply) { [self] in
      appliesLater = false
      if case .member(let member) = stage { applyMore(member) }
    }
  }

  /// The machine has taken nothing yet.
  private struct ReadFailure: Error { let error: LogError }

  private static func read(
    _ source: EntrySource, in directory: any StorageDirectory, _ index: BatchIndex
  ) throws(ReadFailure) -> [StoredBatch] {
    // What comes next is in memory, too, as long as this node keeps up.
    if source.isInMemory { index.forget() }
    do throws(LogError) {
      return try source.read(bytesMax: pieceBytesMax, in: directory, index)
    } catch {
      throw ReadFailure(error: error)
    }
  }

  private func pieceEnded(_ result: Result<LogIndex, any Error>) {
    switch result {
    case .success(let index):
      machineState = .idle
      step(.applied(index))
    case .failure(let failure as ReadFailure):
      // A snapshot took its place in the meantime, or it is damaged and may come back: the state machine has taken nothing.
      if failure.error.code != .compacted {
        logger.warning("entries cannot be read now", metadata: ["error": "\(failure.error)"])
      }
      if !failure.error.isTransient, case .member(let member) = stage {
        step(.unreadable(member.node.applied + 1, isVital: true))
      }
      host.execute(at: host.now + .seconds(1)) { [self] in
        machineState = .idle
        if case .member(let member) = stage { applyMore(member) }
      }
    case .failure(let error): machineFailed("\(error)")
    }
  }

  private func machineFailed(_ reason: String) {
    machineState = .failed
    failure = NodeError(HaltReason.stateMachine(reason))
    step(.stateMachineFailed(reason))
  }

  func restore(_ name: SnapshotName, _ uid: UID, _ group: UID) {
    let (directory, machine) = (directory, machine)
    host.execute(on: .machine) { [self] in
      let result = Result {
        let file = try SnapshotFile(name.description, group: group, in: directory)
        try machine.restore(file)
      }
      host.execute { [self] in
        switch result {
        case .success:
          applyTarget = max(applyTarget, name.index)
          step(.restored(uid))
        case .failure(let error): machineFailed("\(name) cannot be restored: \(error)")
        }
      }
    }
  }

  /// A member that is cut off, or was removed, waits in vain for the entries that it was told of.
  func everySecond() {
    guard case .member(let member) = stage else { return }
    metrics.record(member.node.status, member.node.storage)
    let (machine, now, known) = (machine, host.now, applyTarget)
    let patience = settings.node.raft.electionTimeoutMax
    // What is there and not applied yet comes, however long that takes.
    host.execute(on: .machine) { machine.giveUp(behind: known, since: now - patience) }
    host.execute(at: now + .seconds(1)) { [self] in everySecond() }
  }

  // MARK: Snapshots

  /// Takes a snapshot of what is applied now.
  func takeSnapshot(_ reply: Reply<LogIndex>) {
    guard case .member(let member) = stage else { return reply.fail(ReplicatedLogError(refusal)) }
    awaitsApplied(applyTarget)
    applyMore(member)
    snapshots.add(reply)
    captureIfAsked()
  }

  func captureIfAsked() {
    guard snapshots.begin() else { return }
    let (machine, isAsked) = (machine, snapshots.isAsked)
    host.execute(on: .machine) { [self] in
      let result = Result { try machine.capture(isAsked: isAsked) }
      host.execute { [self] in captured(result) }
    }
  }

  private func captured(_ result: Result<(LogIndex, StateCapture)?, any Error>) {
    switch result {
    case .success(nil):
      snapshots.decline()
      let reason = "entries are nowhere but in the log: it grows until somebody asks for a snapshot"
      if snapshots.trouble != reason { logger.notice("\(reason)") }
      snapshots.trouble = reason
      captureIfAsked()
    case .success(let (index, capture)?):
      snapshots.captured(capture, at: index)
      step(.captured(index))
      // Nobody wants it where there is a newer one by now.
      _ = snapshots.takeCapture()
    case .failure(let error):
      let reason = "the state machine was not captured: \(error)"
      tell(.snapshotFailed(reason))
      snapshots.fail(ReplicatedLogError(.storage, reason))
      captureIfAsked()
    }
  }

  /// Writes the state that was captured just now; the machine goes on meanwhile.
  func save(_ header: SnapshotHeader) {
    guard let capture = snapshots.takeCapture() else {
      preconditionFailure("a state is to be written, and none was captured")
    }
    let disk = lanes[.capture]!
    host.execute(on: .capture) { [self] in
      let result = Result { try disk.write(capture, behind: header) }
      host.execute { [self] in step(.saved(header.uid, result)) }
    }
  }
}
