package import LogFormat
import Raft

/// What is known about the wall clocks of a quorum of the voters.
///
/// A bound is an offset in milliseconds from this node's monotonic clock. It therefore stays valid as
/// time passes, even if this node's own wall clock steps.
package struct ClockBounds: Hashable, Sendable {
  /// The clocks of a quorum have reached this offset.
  package var lower: Int64?
  /// The clocks of a quorum have not passed this offset.
  package var upper: Int64?

  package init(lower: Int64? = nil, upper: Int64? = nil) {
    (self.lower, self.upper) = (lower, upper)
  }
}

/// A reading of a `LogClock`, as it is sent to a peer.
package struct ClockReading: Hashable, Sendable {
  package var time = LogTime.epoch
  /// The timeline of `time`, or 0 if it belongs to none.
  package var timeline: UInt64 = 0

  package init() {}
  init(time: LogTime, timeline: UInt64) { (self.time, self.timeline) = (time, timeline) }
}

/// Supplies the times of new entries. Raft itself never uses them.
///
/// The time advances from the last leader's by the monotonic clock, or to the time that a quorum of
/// the voters' clocks has reached, if that is later. It steps back only if a quorum is more than a
/// second behind it. A minority of wrong clocks therefore cannot move it in either direction.
///
/// A *timeline* is a period without a step of more than a second. Its ID tells a late message, which
/// must not move a follower's clock back, from a correction, which must.
package struct LogClock: Sendable {
  /// The log's time minus the monotonic time, in milliseconds.
  package private(set) var offset: Int64
  package var bounds = ClockBounds() { didSet { applyBounds() } }
  /// When a leader last corrected this clock. Earlier readings of the wall clocks are outdated.
  package private(set) var lastCorrection = Duration.zero
  /// The timeline of the last leader, or 0 after a restart.
  private var timeline: UInt64 = 0
  /// Whether the time has not stepped since it was taken from that timeline.
  private var isOnTimeline = false

  /// Creates a clock that continues from the last time in the log.
  package init(continuing time: LogTime, at now: Duration) {
    offset = Int64(time.milliseconds) - now.totalMilliseconds
  }

  /// Follows the time in a leader's message.
  package mutating func follow(_ leader: ClockReading, at now: Duration) {
    let reported = Int64(leader.time.milliseconds) - now.totalMilliseconds
    let (step, isNew) = (Int64(LogTime.stepBackMin), leader.timeline != timeline)
    // A clock that is behind may have stood still, as in a paused virtual machine.
    if isNew && reported + step < offset || reported - step > offset {
      (bounds, lastCorrection) = (ClockBounds(), now)
    }
    offset = isOnTimeline && leader.timeline == timeline ? max(offset, reported) : reported
    (timeline, isOnTimeline) = (leader.timeline, true)
    applyBounds()
  }

  /// Steps back to a time that the leader is known not to have passed, so that the drift of this
  /// node's monotonic clock does not add up.
  package mutating func limit(to time: LogTime, at now: Duration) {
    guard isOnTimeline, self.time(at: now) > time + .seconds(1) else { return }
    move(to: Int64(time.milliseconds) - now.totalMilliseconds)
    applyBounds()
  }

  /// Advances to the time of a peer whose log is at least as new, if no leader has supplied one yet.
  /// An earlier time proves nothing, because the peer's clocks may have stood still.
  package mutating func catchUp(with peer: ClockReading, at now: Duration) {
    // The message that corrected this clock may have waited for long, as in a paused process.
    if isOnTimeline, peer.timeline == timeline, now < lastCorrection + .seconds(5) {
      offset = max(offset, Int64(peer.time.milliseconds) - now.totalMilliseconds - 1)
      applyBounds()
    }
    guard timeline == 0 else { return }
    // Rounding must not let two restarted nodes push each other forward.
    advance(to: peer.time - .milliseconds(1), at: now)
  }

  /// Continues from a time that the log is known to have reached, if that is later.
  mutating func advance(to time: LogTime, at now: Duration) {
    move(to: max(offset, Int64(time.milliseconds) - now.totalMilliseconds))
    applyBounds()
  }

  /// Returns the reading for a message that this node sends as the leader.
  mutating func lead(in term: Term, at now: Duration) -> ClockReading {
    if !isOnTimeline {
      // Only one node leads in a term, and only during one boot.
      (timeline, isOnTimeline) = (max(term &<< 24, timeline &+ 1), true)
    }
    return reading(at: now)
  }

  package func reading(at now: Duration) -> ClockReading {
    ClockReading(time: time(at: now), timeline: isOnTimeline ? timeline : 0)
  }

  package func time(at now: Duration) -> LogTime {
    min(LogTime(milliseconds: UInt64(clamping: now.totalMilliseconds + offset)), .max)
  }

  private mutating func applyBounds() {
    if let lower = bounds.lower, offset < lower { move(to: lower) }
    if let upper = bounds.upper, offset > upper + Int64(LogTime.stepBackMin) { move(to: upper) }
  }

  private mutating func move(to target: Int64) {
    if (target &- offset).magnitude > LogTime.stepBackMin { isOnTimeline = false }
    offset = target
  }
}

extension Duration {
  package var totalMilliseconds: Int64 { totalNanoseconds / 1_000_000 }
}
