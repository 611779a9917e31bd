/// The paths of the PEM files that a node uses for mutual TLS with its peers.
///
/// When a node connects to a peer, the peer's certificate must be signed by `authority` and match
/// the host of its `PeerAddress`. A node accepts inbound connections with any certificate that the
/// authority has signed, so use a dedicated authority for each cluster.
///
/// A running node reloads the files about a second after they change, and uses them for new
/// connections. It keeps the previous files while the new ones are incomplete, mismatched or not
/// valid. It logs a warning before a certificate expires, and reports the time of expiry in the
/// metric `raftlog.tls_certificate_expiry_timestamp_seconds`.
///
/// TLS requires the `TLS` package trait. Without it, creating a node with certificates fails.
public struct Certificates: Hashable, Sendable {
  /// The path of this node's certificate chain: its own certificate, then any intermediates.
  public var certificate: String
  /// The path of this node's private key.
  public var key: String
  /// The path of the CA certificates used to verify peers. To replace a CA, list both for a while.
  public var authority: String
  /// The path of the CA certificates for Redis clients, or nil if clients need no certificate.
  package var clientAuthority: String?

  /// Stores the three paths. The files are first read when the node runs.
  public init(certificate: String, key: String, authority: String) {
    self.certificate = certificate
    self.key = key
    self.authority = authority
  }
}
