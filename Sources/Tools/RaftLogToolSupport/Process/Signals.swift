#if canImport(Darwin)
  package import Darwin
#elseif canImport(Musl)
  package import Musl
#else
  package import Glibc
#endif

/// A set of signals to block and then receive synchronously with `sigwait`.
@safe
package struct SignalSet: @unchecked Sendable {
  private var set = sigset_t()

  /// SIGINT, SIGTERM and SIGHUP, except for any that the process already ignores, for example under
  /// `nohup` or as a background shell job.
  package static let termination = SignalSet([SIGINT, SIGTERM, SIGHUP].filter { !isIgnored($0) })
  package static let none = SignalSet([])

  fileprivate init(_ signals: [Int32]) {
    unsafe sigemptyset(&set)
    for signal in signals { unsafe sigaddset(&set, signal) }
  }

  private static func isIgnored(_ number: Int32) -> Bool {
    var action = sigaction()
    guard unsafe sigaction(number, nil, &action) == 0 else { return false }
    #if canImport(Darwin)
      let handler = unsafe action.__sigaction_u.__sa_handler
    #elseif canImport(Musl)
      let handler = unsafe action.__sa_handler.sa_handler
    #else
      let handler = unsafe action.__sigaction_handler.sa_handler
    #endif
    return unsafe unsafeBitCast(handler, to: Int.self) == unsafeBitCast(SIG_IGN, to: Int.self)
  }

  /// Blocks the signals on this thread. Call this before starting other threads, so that they
  /// inherit the mask.
  package func block() { change(SIG_BLOCK) }
  package func unblock() { change(SIG_UNBLOCK) }

  private func change(_ how: Int32) {
    var set = set
    unsafe pthread_sigmask(how, &set, nil)
  }

  /// Waits for a signal in the set and returns its number. The signals must be blocked.
  package func wait() -> Int32 {
    var set = set
    var signal: Int32 = 0
    while unsafe sigwait(&set, &signal) != 0 {}
    return signal
  }

  /// Calls `body` with a copy of the underlying `sigset_t`.
  package func withSet<T>(_ body: (inout sigset_t) -> T) -> T {
    var set = set
    return body(&set)
  }
}

/// The current process.
package enum Program {
  /// Terminates the process through the signal's default action, so that the parent sees the signal
  /// in the wait status.
  package static func terminate(signal number: Int32) -> Never {
    _ = signal(number, SIG_DFL)
    SignalSet([number]).unblock()
    _ = raise(number)
    _exit(128 + number)
  }

  /// Terminates the process with SIGPIPE, the usual response to a closed output pipe.
  package static func terminateOnBrokenPipe() -> Never { terminate(signal: SIGPIPE) }

  /// The version shared by all executables in this package.
  package static let version = "0.1.0"
}
