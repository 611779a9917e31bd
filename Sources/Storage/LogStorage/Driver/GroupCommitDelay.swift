import LogIO
package import Synchronization

#if canImport(Darwin)
  import Darwin
#elseif canImport(Musl)
  import Musl
#else
  import Glibc
#endif

/// Briefly delays the next write, so that callers whose appends have just completed can add their
/// next entries to it.
///
/// Without the delay, those callers would append again just after the next write has started, and
/// would have to wait for the write after that. The callers would split into two groups that take
/// turns, and each batch would be half as large as it could be.
///
/// There is no delay unless at least two callers were waiting for the previous write.
package struct GroupCommitDelay {
  private static let delayMax = Duration.microseconds(100)
  /// Disables the delay for some batches after a wait times out.
  package private(set) var backoff = ExponentialBackoff()

  package init() {}

  /// Spins, yielding the CPU, until `count` new appends have arrived or the wait times out.
  ///
  /// Returns immediately if `count` is at most 1, or while `backoff` disables the delay.
  ///
  /// - Parameters:
  ///   - count: The number of waiters that the previous batch released.
  ///   - limit: The timeout, which is capped at `delayMax`.
  ///   - start: The value of `arrivals` before those waiters were released.
  ///   - arrivals: The running count of appends.
  package mutating func wait(
    for count: Int, atMost limit: Duration, since start: Int, _ arrivals: borrowing Atomic<Int>
  ) {
    guard count > 1 else { return }
    if backoff.skipRound() { return }
    let deadline = monotonicNow() + min(limit, Self.delayMax)
    while arrivals.load(ordering: .relaxed) - start < count {
      if monotonicNow() >= deadline {
        backoff.recordFailure()
        return
      }
      sched_yield()
    }
    backoff.recordSuccess()
  }
}
