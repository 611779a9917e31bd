import LogStorage

/// Decides when to propose the next batch of queued requests.
///
/// Each batch has a fixed cost on every node. Waiting for more requests amortizes that cost, but
/// adds latency for the requests that are already queued.
///
/// Invariants:
/// - A lone client that sends one request at a time is not delayed. The exception is its first
///   request after a period of concurrent load, when the policy still expects other clients.
/// - While fewer than `inFlightMax` batches are in flight, a wait lasts at most 2 ms or one eighth
///   of the last completed batch's latency, whichever is longer.
package struct BatchingPolicy {
  /// The maximum number of batches that have been proposed but have not completed.
  private static let inFlightMax = 8
  /// The lower bound of `interval` and the upper bound of `clientWait`.
  private static let baseDelay = Duration.milliseconds(2)

  /// From this size, two overlapping batches are faster than one of twice the size.
  private static let overlappingRequestsMin = 64

  private var (inFlight, requestsInFlight) = (0, 0)
  /// The size of each of two batches that share the clients, if there are enough clients.
  private var half: Int?
  private var (lastProposalTime, lastCompletionTime) = (Duration.zero, Duration.zero)
  /// `interval` is the time to leave between proposals while a batch is in flight. `clientWait` is
  /// how long to wait for `expectedRequests` while no batch is in flight. Both are derived from the
  /// latency of the last completed batch.
  private var (interval, clientWait) = (Self.baseDelay, Duration.zero)
  /// The expected number of requests in the next batch: the requests that were queued when the last
  /// batch completed, plus one new request from each client of that batch.
  ///
  /// If the policy did not wait for those clients, they would just miss the next batch. The clients
  /// would then split into two groups, each of which waits for the other group's batch.
  private var expectedRequests = 0
  /// Suspends waiting when it does not pay off. If too few of the expected requests arrive during a
  /// wait, one or more of the following batches are proposed without waiting for
  /// `expectedRequests`.
  private var backoff = ExponentialBackoff()

  package init() {}

  /// The condition to wait for before proposing a batch that is not full.
  package enum Wait: Equatable {
    /// Propose the batch now.
    case ready
    /// Wait until `count` requests are queued, or until the deadline.
    case requests(count: Int, until: Duration)
    /// Wait until the batches in flight have completed, or until the deadline.
    case pacing(until: Duration)
    /// The in-flight limit is reached. Even a full batch must wait until another completes.
    case capacity
  }

  package func wait(at now: Duration) -> Wait {
    if inFlight >= Self.inFlightMax { return .capacity }
    if inFlight > 0 {
      let deadline = lastProposalTime + interval
      if let half, now < deadline { return .requests(count: half, until: deadline) }
      return now < deadline ? .pacing(until: deadline) : .ready
    }
    let deadline = lastCompletionTime + clientWait
    return expectedRequests > 1 && now < deadline
      ? .requests(count: expectedRequests, until: deadline) : .ready
  }

  /// Records that a batch of `count` requests was proposed.
  package mutating func batchProposed(_ count: Int, at now: Duration) {
    if inFlight == 0, expectedRequests > 1 {
      // The wait was worthwhile if at least three quarters of the expected requests arrived.
      if count * 4 >= expectedRequests * 3 {
        backoff.recordSuccess()
      } else {
        backoff.recordFailure()
      }
    }
    expectedRequests = 0
    inFlight += 1
    requestsInFlight += count
    lastProposalTime = now
  }

  /// Records that a batch of `count` requests completed while `queued` other requests were waiting.
  package mutating func batchCompleted(
    _ count: Int, proposedAt: Duration, queued: Int, at now: Duration
  ) {
    let share = (requestsInFlight + queued) / 2
    half = share < Self.overlappingRequestsMin ? nil : share
    inFlight -= 1
    requestsInFlight -= count
    lastCompletionTime = now
    interval = max(Self.baseDelay, (now - proposedAt) / Self.inFlightMax)
    clientWait = min((now - proposedAt) / 2, Self.baseDelay)
    if backoff.skipRound() { return }
    expectedRequests = half ?? count + queued
  }
}
