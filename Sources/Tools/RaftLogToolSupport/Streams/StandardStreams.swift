#if canImport(Darwin)
  import Darwin
#elseif canImport(Musl)
  import Musl
#else
  import Glibc
#endif

/// Setup and unbuffered writes for the standard streams.
package enum StandardStreams {
  /// Reserves descriptors 0 to 2, and makes failed writes return errors instead of raising signals.
  ///
  /// Call this before opening any file or starting any thread.
  package static func prepare() {
    // If a standard stream is closed, a log file could receive its descriptor and be corrupted by
    // printed output. Occupy the descriptor with /dev/null in the opposite access mode, so that
    // using the stream still fails.
    let substitutes = [
      (STDIN_FILENO, O_WRONLY), (STDOUT_FILENO, O_RDONLY), (STDERR_FILENO, O_RDONLY),
    ]
    for (descriptor, access) in substitutes where fcntl(descriptor, F_GETFD) == -1 {
      _ = unsafe open("/dev/null", access)
    }
    // A closed pipe or the file size limit must not kill the process in the middle of an operation.
    _ = signal(SIGPIPE, SIG_IGN)
    _ = signal(SIGXFSZ, SIG_IGN)
  }
}

extension StandardStreams {
  /// Writes all of `bytes`, retrying partial writes. If a `CommandEnvironment` is active, it
  /// captures writes to standard output and standard error.
  static func write(_ bytes: RawSpan, to descriptor: Int32) throws(StreamError) {
    if let environment = CommandEnvironment.current, environment.capture(bytes, for: descriptor) {
      return
    }
    try unsafe bytes.withUnsafeBytes { (source) throws(StreamError) in
      var offset = 0
      while offset < source.count {
        let written = unsafe Self.systemWrite(
          descriptor, source.baseAddress! + offset, source.count - offset)
        if written > 0 {
          offset += written
        } else if written == 0 {
          throw StreamError(errno: EIO)
        } else if errno == EAGAIN {
          // Another process that shares the stream has set `O_NONBLOCK`.
          wait(for: POLLOUT, on: descriptor)
        } else if errno != EINTR {
          throw StreamError(errno: errno)
        }
      }
    }
  }

  private static func systemWrite(_ descriptor: Int32, _ bytes: UnsafeRawPointer, _ count: Int)
    -> Int
  {
    #if canImport(Darwin)
      unsafe Darwin.write(descriptor, bytes, count)
    #elseif canImport(Musl)
      unsafe Musl.write(descriptor, bytes, count)
    #else
      unsafe Glibc.write(descriptor, bytes, count)
    #endif
  }

  /// Blocks until `poll` reports `event` on `descriptor`.
  static func wait(for event: Int32, on descriptor: Int32) {
    var request = pollfd(fd: descriptor, events: Int16(event), revents: 0)
    _ = unsafe poll(&request, 1, -1)
  }
}

/// A failed `write` call.
struct StreamError: Error {
  let errno: Int32
}
