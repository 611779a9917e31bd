import LogFormat
import Raft

/// Periodically verifies the newest snapshot, and requests a new snapshot if it is corrupt.
///
/// The repair needs no peer, because the local state machine already contains the snapshot's state.
///
/// Invariant: a corrupt snapshot is kept until it has been replaced, but is never used as the
/// fallback or sent to a peer.
struct SnapshotScrubber {
  private enum State {
    /// The next scrub is not due yet.
    case resting
    /// The snapshot is being read and verified.
    case looking(SnapshotInfo)
    /// The snapshot is corrupt. A replacement has been requested `attempts` times.
    case damaged(SnapshotInfo, asked: Int, again: Duration)
  }

  /// The time that the state machine has to start a snapshot before the request is repeated.
  private static let patience = Duration.seconds(10)

  private var state = State.resting
  /// The interval between scrubs, or `nil` to disable periodic scrubs.
  private let cycle: Duration?
  private var nextTurn: Duration?

  init(cycle: Duration?) { self.cycle = cycle }

  /// The time of the next scrub or retry, if any.
  var deadline: Duration? {
    switch state {
    case .resting: nextTurn
    case .looking: nil
    case .damaged(_, _, let time): time
    }
  }

  /// Whether a verification or the first attempt to replace a corrupt snapshot is in progress.
  ///
  /// Later attempts do not count, because the state machine may never provide a snapshot.
  var isBusy: Bool {
    switch state {
    case .resting: false
    case .looking: true
    case .damaged(_, let attempts, _): attempts < 2
    }
  }

  func isLooking(at uid: UID) -> Bool { looked?.uid == uid }

  /// The snapshot that is being verified, if any.
  var looked: SnapshotInfo? { if case .looking(let info) = state { info } else { nil } }

  var damaged: SnapshotInfo? { if case .damaged(let info, _, _) = state { info } else { nil } }

  /// Returns whether a periodic scrub is due. The first call starts the timer.
  mutating func isDue(at now: Duration) -> Bool {
    guard case .resting = state, let cycle else { return false }
    guard let nextTurn else {
      nextTurn = now + cycle
      return false
    }
    return nextTurn <= now
  }

  mutating func look(at info: SnapshotInfo) { state = .looking(info) }

  mutating func rest(at now: Duration) {
    state = .resting
    nextTurn = cycle.map { now + $0 }
  }

  mutating func found(damaged info: SnapshotInfo, at now: Duration) {
    state = .damaged(info, asked: 0, again: now)
  }

  /// Returns whether to request a replacement snapshot now, and schedules the next attempt.
  mutating func asks(at now: Duration, isTaking: Bool) -> Bool {
    guard case .damaged(let info, let attempts, let time) = state, time <= now else { return false }
    state = .damaged(info, asked: isTaking ? attempts : attempts + 1, again: now + Self.patience)
    return !isTaking
  }
}

extension Node {
  /// Starts to verify the newest snapshot, unless it is being verified or is known to be corrupt.
  mutating func lookAtSnapshot() {
    guard !watch.isBusy, watch.damaged == nil else { return }
    guard let newest = snapshots.newest else { return watch.rest(at: now) }
    watch.look(at: newest)
    effects.append(.verify(file: newest.name.description, newest))
  }

  mutating func lookedAtSnapshot(isSound: Bool) {
    guard let scrubbed = watch.looked else { return }
    if !isSound { snapshots.markCorrupt(scrubbed, on: &snapshotLane) }
    // A newer snapshot may have been published during the scrub.
    guard let newest = snapshots.newest, newest.uid == scrubbed.uid else {
      return watch.rest(at: now)
    }
    if isSound {
      healer.didVerifySnapshot(newest.uid)
      watch.rest(at: now)
    } else {
      watch.found(damaged: newest, at: now)
      step(.snapshotCorrupt(newest.uid))
      report(
        .damaged(
          file: newest.name.description, "the snapshot failed verification", lacking: []))
    }
  }

  /// Starts a periodic scrub if one is due, and advances the replacement of a corrupt snapshot.
  mutating func watchSnapshot() {
    if watch.isDue(at: now) { lookAtSnapshot() }
    guard let corrupt = watch.damaged else { return }
    if snapshots.newest?.uid != corrupt.uid {
      watch.rest(at: now)
      report(.healed(file: corrupt.name.description))
      // Restart any transfers of the corrupt snapshot with its replacement.
      step(.fileGone(corrupt.uid))
    } else if watch.asks(at: now, isTaking: snapshots.isTaking) {
      effects.append(.capture)
    }
  }
}
