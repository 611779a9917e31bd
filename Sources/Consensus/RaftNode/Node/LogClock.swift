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

/// Supplies the times of new entries. Raft itself never uses them.
///
/// The time advances from the last leader's by the monotonic clock, or to the time that a quorum of
/// the voters' clocks has reached, if that is later. It steps back only if a quorum is more than a
/// second behind it. A minority of wrong clocks therefore cannot move it in either direction.
package struct LogClock: Sendable {
  /// The log's time minus the monotonic time, in milliseconds.
  package private(set) var offset: Int64
  package var bounds = ClockBounds() { didSet { applyBounds() } }
  /// When a leader's time last stepped back. Clocks that were read earlier have been corrected since.
  package private(set) var lastCorrection = Duration.zero
  /// The latest time that the log or a leader has shown since then.
  private var reportedTime: LogTime

  /// Creates a clock that continues from the last time in the log.
  package init(continuing time: LogTime, at now: Duration) {
    offset = Int64(time.milliseconds) - now.totalMilliseconds
    reportedTime = time
  }

  /// Follows the time in a leader's message. The message may be late, so only a step back from
  /// earlier messages moves this clock back.
  mutating func follow(leader time: LogTime, at now: Duration) {
    if time < reportedTime, time + .seconds(1) < reportedTime {
      self = LogClock(continuing: time, at: now)
      lastCorrection = now
    }
    advance(to: time, at: now)
  }

  /// Steps back to a time that the leader's clock is known not to have passed.
  package mutating func limit(to time: LogTime, at now: Duration) {
    guard self.time(at: now) > time + .seconds(1) else { return }
    offset = Int64(time.milliseconds) - now.totalMilliseconds
    applyBounds()
  }

  /// Continues from a time that the log is known to have reached, if that is later.
  mutating func advance(to time: LogTime, at now: Duration) {
    reportedTime = max(reportedTime, time)
    offset = max(offset, Int64(time.milliseconds) - now.totalMilliseconds)
    applyBounds()
  }

  /// Catches up with a peer whose clock has kept running while this node was down.
  package mutating func catchUp(to time: LogTime, at now: Duration) {
    guard time > self.time(at: now) + .seconds(1) else { return }
    offset = Int64(time.milliseconds) - now.totalMilliseconds
    applyBounds()
  }

  /// Returns the time for a message that this node sends as the leader.
  mutating func lead(at now: Duration) -> LogTime {
    reportedTime = time(at: now)
    return reportedTime
  }

  package func time(at now: Duration) -> LogTime {
    min(LogTime(milliseconds: UInt64(clamping: now.totalMilliseconds + offset)), .max)
  }

  private mutating func applyBounds() {
    if let lower = bounds.lower, offset < lower { offset = lower }
    if let upper = bounds.upper, offset > upper + Int64(LogTime.stepBackMin) { offset = upper }
  }
}

extension Duration {
  package var totalMilliseconds: Int64 { totalNanoseconds / 1_000_000 }
}
