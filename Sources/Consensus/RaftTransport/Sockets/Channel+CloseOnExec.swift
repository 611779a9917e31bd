import NIOCore

#if canImport(Darwin)
  import Darwin
#elseif canImport(Musl)
  import Musl
#else
  import Glibc
#endif

extension Channel {
  /// Keeps the application's child processes from inheriting the socket, which SwiftNIO allows. They
  /// would hold the node's port and connections after it has stopped. Call this on the event loop.
  func closeOnExec() throws {
    _ = try pipeline.syncOperations.withUnsafeTransportIfAvailable(of: NIOBSDSocket.Handle.self) {
      fcntl($0, F_SETFD, FD_CLOEXEC)
    }
  }
}
