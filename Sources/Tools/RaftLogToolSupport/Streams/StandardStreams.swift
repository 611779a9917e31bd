import LogIO
import SystemPackage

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
  /// It also raises the descriptor limit.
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
    DescriptorLimit.raise()
  }
}

extension StandardStreams {
  /// Writes all of `bytes`, retrying partial writes. If a `CommandEnvironment` is active, it
  /// captures writes to standard output and standard error.
  static func write(_ bytes: RawSpan, to file: FileDescriptor) throws(Errno) {
    if CommandEnvironment.current?.capture(bytes, for: file.rawValue) == true { return }
    try unsafe bytes.withUnsafeBytes { (source) throws(Errno) in
      var offset = 0
      while offset < source.count {
        do {
          let written = try unsafe file.write(UnsafeRawBufferPointer(rebasing: source[offset...]))
          guard written > 0 else { throw Errno.ioError }
          offset += written
        } catch Errno.wouldBlock {
          // Another process that shares the stream has set `O_NONBLOCK`.
          wait(for: POLLOUT, on: file.rawValue)
        } catch {
          throw error as? Errno ?? .ioError
        }
      }
    }
  }

  /// Blocks until `poll` reports `event` on `descriptor`.
  static func wait(for event: Int32, on descriptor: Int32) {
    var request = pollfd(fd: descriptor, events: Int16(event), revents: 0)
    _ = unsafe poll(&request, 1, -1)
  }
}
