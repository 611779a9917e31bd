// Parker: lets a thread sleep until another one has news for it, or until some time has passed.
//
// What must always hold: a `wake` is never lost; it ends the wait that is going on, or the next one.

private import CLogPOSIX
import Synchronization

#if canImport(Darwin)
  import Darwin
#elseif canImport(Musl)
  import Musl
#else
  import Glibc
#endif

/// One thread sleeps on it at a time. Where nobody does a `wake` is no system call, and a sleeper needs nothing but the
/// word: with a condition variable each wake-up cost another call, for its mutex.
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

  private func become(_ state: State) -> State {
    State(rawValue: unsafe word.pointee.exchange(state.rawValue, ordering: .acquiringAndReleasing))!
  }

  package func wake() {
    if become(.woken) == .asleep { unsafe raftlog_wake_all(address) }
  }

  /// Sleeps until it is woken, or `timeout` has passed.
  package func park(timeout: Duration? = nil) {
    let end = timeout.map { monotonicNow() + min($0, Self.longest) }
    let (isTired, before) = unsafe word.pointee.compareExchange(
      expected: State.idle.rawValue, desired: State.asleep.rawValue, ordering: .relaxed)
    precondition(before != State.asleep.rawValue, "two threads sleep on one parker")
    while isTired, unsafe word.pointee.load(ordering: .relaxed) == State.asleep.rawValue {
      guard let end else {
        unsafe raftlog_wait_while(address, State.asleep.rawValue, .max)
        continue
      }
      let left = end - monotonicNow()
      guard left > .zero else { break }
      let (seconds, attoseconds) = left.components
      unsafe raftlog_wait_while(
        address, State.asleep.rawValue,
        UInt64(seconds) * 1_000_000_000 + UInt64(attoseconds / 1_000_000_000))
    }
    // What was said until now is heard.
    _ = become(.idle)
  }

  /// Longer than anybody waits, and short enough to be added to any time.
  private static let longest = Duration.seconds(1 << 30)
}

/// The time by a clock that only goes forward.
package func monotonicNow() -> Duration {
  var now = timespec()
  unsafe clock_gettime(CLOCK_MONOTONIC, &now)
  return .seconds(now.tv_sec) + .nanoseconds(now.tv_nsec)
}
