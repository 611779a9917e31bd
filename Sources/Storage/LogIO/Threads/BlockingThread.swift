private import CLogPOSIX
package import SystemPackage

#if canImport(Darwin)
  import Darwin
#elseif canImport(Musl)
  import Musl
#else
  import Glibc
#endif

/// A dedicated thread for blocking work, such as file I/O.
///
/// Blocking work must not run on Swift's cooperative thread pool, which has only one thread per
/// CPU. If this object is released before `join()`, the thread is detached and keeps running.
package final class BlockingThread {
  private final class Body: Sendable {
    let run: @Sendable () -> Void
    init(_ run: @escaping @Sendable () -> Void) { self.run = run }
  }

  private let thread: raftlog_thread
  private var isJoined = false

  /// Starts a thread that calls `run`. Throws the error from `pthread_create` on failure.
  package init(_ run: @escaping @Sendable () -> Void) throws(Errno) {
    let argument = unsafe Unmanaged.passRetained(Body(run)).toOpaque()
    var thread: raftlog_thread = 0
    let status = unsafe raftlog_thread_create(
      &thread,
      { argument in
        unsafe Unmanaged<Body>.fromOpaque(argument!).takeRetainedValue().run()
        return nil
      }, argument)
    guard status == 0 else {
      unsafe Unmanaged<Body>.fromOpaque(argument).release()
      throw Errno(rawValue: status)
    }
    self.thread = thread
  }

  deinit {
    if !isJoined { raftlog_thread_detach(thread) }
  }

  /// Waits for the thread to exit. Later calls return immediately.
  package func join() {
    guard !isJoined else { return }
    isJoined = true
    raftlog_thread_join(thread)
  }

  /// Blocks the calling thread for `duration`, resuming the sleep if a signal interrupts it.
  package static func sleep(for duration: Duration) {
    let (seconds, attoseconds) = max(duration, .zero).components
    var requested = timespec(tv_sec: Int(seconds), tv_nsec: Int(attoseconds / 1_000_000_000))
    var remaining = timespec()
    while unsafe nanosleep(&requested, &remaining) != 0, lastError() == .interrupted {
      requested = remaining
    }
  }

  /// Starts a detached thread. Returns false if the thread cannot be created.
  package static func start(_ run: @escaping @Sendable () -> Void) -> Bool {
    (try? BlockingThread(run)) != nil
  }
}
