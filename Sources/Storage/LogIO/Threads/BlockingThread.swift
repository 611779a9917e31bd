// BlockingThread: a thread of the process's own, for work that blocks: I/O above all. It must never
// be one of the threads that Swift's tasks share: there are as few of these as processors.
//
// What must always hold: a thread is joined once, or detached; none is left behind as neither.

private import CLogPOSIX
package import SystemPackage

#if canImport(Darwin)
  import Darwin
#elseif canImport(Musl)
  import Musl
#else
  import Glibc
#endif

/// A thread that was started. Letting go of this does not end it.
package final class BlockingThread {
  private final class Body: Sendable {
    let run: @Sendable () -> Void
    init(_ run: @escaping @Sendable () -> Void) { self.run = run }
  }

  private let thread: raftlog_thread
  private var isJoined = false

  /// pthread_create(3).
  package init(_ run: @escaping @Sendable () -> Void) throws(Errno) {
    let argument = unsafe Unmanaged.passRetained(Body(run)).toOpaque()
    var thread: raftlog_thread = 0
    let reason = unsafe raftlog_thread_create(
      &thread,
      { argument in
        unsafe Unmanaged<Body>.fromOpaque(argument!).takeRetainedValue().run()
        return nil
      }, argument)
    guard reason == 0 else {
      unsafe Unmanaged<Body>.fromOpaque(argument).release()
      throw Errno(rawValue: reason)
    }
    self.thread = thread
  }

  deinit {
    if !isJoined { raftlog_thread_detach(thread) }
  }

  /// Waits until the thread has ended; the second time it has.
  package func join() {
    guard !isJoined else { return }
    isJoined = true
    raftlog_thread_join(thread)
  }

  /// nanosleep(2), for this thread.
  package static func sleep(for time: Duration) {
    let (seconds, attoseconds) = max(time, .zero).components
    var wanted = timespec(tv_sec: Int(seconds), tv_nsec: Int(attoseconds / 1_000_000_000))
    var left = timespec()
    while unsafe nanosleep(&wanted, &left) != 0, lastError() == .interrupted { wanted = left }
  }

  /// Starts a thread that nobody waits for; false when the system has no more.
  package static func start(_ run: @escaping @Sendable () -> Void) -> Bool {
    (try? BlockingThread(run)) != nil
  }
}
