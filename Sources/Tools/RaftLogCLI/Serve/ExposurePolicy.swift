import Logging
import NIOCore
import RESPServer
import RaftLog
import RaftLogToolSupport
import RaftTransport
import Synchronization

/// Keeps a node from listening on the network without protection by accident.
///
/// A node with neither TLS nor a client password may bind only loopback addresses, unless
/// `--insecure` is set. Any other node starts, and warns about each port that anyone on the network
/// can use to change its state.
final class ExposurePolicy: BindPolicy {
  private let isNetworkAllowed: Bool
  /// The remedy for each listener that does not authenticate its connections.
  private let remedies: [ListenerKind: String]
  private let logger: Logger
  private let lastRefusal = Mutex<CommandFailure?>(nil)

  /// Creates the policy and checks the numeric addresses in `settings`, so that the usual mistake
  /// is reported before the data directory is created. Host names are checked when they are bound.
  init(_ settings: ServeSettings, logger: Logger) throws {
    let (hasTLS, hasPassword) = (settings.certificates != nil, settings.server?.password != nil)
    isNetworkAllowed = hasTLS || hasPassword || settings.isInsecure
    var remedies: [ListenerKind: String] = [:]
    if !hasTLS { remedies[.peer] = "set --tls-cert, --tls-key and --tls-ca" }
    if !hasPassword, settings.certificates?.clientAuthority == nil {
      remedies[.client] = "set --requirepass or --tls-client-ca"
    }
    self.remedies = remedies
    self.logger = logger
    let peerAddress =
      settings.listenAddress ?? settings.peers.first { $0.id == settings.id }?.address
    let listeners: [(ListenerKind, (host: String, port: Int)?)] = [
      (.peer, peerAddress.flatMap { PeerAddress.hostAndPort($0) }),
      (.client, settings.server.map { ($0.host, $0.port) }), (.metrics, settings.adminAddress),
    ]
    for case (let kind, let (host, port)?) in listeners {
      if let address = try? SocketAddress(ipAddress: host, port: port) { try check(address, kind) }
    }
  }

  /// The error for the last address that was refused. The listener reports only a failure to bind.
  var refusal: CommandFailure? { lastRefusal.withLock { $0 } }

  func willBind(_ address: SocketAddress, for kind: ListenerKind) throws {
    try check(address, kind)
    guard !address.isLoopback, let remedy = remedies[kind] else { return }
    logger.warning(
      kind == .peer ? "peer port is unauthenticated" : "client port is unauthenticated",
      metadata: ["address": "\(address.hostAndPort)", "remedy": "\(remedy)"])
  }

  private func check(_ address: SocketAddress, _ kind: ListenerKind) throws {
    if isNetworkAllowed || address.isLoopback { return }
    let failure = CommandFailure(
      .usage,
      "the \(kind) address \(address.hostAndPort) is not a loopback address, and the node has "
        + "neither TLS nor a client password (--requirepass); set --tls-cert, --tls-key and "
        + "--tls-ca, set --requirepass, or pass --insecure (RAFTLOG_INSECURE=1) on a trusted "
        + "network")
    lastRefusal.withLock { $0 = failure }
    throw NodeError(code: .invalidOptions, message: failure.message)
  }
}

extension SocketAddress {
  /// Whether the address is `::1` or in 127.0.0.0/8, possibly mapped to IPv6.
  fileprivate var isLoopback: Bool {
    guard let ipAddress else { return false }
    return ipAddress == "::1" || ipAddress.trimmingPrefix("::ffff:").hasPrefix("127.")
  }

  fileprivate var hostAndPort: String {
    PeerAddress(id: 0, host: ipAddress ?? "", port: port ?? 0).address
  }
}
