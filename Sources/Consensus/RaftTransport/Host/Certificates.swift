// Certificates: by what a node proves who it is, and by what it knows its peers.

import RaftRuntime

/// Files in PEM format. A node speaks to peers whose certificate is of the same authority and names the host of their
/// `PeerAddress`, and it listens to whoever has a certificate of that authority: have one for the nodes of a group, and
/// for nothing else. Clients need none.
public struct Certificates: Hashable, Sendable {
  /// This node's certificate, with those between it and the authority's behind it.
  public var certificate: String
  public var key: String
  /// Whoever signed the certificates of all nodes.
  public var authority: String

  public init(certificate: String, key: String, authority: String) {
    self.certificate = certificate
    self.key = key
    self.authority = authority
  }

  func encryption() throws(NodeError) -> ServerTLS {
    do throws(ServerTLS.Failure) {
      return try ServerTLS(certificate: certificate, key: key, authority: authority)
    } catch {
      throw NodeError(code: .invalidOptions, message: "TLS: \(error)")
    }
  }
}
