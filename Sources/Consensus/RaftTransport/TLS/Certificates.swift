import RaftRuntime

/// The paths of the PEM files that a node uses for mutual TLS with its peers.
///
/// When a node connects to a peer, the peer's certificate must be signed by `authority` and match
/// the host of its `PeerAddress`. A node accepts inbound connections with any certificate that the
/// authority has signed, so use a dedicated authority for each cluster. Clients of the Redis
/// protocol server do not need a certificate.
///
/// TLS requires the `TLS` package trait. Without it, creating a node with certificates fails.
public struct Certificates: Hashable, Sendable {
  /// The path of this node's certificate chain: its own certificate, then any intermediates.
  public var certificate: String
  /// The path of this node's private key.
  public var key: String
  /// The path of the CA certificate used to verify peers.
  public var authority: String
  /// The path of the CA certificates for Redis clients, or nil if clients need no certificate.
  package var clientAuthority: String?

  /// Stores the three paths. The files are read when the node is created.
  public init(certificate: String, key: String, authority: String) {
    self.certificate = certificate
    self.key = key
    self.authority = authority
  }

  func loadTLS() throws(NodeError) -> ServerTLS {
    do throws(ServerTLS.Failure) {
      return try ServerTLS(certificate: certificate, key: key, authority: authority)
    } catch {
      throw NodeError(code: .invalidOptions, message: "TLS: \(error)")
    }
  }
}
