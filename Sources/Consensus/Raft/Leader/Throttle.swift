// Throttle: how much a follower that catches up leaves to the users of the log.
//
// What must always hold: while entries are proposed, files are under way to it for a sixth of the time, but no slower than
// twice what the log grows by; otherwise nobody waits.

import LogFormat

/// Files go in bursts. What one costs is how long it takes until all of it has arrived: that counts the reading, the network and
/// both disks, and whoever else waits for them.
struct Throttle {
  /// When the burst began.
  private var began = Duration.zero
  /// Bytes that the log had been given by then.
  private var traffic = 0
  /// Bytes of it that have left.
  private var sent = 0
  /// When the next one may begin.
  private(set) var end = Duration.zero

  /// For each moment of a burst so many are left to users.
  private static let share = 5
  /// Nobody rests longer: the disk may have stood still.
  private static let restMax = Duration.milliseconds(250)

  /// Takes a chunk into a burst.
  ///
  /// - Parameters:
  ///   - isIdle: nothing is on its way.
  ///   - burst: bytes that go at a time.
  /// - Returns: false if it has to wait.
  mutating func admits(
    _ bytes: Int, of burst: Int, isIdle: Bool, at now: Duration, _ traffic: ProposalLoad
  ) -> Bool {
    if isIdle {
      guard now >= end || (traffic.bytes - self.traffic) * 2 >= sent else {
        return false
      }
      began = now
      sent = 0
      self.traffic = traffic.bytes
    }
    guard sent < burst else { return false }
    sent += bytes
    return true
  }

  mutating func arrived(at now: Duration) {
    end = now + min((now - began) * Self.share, Self.restMax)
  }
}
