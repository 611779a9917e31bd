import RaftRuntime
import Testing

@Suite struct BatchingPolicyTests {
  private var policy = BatchingPolicy()
  private var now = Duration.seconds(1)

  /// Submits a batch of `count` requests and completes it after `latency`, with `waiting` more
  /// requests queued by then.
  private mutating func runBatch(_ count: Int, _ latency: Duration, waiting: Int = 0) {
    policy.batchProposed(count, at: now)
    now += latency
    policy.batchCompleted(count, proposedAt: now - latency, queued: waiting, at: now)
  }

  @Test mutating func singleClientIsNeverDelayed() {
    for _ in 0..<10 {
      #expect(policy.wait(at: now) == .ready)
      runBatch(1, .microseconds(500))
    }
  }

  @Test mutating func nextBatchWaitsForReturningClients() {
    runBatch(30, .microseconds(600), waiting: 2)
    let deadline = now + .microseconds(300)
    #expect(policy.wait(at: now) == .requests(count: 32, until: deadline))
    #expect(policy.wait(at: deadline) == .ready, "the delay is at most half the latency")
    runBatch(32, .milliseconds(50))
    #expect(policy.wait(at: now) == .requests(count: 32, until: now + .milliseconds(2)))
  }

  @Test mutating func waitingBacksOffWhenClientsDoNotReturn() {
    var waits = 0
    for _ in 0..<200 {
      runBatch(30, .microseconds(600))
      if policy.wait(at: now) != .ready { waits += 1 }
      runBatch(1, .microseconds(600))
    }
    #expect((5...12).contains(waits))
  }

  /// When latency is high, a new batch is proposed before the previous batches complete. The
  /// interval between batches is one eighth of the latency, and at most eight batches are in
  /// flight.
  @Test mutating func batchesArePipelinedWhenLatencyIsHigh() {
    runBatch(1, .milliseconds(80))
    for i in 0..<8 {
      if i > 0 {
        #expect(policy.wait(at: now) == .pacing(until: now + .milliseconds(10)))
        now += .milliseconds(10)
      }
      #expect(policy.wait(at: now) == .ready)
      policy.batchProposed(1, at: now)
    }
    #expect(policy.wait(at: now + .seconds(1)) == .capacity)
  }
}
