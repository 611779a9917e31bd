import NIOCore
import NIOPosix
import SystemPackage

/// Formats network errors for log and error messages.
package enum SocketError {
  /// Returns the underlying TLS, DNS or `errno` failure, without NIO's wrapping.
  package static func reason(of error: any Error) -> String {
    switch error {
    case let error as NIOConnectionError:
      error.connectionErrors.first.map { reason(of: $0.error) }
        ?? "no address of \(error.host) accepted the connection"
    case ChannelError.connectTimeout: "the connection attempt timed out"
    case let error as IOError: "\(Errno(rawValue: error.errnoCode))"
    default: "\(error)"
    }
  }
}
