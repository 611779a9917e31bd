// SocketError: what went wrong on the network, as people say it.

import NIOCore
import NIOPosix
import SystemPackage

package enum SocketError {
  /// The system's reason, where there is one: what stands around it says nothing more.
  package static func reason(of error: any Error) -> String {
    if let refusal = ServerTLS.refusal(error) { return refusal }
    return switch error {
    case let error as NIOConnectionError:
      error.connectionErrors.first.map { reason(of: $0.error) }
        ?? "\(error.host) has no address"
    case let error as IOError: "\(Errno(rawValue: error.errnoCode))"
    default: "\(error)"
    }
  }
}
