// SnapshotScrubber: the newest snapshot is read now and then, and gives way to another one if it has rotted.
//
// What must always hold: a damaged one stays until another one has its place, stands in for none, and is sent to nobody. Nobody
// else is asked for it: this node's state machine has all that was in it.

import LogFormat
import Raft

struct SnapshotScrubber {
  private enum State {
    /// Until its turn comes.
    case resting
    /// It is being read.
    case looking(SnapshotInfo)
    /// It is not what was written. The state machine was asked for its state so many times, and will be again then.
    case damaged(SnapshotInfo, asked: Int, again: Duration)
  }

  /// How long a state machine may take until its state is being written.
  private static let patience = Duration.seconds(10)

  private var state = State.resting
  /// In this time it has its turn; nil for never.
  private let cycle: Duration?
  private var nextTurn: Duration?

  init(cycle: Duration?) { self.cycle = cycle }

  /// When there is something to do even if nothing happens; nil for never.
  var deadline: Duration? {
    switch state {
    case .resting: nextTurn
    case .looking: nil
    case .damaged(_, _, let time): time
    }
  }

  /// True while it is read, or another one is to be expected. A state machine that has none to give is asked again now and
  /// then, and nobody waits for that.
  var isBusy: Bool {
    switch state {
    case .resting: false
    case .looking: true
    case .damaged(_, let asked, _): asked < 2
    }
  }

  func isLooking(at uid: UID) -> Bool { looked?.uid == uid }

  /// The one that is being read.
  var looked: SnapshotInfo? { if case .looking(let info) = state { info } else { nil } }

  var damaged: SnapshotInfo? { if case .damaged(let info, _, _) = state { info } else { nil } }

  /// - Returns: true if its turn has come.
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

  /// - Returns: true if it is time to ask for another one.
  mutating func asks(at now: Duration, isTaking: Bool) -> Bool {
    guard case .damaged(let info, let asked, let time) = state, time <= now else { return false }
    state = .damaged(info, asked: isTaking ? asked : asked + 1, again: now + Self.patience)
    return !isTaking
  }
}

extension Node {
  /// Has the newest snapshot read, unless that is being done, or it is known to be damaged.
  mutating func lookAtSnapshot() {
    guard !watch.isBusy, watch.damaged == nil else { return }
    guard let newest = snapshots.newest else { return watch.rest(at: now) }
    watch.look(at: newest)
    effects.append(.verify(file: newest.name.description, newest))
  }

  mutating func lookedAtSnapshot(isSound: Bool) {
    guard let looked = watch.looked else { return }
    if !isSound { snapshots.markCorrupt(looked, on: &snapshotLane) }
    // Another one may have its place by now.
    guard let newest = snapshots.newest, newest.uid == looked.uid else {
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
          file: newest.name.description, "it does not hold what was written to it", lacking: []))
    }
  }

  /// Goes on with a damaged one, and begins when its turn has come.
  mutating func watchSnapshot() {
    if watch.isDue(at: now) { lookAtSnapshot() }
    guard let damaged = watch.damaged else { return }
    if snapshots.newest?.uid != damaged.uid {
      watch.rest(at: now)
      report(.healed(file: damaged.name.description))
      // Whoever was being sent it begins with the other one.
      step(.fileGone(damaged.uid))
    } else if watch.asks(at: now, isTaking: snapshots.isTaking) {
      effects.append(.capture)
    }
  }
}
