import LogStorage

/// Decides when to propose the next batch of queued requests.
///
/// Each batch has a fixed cost on every node. Waiting for more requests amortizes that cost, but
/// adds latency for the requests that are already queued.
///
/// Invariants:
/// - A single sequential client is not delayed, except once after a period of concurrent load.
/// - Below the in-flight limit, a wait lasts at most 2 ms or one eighth of the previous batch's
///   latency, whichever is longer.
package struct BatchingPolicy {
  /// The limit on batches in flight. They are spaced evenly over the latency of one batch.
  private static let groupsMax = 8
  /// The lower bound of `interval` and the upper bound of `clientWait`.
  private static let pauseMin = Duration.milliseconds(2)

  private var underWay = 0
  private var (departure, arrival) = (Duration.zero, Duration.zero)
  /// The spacing between pipelined batches, and how long to wait for the expected requests. Both
  /// are derived from the latency of the previous batch.
  private var (interval, patience) = (Self.pauseMin, Duration.zero)
  /// The expected size of the next batch: the queued requests, plus one from each client that has
  /// just received a reply. Without waiting for those clients, the load would split into two
  /// alternating batches that delay each other.
  private var returning = 0
  /// Disables waiting for some batches after too few of the expected requests arrived.
  private var backoff = ExponentialBackoff()

  package init() {}

  /// The condition to wait for before proposing a batch that is not full.
  package enum Wait: Equatable {
    /// Propose the batch now.
    case nothing
    /// Wait until `count` requests are queued, or until the deadline.
    case company(of: Int, until: Duration)
    /// Wait until the batches in flight have completed, or until the deadline.
    case turn(until: Duration)
    /// The in-flight limit is reached. Even a full batch must wait until another completes.
    case room
  }

  package func wait(at now: Duration) -> Wait {
    if underWay >= Self.groupsMax { return .room }
    if underWay > 0 {
      let deadline = departure + interval
      return now < deadline ? .turn(until: deadline) : .nothing
    }
    let deadline = arrival + patience
    return returning > 1 && now < deadline ? .company(of: returning, until: deadline) : .nothing
  }

  /// Records that a batch of `count` requests was proposed.
  package mutating func left(_ count: Int, at now: Duration) {
    if underWay == 0, returning > 1 {
      // The wait was worthwhile if at least three quarters of the expected requests arrived.
      if count * 4 >= returning * 3 {
        backoff.recordSuccess()
      } else {
        backoff.recordFailure()
      }
    }
    returning = 0
    underWay += 1
    departure = now
  }

  /// Records that a batch of `count` requests completed while `queued` other requests were waiting.
  package mutating func arrived(_ count: Int, since: Duration, waiting: Int, at now: Duration) {
    underWay -= 1
    arrival = now
    interval = max(Self.pauseMin, (now - since) / Self.groupsMax)
    patience = min((now - since) / 2, Self.pauseMin)
    if backoff.skipRound() { return }
    returning = count + waiting
  }
}
