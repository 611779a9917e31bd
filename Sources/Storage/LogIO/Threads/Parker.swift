private import CLogPOSIX
import Synchronization

#if canImport(Darwin)
  import Darwin
#elseif canImport(Musl)
  import Musl
#else
  import Glibc
#endif

/// Blocks a thread until another thread wakes it or a timeout expires.
///
/// Only one thread may be parked at a time. Wake-ups are never lost: if no thread is parked,
/// `wake()` makes the next `park(timeout:)` return immediately.
///
/// The state is a single futex word, so `wake()` makes a system call only if a thread is parked. A
/// condition variable would cost an extra system call per wake-up for its mutex.
@safe
package final class Parker: @unchecked Sendable {
  private enum State: UInt32 {
    case idle, woken, asleep
  }

  private let word: UnsafeMutablePointer<Atomic<UInt32>>

  package init() {
    unsafe word = .allocate(capacity: 1)
    unsafe word.initialize(to: Atomic(State.idle.rawValue))
  }

  deinit {
    unsafe word.deinitialize(count: 1)
    unsafe word.deallocate()
  }

  private var address: UnsafeMutablePointer<UInt32> {
    unsafe UnsafeMutableRawPointer(word).assumingMemoryBound(to: UInt32.self)
  }

  private func exchangeState(_ state: State) -> State {
    State(rawValue: unsafe word.pointee.exchange(state.rawValue, ordering: .acquiringAndReleasing))!
  }

  package func wake() {
    if exchangeState(.woken) == .asleep { unsafe raftlog_wake_all(address) }
  }

  /// Blocks until `wake()` is called or `timeout` expires.
  package func park(timeout: Duration? = nil) {
    let deadline = timeout.map { monotonicNow() + min($0, Self.timeoutMax) }
    let (shouldSleep, previous) = unsafe word.pointee.compareExchange(
      expected: State.idle.rawValue, desired: State.asleep.rawValue, ordering: .relaxed)
    precondition(previous != State.asleep.rawValue, "only one thread may be parked at a time")
    while shouldSleep, unsafe word.pointee.load(ordering: .relaxed) == State.asleep.rawValue {
      guard let deadline else {
        unsafe raftlog_wait_while(address, State.asleep.rawValue, .max)
        continue
      }
      let remaining = deadline - monotonicNow()
      guard remaining > .zero else { break }
      let (seconds, attoseconds) = remaining.components
      unsafe raftlog_wait_while(
        address, State.asleep.rawValue,
        UInt64(seconds) * 1_000_000_000 + UInt64(attoseconds / 1_000_000_000))
    }
    // Consume any pending wake-up. The exchange also makes the waking thread's writes visible.
    _ = exchangeState(.idle)
  }

  /// A cap on timeouts (about 34 years) that keeps the deadline arithmetic from overflowing.
  private static let timeoutMax = Duration.seconds(1 << 30)
}

/// Returns the milliseconds since the Unix epoch. This clock can step in either direction.
package func wallClockNow() -> UInt64 {
  var now = timespec()
  unsafe clock_gettime(CLOCK_REALTIME, &now)
  return UInt64(max(now.tv_sec, 0)) * 1000 + UInt64(now.tv_nsec) / 1_000_000
}

/// Returns the current value of `CLOCK_MONOTONIC`.
package func monotonicNow() -> Duration {
  var now = timespec()
  unsafe clock_gettime(CLOCK_MONOTONIC, &now)
  return .seconds(now.tv_sec) + .nanoseconds(now.tv_nsec)
}
