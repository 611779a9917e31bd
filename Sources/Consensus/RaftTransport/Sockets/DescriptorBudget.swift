#if canImport(Darwin)
  import Darwin
#elseif canImport(Musl)
  import Musl
#else
  import Glibc
#endif

/// Divides the process's file descriptors among its listening ports, so that connections to one
/// port cannot starve another port or the log.
package struct DescriptorBudget: Sendable {
  /// The maximum number of inbound connections from peers.
  package let peers: Int
  /// The maximum number of HTTP connections.
  package let http: Int
  /// The maximum number of Redis clients.
  package let clients: Int

  /// The number of clients beyond `clients` that may stay connected to receive an error.
  package static let rejectedClients = 8

  /// The budget for the current `RLIMIT_NOFILE`.
  package static var current: DescriptorBudget {
    let limit = sysconf(Int32(_SC_OPEN_MAX))
    return DescriptorBudget(limit: limit > 0 ? limit : .max)
  }

  package init(limit: Int) {
    peers = min(max(limit / 8, 8), 512)
    http = min(max(limit / 16, 4), 64)
    // The log's files, outbound connections and the event loop use the rest.
    let reserved = min(max(limit / 4, 40), 440)
    clients = max(limit - peers - http - Self.rejectedClients - reserved, 1)
  }
}
