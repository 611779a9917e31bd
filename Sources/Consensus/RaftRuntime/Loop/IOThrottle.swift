// IOThrottle: what can take its time leaves the disk to the log.
//
// What must always hold: while the log is written, and has room, whoever keeps this pace is at the disk for a fifth of the
// time at most; otherwise nobody waits for anything.

import Synchronization

/// How much those do at the disk who write snapshots, and read what nobody has asked for.
package final class IOThrottle: Sendable {
  private let now: @Sendable () -> Duration
  private let rest: @Sendable (Duration) -> Void
  /// When the log was written last, in nanoseconds.
  private let lastWrite = Atomic(Int64.min)
  private let isHurried = Atomic(false)

  /// For each moment at the disk so many are left to the log.
  private static let share = 4
  /// Nobody rests longer at a time: the disk may have stood still.
  private static let restMax = Duration.milliseconds(250)
  /// Who has written so lately is about to write again.
  private static let memory = Duration.milliseconds(100)

  /// - Parameters:
  ///   - now: a monotonic time.
  ///   - rest: lets time pass, on the thread of whoever works.
  package init(
    now: @escaping @Sendable () -> Duration, rest: @escaping @Sendable (Duration) -> Void
  ) {
    self.now = now
    self.rest = rest
  }

  /// The log is written.
  package func wrote() { lastWrite.store(now().wholeNanoseconds, ordering: .relaxed) }

  /// The log waits for what is being done, or nothing more is wanted of the disk.
  package func hurry(_ isHurried: Bool) { self.isHurried.store(isHurried, ordering: .relaxed) }

  /// Does something, and rests for a while if somebody else needs the disk; on a thread that may block.
  package func keep<T, E: Error>(_ work: () throws(E) -> T) throws(E) -> T {
    let begin = now()
    let result = try work()
    let end = now()
    if !isHurried.load(ordering: .relaxed),
      lastWrite.load(ordering: .relaxed) > (begin - Self.memory).wholeNanoseconds
    {
      rest(min((end - begin) * Self.share, Self.restMax))
    }
    return result
  }
}

extension Duration {
  fileprivate var wholeNanoseconds: Int64 {
    let (seconds, attoseconds) = components
    return seconds * 1_000_000_000 + attoseconds / 1_000_000_000
  }
}
