import Raft
import Synchronization

/// Limits background I/O, such as snapshot writes and scrubbing, in favor of log writes.
///
/// Each background operation is followed by a pause, in proportion to the time that log writes take.
/// Beside a busy log, or one that it slows down, background I/O runs for 20% of the time.
package final class IOThrottle: Sendable {
  private let now: @Sendable () -> Duration
  private let sleep: @Sendable (Duration) -> Void
  /// The pause that log writes have earned, in nanoseconds.
  private let credit = Atomic<Int64>(0)
  private let isBypassed = Atomic(false)

  /// The longest pause as a multiple of the duration of the preceding operation.
  private static let pauseFactor = 4
  /// The maximum length of a pause. Without this limit, one disk stall would cause a very long
  /// pause.
  private static let pauseMax = Duration.milliseconds(250)
  /// The pause that a log write earns, as a multiple of its duration.
  private static let creditFactor: Int64 = 8

  /// - Parameters:
  ///   - now: Reads a monotonic clock.
  ///   - sleep: Blocks the calling thread.
  package init(
    now: @escaping @Sendable () -> Duration, sleep: @escaping @Sendable (Duration) -> Void
  ) {
    self.now = now
    self.sleep = sleep
  }

  package func recordLogWrite(taking time: Duration) {
    guard credit.load(ordering: .relaxed) < Self.pauseMax.totalNanoseconds else { return }
    credit.add(time.totalNanoseconds * Self.creditFactor, ordering: .relaxed)
  }

  /// Disables the pauses if `bypassed` is true, and enables them otherwise.
  ///
  /// Bypass the throttle when background I/O is urgent, for example during shutdown, or when a
  /// snapshot must finish before disk space can be freed.
  package func setBypassed(_ bypassed: Bool) { isBypassed.store(bypassed, ordering: .relaxed) }

  /// Runs an I/O operation. If it succeeds, pauses the calling thread unless the throttle is bypassed.
  package func run<T, E: Error>(_ work: () throws(E) -> T) throws(E) -> T {
    let start = now()
    let result = try work()
    let earned = Duration.nanoseconds(credit.load(ordering: .relaxed))
    let pause = min((now() - start) * Self.pauseFactor, Self.pauseMax, earned)
    if pause > .zero, !isBypassed.load(ordering: .relaxed) {
      credit.subtract(pause.totalNanoseconds, ordering: .relaxed)
      sleep(pause)
    }
    return result
  }
}
