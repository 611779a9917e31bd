// BatchingPolicyTests: when entries that gather leave for the log.

import RaftRuntime
import Testing

@Suite struct BatchingPolicyTests {
  private var departures = BatchingPolicy()
  private var now = Duration.seconds(1)

  /// A group leaves, and ends after `journey`; `waiting` others have come by then.
  private mutating func travel(_ count: Int, _ journey: Duration, waiting: Int = 0) {
    departures.left(count, at: now)
    now += journey
    departures.arrived(count, since: now - journey, waiting: waiting, at: now)
  }

  @Test mutating func aLoneClientIsNeverKeptWaiting() {
    for _ in 0..<10 {
      #expect(departures.wait(at: now) == .nothing)
      travel(1, .microseconds(500))
    }
  }

  @Test mutating func thoseWhoWereAnsweredTogetherAskTogether() {
    travel(30, .microseconds(600), waiting: 2)
    let end = now + .microseconds(300)
    #expect(departures.wait(at: now) == .company(of: 32, until: end))
    #expect(departures.wait(at: end) == .nothing, "no longer than half of the way")
    travel(32, .milliseconds(50))
    #expect(departures.wait(at: now) == .company(of: 32, until: now + .milliseconds(2)))
  }

  /// Whoever has no more to ask is waited for less and less often.
  @Test mutating func thoseWhoDoNotComeAreNotWaitedFor() {
    var waits = 0
    for _ in 0..<200 {
      travel(30, .microseconds(600))
      if departures.wait(at: now) != .nothing { waits += 1 }
      travel(1, .microseconds(600))
    }
    #expect((5...12).contains(waits))
  }

  /// On a long way the next group leaves an eighth of it later, and no more than eight are under way.
  @Test mutating func groupsFollowEachOther() {
    travel(1, .milliseconds(80))
    for i in 0..<8 {
      if i > 0 {
        #expect(departures.wait(at: now) == .turn(until: now + .milliseconds(10)))
        now += .milliseconds(10)
      }
      #expect(departures.wait(at: now) == .nothing)
      departures.left(1, at: now)
    }
    #expect(departures.wait(at: now + .seconds(1)) == .room)
  }
}
