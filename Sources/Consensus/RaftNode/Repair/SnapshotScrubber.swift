import LogFormat
import Raft

/// Periodically verifies the newest snapshot, and requests a replacement if verification fails.
///
/// A corrupt snapshot is replaced by taking a new snapshot of the local state machine, so the
/// repair needs no peer.
///
/// Invariant: if the newest snapshot is found to be corrupt, its file is kept until it has been
/// replaced, but it is no longer sent to peers and does not become the fallback snapshot.
struct SnapshotScrubber: ~Copyable {
  private enum State {
    /// The next scrub is not due yet.
    case idle
    /// The snapshot is being read and verified.
    case verifying(SnapshotInfo)
    /// The snapshot is corrupt. A replacement has been requested `attempts` times.
    case corrupt(SnapshotInfo, attempts: Int, retryAt: Duration)
  }

  /// How long to wait before repeating an inconclusive scrub or a request for a snapshot.
  private static let retryInterval = Duration.seconds(10)

  /// A snapshot that has been verified since the latest corrupt segment was found.
  var verifiedSnapshot: UID?
  private var state = State.idle
  /// The interval between scrubs, or `nil` to disable periodic scrubs.
  private let cycle: Duration?
  private var nextScrubTime: Duration?

  init(cycle: Duration?) { self.cycle = cycle }

  /// The time of the next scrub or retry, if any.
  var deadline: Duration? {
    switch state {
    case .idle: nextScrubTime
    case .verifying: nil
    case .corrupt(_, _, let time): time
    }
  }

  /// Whether a verification or the first attempt to replace a corrupt snapshot is in progress.
  ///
  /// Later attempts are excluded, so that a scrub requested by a client finishes even if the state
  /// machine never provides a snapshot.
  var isBusy: Bool {
    switch state {
    case .idle: false
    case .verifying: true
    case .corrupt(_, let attempts, _): attempts < 2
    }
  }

  func isVerifying(_ uid: UID) -> Bool { current?.uid == uid }

  /// The snapshot that is being verified, if any.
  var current: SnapshotInfo? { if case .verifying(let info) = state { info } else { nil } }

  var corruptSnapshot: SnapshotInfo? {
    if case .corrupt(let info, _, _) = state { info } else { nil }
  }

  /// Returns whether a periodic scrub is due. The first call starts the timer.
  mutating func isDue(at now: Duration) -> Bool {
    guard case .idle = state else { return false }
    guard let nextScrubTime else {
      nextScrubTime = cycle.map { now + $0 }
      return false
    }
    return nextScrubTime <= now
  }

  mutating func beginScrub(of info: SnapshotInfo) { state = .verifying(info) }

  mutating func becomeIdle(at now: Duration) {
    state = .idle
    nextScrubTime = cycle.map { now + $0 }
  }

  /// Schedules another scrub after a transient error.
  mutating func postpone(at now: Duration) {
    state = .idle
    nextScrubTime = now + Self.retryInterval
  }

  mutating func markCorrupt(_ info: SnapshotInfo, at now: Duration) {
    state = .corrupt(info, attempts: 0, retryAt: now)
  }

  /// Returns whether to request a replacement snapshot now. This is the case if an attempt is due
  /// and no snapshot is already being taken (`isTaking`). Whenever an attempt is due, this method
  /// also schedules the next attempt.
  mutating func shouldRequestReplacement(at now: Duration, isTaking: Bool) -> Bool {
    guard case .corrupt(let info, let attempts, let time) = state, time <= now else { return false }
    state = .corrupt(
      info, attempts: isTaking ? attempts : attempts + 1, retryAt: now + Self.retryInterval)
    return !isTaking
  }

  /// Starts to verify the newest snapshot, unless it is being verified or is known to be corrupt.
  mutating func scrub(_ node: inout NodeState) {
    guard !isBusy, corruptSnapshot == nil else { return }
    guard let newest = node.snapshots.newest else { return becomeIdle(at: node.now) }
    beginScrub(of: newest)
    node.effects.append(.verifySnapshot(file: newest.name.description, newest))
  }

  mutating func didScrub(isValid: Bool?, _ node: inout NodeState) -> Event? {
    guard let scrubbed = current else { return nil }
    guard let isValid else {
      postpone(at: node.now)
      return nil
    }
    if !isValid { node.snapshots.markCorrupt(scrubbed, on: &node.snapshotLane) }
    // A newer snapshot may have been published during the scrub.
    guard let newest = node.snapshots.newest, newest.uid == scrubbed.uid else {
      becomeIdle(at: node.now)
      return nil
    }
    if isValid {
      verifiedSnapshot = newest.uid
      becomeIdle(at: node.now)
    } else {
      markCorrupt(newest, at: node.now)
      node.report(
        .corrupt(
          file: newest.name.description, "the snapshot failed verification", missing: []))
    }
    return isValid ? nil : .snapshotCorrupt(newest.uid)
  }

  /// Starts a periodic scrub if one is due, and advances the replacement of a corrupt snapshot.
  mutating func advance(_ node: inout NodeState) -> Event? {
    if isDue(at: node.now) { scrub(&node) }
    guard let corrupt = corruptSnapshot else { return nil }
    if node.snapshots.newest?.uid != corrupt.uid {
      becomeIdle(at: node.now)
      node.report(.repaired(file: corrupt.name.description))
      // Abort any transfers of the corrupt snapshot, so that the core sends the new one instead.
      return .fileUnavailable(corrupt.uid)
    } else if shouldRequestReplacement(at: node.now, isTaking: node.snapshots.isTaking) {
      if corrupt.position.index == 0 {
        node.writeInitialSnapshot(corrupt.configuration.configuration)
      } else {
        node.effects.append(.captureSnapshot)
      }
    }
    return nil
  }
}
