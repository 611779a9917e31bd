import LogFormat

/// Paces file transfers to a follower so that they do not starve client writes.
///
/// Chunks are sent in bursts, which last until they are acknowledged. The pause after a burst is
/// five times as long as writers waited during it, so a transfer gets at least a sixth of the time.
///
/// A pause ends early if the transfer rate would otherwise fall below twice the log's growth rate.
/// The leader ignores the throttle while no clients are writing.
struct Throttle {
  /// The value of `ProposalLoad.waitingTime` at the start of the burst.
  private var waitingAtBurstStart = Duration.zero
  /// The value of `ProposalLoad.bytes` at the start of the burst.
  private var loadAtBurstStart = 0
  /// The number of bytes sent in the current burst.
  private var burstBytes = 0
  /// The time at which the pause after the current burst ends, unless log growth ends it early.
  private(set) var pauseEnd = Duration.zero

  private static let pauseFactor = 5
  /// Limits the pause after a burst that was unusually slow, for example because of a disk stall.
  private static let pauseMax = Duration.milliseconds(250)

  /// Adds a chunk to the current burst, or returns false if the chunk must wait.
  ///
  /// A new burst can start only if `isIdle` is true, meaning that no chunks are in flight.
  mutating func admit(
    _ bytes: Int, burstBytesMax: Int, isIdle: Bool, at now: Duration, _ load: ProposalLoad
  ) -> Bool {
    if isIdle {
      guard now >= pauseEnd || (load.bytes - self.loadAtBurstStart) * 2 >= burstBytes else {
        return false
      }
      waitingAtBurstStart = load.waitingTime(at: now)
      burstBytes = 0
      self.loadAtBurstStart = load.bytes
    }
    guard burstBytes < burstBytesMax else { return false }
    burstBytes += bytes
    return true
  }

  mutating func recordAck(at now: Duration, _ load: ProposalLoad) {
    let waited = load.waitingTime(at: now) - waitingAtBurstStart
    pauseEnd = now + min(waited * Self.pauseFactor, Self.pauseMax)
  }
}
