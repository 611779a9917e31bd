private import CLogPOSIX

#if canImport(Darwin)
  import Darwin
#elseif canImport(Musl)
  import Musl
#else
  import Glibc
#endif

/// An unfair mutex that protects a value, intended for short, contended critical sections.
///
/// On Linux, `Synchronization.Mutex` is a priority-inheritance futex that hands the lock directly
/// to the longest waiter. Under contention, every critical section then costs a context switch,
/// which made 16 appending threads ten times slower than one. This mutex lets a running thread
/// acquire the lock ahead of sleeping waiters.
@safe
package final class BargingMutex<Value: ~Copyable>: @unchecked Sendable {
  private let mutex: UnsafeMutablePointer<pthread_mutex_t>
  private let value: UnsafeMutablePointer<Value>

  package init(_ initial: consuming sending Value) {
    unsafe mutex = .allocate(capacity: 1)
    let status = unsafe raftlog_mutex_init(mutex)
    precondition(status == 0, "pthread_mutex_init failed with error \(status)")
    unsafe value = .allocate(capacity: 1)
    unsafe value.initialize(to: initial)
  }

  deinit {
    unsafe value.deinitialize(count: 1)
    unsafe value.deallocate()
    unsafe pthread_mutex_destroy(mutex)
    unsafe mutex.deallocate()
  }

  package func withLock<Result: ~Copyable, Failure: Error>(
    _ body: (inout Value) throws(Failure) -> Result
  ) throws(Failure) -> Result {
    unsafe pthread_mutex_lock(mutex)
    defer { unsafe pthread_mutex_unlock(mutex) }
    return try unsafe body(&value.pointee)
  }
}
