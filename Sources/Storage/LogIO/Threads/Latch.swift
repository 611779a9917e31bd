private import CLogPOSIX
import Synchronization

/// A one-shot event that any number of threads can wait for.
///
/// Opening the latch wakes all waiters with one futex call. With a condition variable per waiter,
/// waking the threads that appended to a batch would cost more than syncing the batch.
@safe
package final class Latch: @unchecked Sendable {
  /// The reason the latch was opened.
  package enum Reason: UInt32 {
    /// The awaited requests completed.
    case done = 1
    /// A request failed or the log closed. Each waiter must check the result of its own request.
    case recheck = 2
  }

  /// The futex word: 0 while the latch is closed, then the raw value of the `Reason`.
  private let word: UnsafeMutablePointer<Atomic<UInt32>>

  package init() {
    unsafe word = .allocate(capacity: 1)
    unsafe word.initialize(to: Atomic(0))
  }

  deinit {
    unsafe word.deinitialize(count: 1)
    unsafe word.deallocate()
  }

  private var address: UnsafeMutablePointer<UInt32> {
    unsafe UnsafeMutableRawPointer(word).assumingMemoryBound(to: UInt32.self)
  }

  package func open(_ reason: Reason) {
    unsafe word.pointee.store(reason.rawValue, ordering: .releasing)
    unsafe raftlog_wake_all(address)
  }

  /// Blocks until the latch is open. Returns immediately if it is already open.
  package func wait() -> Reason {
    while true {
      let value = unsafe word.pointee.load(ordering: .acquiring)
      if let reason = Reason(rawValue: value) { return reason }
      unsafe raftlog_wait_while(address, 0, .max)
    }
  }
}
