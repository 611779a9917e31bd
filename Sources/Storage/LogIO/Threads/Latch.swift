// Gate: a door that opens once, for any number of threads that wait in front of it.
//
// What must always hold: once it is open it stays open, and lets through whoever comes later. However
// many wait, opening it is one system call: with a condition variable each, waking the appenders of
// a batch would cost more than the batch's sync.

private import CLogPOSIX
import Synchronization

@safe
package final class Latch: @unchecked Sendable {
  /// Why it was opened.
  package enum Opening: UInt32 {
    /// What the waiters wait for is done.
    case done = 1
    /// Something failed: each has to look what became of its own request.
    case lookAgain = 2
  }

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

  package func open(_ opening: Opening) {
    unsafe word.pointee.store(opening.rawValue, ordering: .releasing)
    unsafe raftlog_wake_all(address)
  }

  /// Waits until the gate is open.
  package func pass() -> Opening {
    while true {
      let value = unsafe word.pointee.load(ordering: .acquiring)
      if let opening = Opening(rawValue: value) { return opening }
      unsafe raftlog_wait_while(address, 0, .max)
    }
  }
}
