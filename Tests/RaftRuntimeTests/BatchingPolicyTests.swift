import RaftRuntime
import Testing

@Suite struct BatchingPolicyTests {
  private var departures = BatchingPolicy()
  private var now = Duration.seconds(1)

  /// Submits a batch of `count` requests and completes it after `latency`, with `waiting` more
  /// requests queued by then.
  private mutating func travel(_ count: Int, _ latency: Duration, waiting: Int = 0) {
    departures.left(count, at: now)
    now += latency
    departures.arrived(count, since: now - latency, waiting: waiting, at: now)
  }

  @Test mutating func singleClientIsNeverDelayed() {
    for _ in 0..<10 {
      #expect(departures.wait(at: now) == .nothing)
      travel(1, .microseconds(500))
    }
  }

  @Test mutating func nextBatchWaitsForReturningClients() {
    travel(30, .microseconds(600), waiting: 2)
    let deadline = now + .microseconds(300)
    #expect(departures.wait(at: now) == .company(of: 32, until: deadline))
    #expect(departures.wait(at: deadline) == .nothing, "the delay is at most half the latency")
    travel(32, .milliseconds(50))
    #expect(departures.wait(at: now) == .company(of: 32, until: now + .milliseconds(2)))
  }

  @Test mutating func waitingBacksOffWhenClientsDoNotReturn() {
    var waits = 0
    for _ in 0..<200 {
      travel(30, .microseconds(600))
      if departures.wait(at: now) != .nothing { waits += 1 }
      travel(1, .microseconds(600))
    }
    #expect((5...12).contains(waits))
  }

  /// Batches are spaced by one eighth of the latency, with at most eight in flight.
  @Test mutating func batchesArePipelinedWhenLatencyIsHigh() {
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
