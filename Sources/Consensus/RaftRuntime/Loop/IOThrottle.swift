import Raft
import Synchronization

/// Limits background I/O, such as snapshot writes and scrubbing, in favor of log writes.
///
/// While the log is being written, each background operation is followed by a pause, so that
/// background I/O runs for about 20% of the time. There are no pauses while the log is idle or the
/// throttle is bypassed.
package final class IOThrottle: Sendable {
  private let now: @Sendable () -> Duration
  private let sleep: @Sendable (Duration) -> Void
  /// The time of the latest log write, in nanoseconds.
  private let lastWrite = Atomic(Int64.min)
  private let isBypassed = Atomic(false)

  /// The length of a pause as a multiple of the duration of the preceding operation.
  private static let pauseFactor = 4
  /// The maximum length of a pause. Without this limit, one disk stall would cause a very long
  /// pause.
  private static let pauseMax = Duration.milliseconds(250)
  /// How long the log counts as active after a write.
  private static let activityWindow = Duration.milliseconds(100)

  /// - Parameters:
  ///   - now: Reads a monotonic clock.
  ///   - sleep: Blocks the calling thread.
  package init(
    now: @escaping @Sendable () -> Duration, sleep: @escaping @Sendable (Duration) -> Void
  ) {
    self.now = now
    self.sleep = sleep
  }

  package func recordLogWrite() { lastWrite.store(now().totalNanoseconds, ordering: .relaxed) }

  /// Disables the pauses if `bypassed` is true, and enables them otherwise.
  ///
  /// Bypass the throttle when background I/O is urgent, for example during shutdown, or when a
  /// snapshot must finish before disk space can be freed.
  package func setBypassed(_ bypassed: Bool) { isBypassed.store(bypassed, ordering: .relaxed) }

  /// Runs an I/O operation. If it succeeds while the log is active, pauses the calling thread
  /// afterwards, unless the throttle is bypassed.
  package func run<T, E: Error>(_ work: () throws(E) -> T) throws(E) -> T {
    let start = now()
    let result = try work()
    let end = now()
    if !isBypassed.load(ordering: .relaxed),
      lastWrite.load(ordering: .relaxed) > (start - Self.activityWindow).totalNanoseconds
    {
      sleep(min((end - start) * Self.pauseFactor, Self.pauseMax))
    }
    return result
  }
}
