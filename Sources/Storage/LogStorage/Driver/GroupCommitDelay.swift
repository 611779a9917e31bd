// GroupCommitDelay: how long the writer waits for the appenders of the last batch to come back.
//
// What must always hold: a lone appender is never waited for, and where waiting does not pay it is
// given up for a while. Without it two groups of appenders take turns, and every batch carries
// half of them: whoever was woken by a sync arrives just after the next one has begun.

import LogIO
package import Synchronization

#if canImport(Darwin)
  import Darwin
#elseif canImport(Musl)
  import Musl
#else
  import Glibc
#endif

package struct GroupCommitDelay {
  /// Longer than this nobody is waited for.
  private static let longest = Duration.microseconds(100)
  /// Disables the delay for some batches after a wait times out.
  package private(set) var backoff = ExponentialBackoff()

  package init() {}

  /// Gives the processor away until as many have come as were let go of.
  ///
  /// - Parameters:
  ///   - count: how many waited for the last batch.
  ///   - limit: how long is waited at most.
  ///   - start: what `arrivals` was before they were let go of.
  package mutating func wait(
    for count: Int, atMost limit: Duration, since start: Int, _ arrivals: borrowing Atomic<Int>
  ) {
    guard count > 1 else { return }
    if backoff.skipRound() { return }
    let end = monotonicNow() + min(limit, Self.longest)
    while arrivals.load(ordering: .relaxed) - start < count {
      if monotonicNow() >= end {
        backoff.recordFailure()
        return
      }
      sched_yield()
    }
    backoff.recordSuccess()
  }
}
