import LogIO
package import Synchronization

#if canImport(Darwin)
  import Darwin
#elseif canImport(Musl)
  import Musl
#else
  import Glibc
#endif

/// Briefly delays the next write so that the appenders of the previous batch can join it.
///
/// Without the delay, appenders that a sync releases arrive just after the next write has started.
/// They then split into two alternating sets, and each batch is half as large as it could be.
///
/// A single appender is never delayed.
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
