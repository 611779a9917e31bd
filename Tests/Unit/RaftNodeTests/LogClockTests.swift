import LogFormat
import RaftNode
import Testing

/// Tests a follower whose monotonic clock is wrong, which the simulated hosts do not model.
@Suite struct LogClockTests {
  private var clock = LogClock(continuing: .epoch, at: .zero)

  private mutating func follow(seconds: UInt64, at now: Duration) {
    var reading = ClockReading()
    (reading.time.milliseconds, reading.timeline) = (seconds * 1000, 1)
    clock.follow(reading, at: now)
  }

  @Test mutating func pausedFollowerDiscardsItsBounds() {
    follow(seconds: 100, at: .zero)
    clock.bounds = ClockBounds(lower: 100_000, upper: 100_000)
    for queued: UInt64 in 101...111 { follow(seconds: queued, at: .seconds(1)) }
    #expect(clock.time(at: .seconds(1)).milliseconds == 111_000)
  }

  @Test mutating func peerMakesUpForTheDelayOfACorrection() {
    follow(seconds: 100, at: .zero)
    var reading = ClockReading()
    (reading.time.milliseconds, reading.timeline) = (103_000, 2)
    clock.follow(reading, at: .seconds(17))
    reading.time.milliseconds = 120_001
    clock.catchUp(with: reading, at: .seconds(17))
    #expect(clock.time(at: .seconds(17)).milliseconds == 120_000)
  }

  @Test mutating func restartedNodeTakesTheLatestTimeOfItsPeers() {
    var reading = ClockReading()
    for seconds: UInt64 in [100, 160, 100] {
      (reading.time.milliseconds, reading.timeline) = (seconds * 1000 + 1, 1)
      clock.catchUp(with: reading, at: .seconds(seconds == 100 ? 0 : 10))
    }
    #expect(clock.time(at: .seconds(10)).milliseconds == 160_000)
  }

  @Test mutating func onlyARoundTripMovesAFollowerBackWithinATimeline() {
    follow(seconds: 100, at: .zero)
    follow(seconds: 101, at: .seconds(60))
    #expect(clock.time(at: .seconds(60)).milliseconds == 160_000)
    clock.limit(to: LogTime(milliseconds: 101_005), at: .seconds(60))
    #expect(clock.time(at: .seconds(60)).milliseconds == 101_005)
  }
}
