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

  @Test mutating func jumpOfAFollowersMonotonicClockIsLeftOut() {
    follow(seconds: 100, at: .zero)
    clock.bounds = ClockBounds(lower: 100_000, upper: 100_000)
    clock.confirm(at: .seconds(1), repeats: true)
    #expect(clock.time(at: .seconds(5)).milliseconds == 105_000)
    #expect(clock.time(at: .seconds(9000)).milliseconds == 101_000)
    clock.confirm(at: .seconds(9000), repeats: true)
    #expect(clock.time(at: .seconds(9001)).milliseconds == 102_000)
    // If it was a pause, a quorum supplies the time.
    clock.bounds = ClockBounds(lower: 100_000, upper: 100_000)
    #expect(clock.time(at: .seconds(9001)).milliseconds == 9_101_000)
  }

  @Test mutating func peerVouchesForAPauseDespiteLateMessages() {
    follow(seconds: 100, at: .zero)
    clock.confirm(at: .zero, repeats: true)
    follow(seconds: 101, at: .seconds(15))
    clock.vouch(for: LogTime(milliseconds: 999_000), at: .seconds(15))
    follow(seconds: 102, at: .seconds(15))
    #expect(clock.time(at: .seconds(15)).milliseconds == 115_000)
  }

  @Test mutating func onlyARoundTripMovesAFollowerBackWithinATimeline() {
    follow(seconds: 100, at: .zero)
    follow(seconds: 101, at: .seconds(60))
    #expect(clock.time(at: .seconds(60)).milliseconds == 160_000)
    clock.limit(to: LogTime(milliseconds: 101_005), at: .seconds(60))
    #expect(clock.time(at: .seconds(60)).milliseconds == 101_005)
  }
}
