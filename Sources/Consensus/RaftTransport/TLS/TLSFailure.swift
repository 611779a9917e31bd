/// A failure to load certificates, or a TLS error on a connection.
package struct TLSFailure: Error, Equatable, CustomStringConvertible {
  /// What a failure implies about its connection.
  package enum Kind: Sendable {
    /// One side did not accept the other's certificate. No application data was delivered.
    case certificate
    /// The handshake failed for another reason. No application data was delivered.
    case handshake
    /// Any other failure. The remote application may have received data.
    case other
  }

  package let description: String
  package let kind: Kind

  init(_ description: String, kind: Kind = .other) {
    self.description = description
    self.kind = kind
  }

  static let unsupported = TLSFailure(
    "this program was built without TLS; rebuild it with the TLS package trait")
}
