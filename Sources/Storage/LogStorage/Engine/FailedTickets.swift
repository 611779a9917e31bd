import LogRecovery

/// Records which requests failed and why, for callers that check their result later.
///
/// Invariants:
/// - The ticket ranges are sorted and disjoint.
/// - A later failure never overwrites the error recorded for a ticket.
/// - A request that may have failed is never reported as successful.
package struct FailedTickets {
  private struct Failure {
    var tickets: ClosedRange<Ticket>
    let error: LogError
  }

  /// The failed ranges, sorted by ticket. If a new range directly follows a stored range and has
  /// the same error code, the two are merged.
  private var failures: [Failure] = []
  /// The newest failure that was evicted to stay within `rangesMax`. For its tickets and all
  /// earlier tickets, `error(for:)` reports an unknown outcome.
  private var lastEvicted: Failure?
  /// Whether a failure was added since the driver last notified waiters.
  package var hasNewFailures = false

  /// The maximum number of stored ranges, beyond which the oldest are evicted.
  ///
  /// Without a limit, every failure would have to be kept forever, because an application can check
  /// a receipt at any later time.
  package static let rangesMax = 1024

  package init() {}

  /// The number of stored ranges.
  package var count: Int { failures.count }

  mutating func add(_ failure: FailedRequests) { add(failure.tickets, failure.error) }

  package mutating func add(_ ranges: [ClosedRange<Ticket>], _ error: LogError) {
    hasNewFailures = true
    for tickets in ranges { add(tickets, error) }
    guard failures.count > Self.rangesMax else { return }
    // Evict half of the ranges at once to amortize the cost.
    let evictedCount = failures.count - Self.rangesMax / 2
    lastEvicted = failures[evictedCount - 1]
    failures.removeFirst(evictedCount)
  }

  /// Records `error` for the tickets that do not have an error yet.
  private mutating func add(_ tickets: ClosedRange<Ticket>, _ error: LogError) {
    var i = failures.partitioningIndex { $0.tickets.upperBound >= tickets.lowerBound }
    var next = tickets.lowerBound
    while i < failures.count, failures[i].tickets.lowerBound <= tickets.upperBound {
      let known = failures[i].tickets
      if next < known.lowerBound, insert(next...known.lowerBound - 1, error, at: i) { i += 1 }
      next = known.upperBound + 1
      i += 1
    }
    if next <= tickets.upperBound { _ = insert(next...tickets.upperBound, error, at: i) }
  }

  /// Inserts a range at position `i`, or merges it into the preceding range.
  ///
  /// - Returns: `true` if the range was inserted, or `false` if it was merged.
  private mutating func insert(
    _ tickets: ClosedRange<Ticket>, _ error: LogError, at i: Int
  ) -> Bool {
    if i > 0, failures[i - 1].tickets.upperBound + 1 == tickets.lowerBound,
      failures[i - 1].error.code == error.code
    {
      failures[i - 1].tickets = failures[i - 1].tickets.lowerBound...tickets.upperBound
      return false
    }
    failures.insert(Failure(tickets: tickets, error: error), at: i)
    return true
  }

  /// Returns the error of a request, or `nil` if the request has not failed.
  ///
  /// At least the last `rangesMax / 2` failed ranges are retained. If `ticket` is in or before an
  /// evicted range, this method returns an error even if the request succeeded. The error says that
  /// the outcome is unknown, and has the code of the newest evicted failure.
  package func error(for ticket: Ticket) -> LogError? {
    if let evicted = lastEvicted, ticket <= evicted.tickets.upperBound {
      return LogError(
        evicted.error.code,
        "request \(ticket) is too old for its outcome to be known, and may have failed; "
          + "read the log to check (an old failure, possibly of a different request, was: "
          + "\(evicted.error.message))"
      ).withUnknownOutcome
    }
    let i = failures.partitioningIndex { $0.tickets.upperBound >= ticket }
    guard i < failures.count, failures[i].tickets.contains(ticket) else { return nil }
    return failures[i].error
  }

  /// Returns whether a request is known to have failed without changing the log. The requests that
  /// are pending when the log is poisoned may have reached the disk.
  func hadNoEffect(_ ticket: Ticket) -> Bool {
    error(for: ticket).map { $0.code != .poisoned && !$0.mayHaveTakenEffect } ?? false
  }
}
