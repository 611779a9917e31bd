import LogIO
package import LogBuffers
import SystemPackage

#if canImport(Darwin)
  import Darwin
#elseif canImport(Musl)
  import Musl
#else
  import Glibc
#endif

/// A blocking reader of standard input that another thread can interrupt.
///
/// After `stop()`, reads return `nil` even if more input is available.
package final class StandardInput: Sendable {
  /// A self-pipe that becomes readable when `stop()` is called.
  private let stopPipe: (readEnd: FileDescriptor, writeEnd: FileDescriptor)

  package init() throws(InputError) {
    do {
      let pipe = try FileDescriptor.pipe()
      stopPipe = (pipe.readEnd, pipe.writeEnd)
    } catch {
      throw InputError(reason: error)
    }
  }

  deinit {
    try? stopPipe.readEnd.close()
    try? stopPipe.writeEnd.close()
  }

  /// Interrupts the current read and all future reads. This method is thread-safe and idempotent.
  package func stop() {
    _ = try? stopPipe.writeEnd.writeAll([0])
  }

  package var isStopped: Bool { isStopped(within: 0) }

  /// Blocks until `stop()` is called, without reading any input.
  package func waitUntilStopped() { while !isStopped(within: -1) {} }

  private func isStopped(within milliseconds: Int32) -> Bool {
    var request = pollfd(fd: stopPipe.readEnd.rawValue, events: Int16(POLLIN), revents: 0)
    return unsafe poll(&request, 1, milliseconds) > 0
  }

  /// Blocks until input is available and reads up to `count` bytes.
  ///
  /// - Returns: The bytes read, an empty buffer at the end of the input, or `nil` after `stop()`.
  package func readChunk(_ count: Int) throws(InputError) -> Bytes? {
    while try waitUntilReadable() {
      var writer = ByteWriter(capacity: count)
      var failure: Int32 = 0
      unsafe writer.appendUninitialized(limit: count) { buffer in
        let bytesRead = unsafe read(STDIN_FILENO, buffer.baseAddress, buffer.count)
        failure = bytesRead < 0 ? errno : 0
        return max(bytesRead, 0)
      }
      if failure == 0 { return writer.finish() }
      if failure != EINTR && failure != EAGAIN {
        throw InputError(reason: Errno(rawValue: failure))
      }
    }
    return nil
  }

  /// Blocks until standard input is readable. Returns `false` after `stop()`.
  private func waitUntilReadable() throws(InputError) -> Bool {
    var requests = [
      pollfd(fd: STDIN_FILENO, events: Int16(POLLIN), revents: 0),
      pollfd(fd: stopPipe.readEnd.rawValue, events: Int16(POLLIN), revents: 0),
    ]
    while unsafe poll(&requests, nfds_t(requests.count), -1) < 0 {
      if errno != EINTR { throw InputError(reason: lastError()) }
    }
    return requests[1].revents == 0
  }
}

/// Standard input could not be read.
package struct InputError: Error, CustomStringConvertible {
  let reason: any Error

  package var description: String {
    "cannot read standard input: \(reason); the complete lines read so far were kept, "
      + "so retry with only the remaining input"
  }
}
