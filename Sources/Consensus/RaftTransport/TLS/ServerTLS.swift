package import NIOCore

#if TLS
  import NIOSSL
#endif

/// A node's TLS contexts for inbound and outbound connections.
///
/// Peers must present a certificate that the cluster's authority has signed. Without the `TLS`
/// package trait the initializer throws, so a node never falls back to plaintext.
package struct ServerTLS: Sendable {
  /// The reason that TLS could not be configured.
  package struct Failure: Error, CustomStringConvertible {
    package let description: String

    fileprivate static let unsupported = Failure(
      description: "this program was built without TLS; rebuild it with the TLS package trait")
  }

  /// The client certificate policy for an inbound connection.
  package enum ClientAuthentication: Sendable {
    /// Requires a certificate that the authority has signed. Used for peers.
    case certificateRequired
    /// Requests no certificate. Used for clients, which may authenticate by other means.
    case anonymous
  }

  #if TLS
    private let peerContext: NIOSSLContext
    private let anonymousContext: NIOSSLContext
    private let outbound: ClientTLS

    /// Loads the PEM files that `Certificates` describes. This blocks, so do not call it on an
    /// event loop.
    package init(certificate: String, key: String, authority: String) throws(Failure) {
      let chain = try Self.loadPEM(certificate) { try NIOSSLCertificate.fromPEMFile($0) }
      let privateKey = try Self.loadPEM(key) { try NIOSSLPrivateKey(file: $0, format: .pem) }
      let roots = try Self.loadPEM(authority) { try NIOSSLCertificate.fromPEMFile($0) }
      do {
        let sources = chain.map { NIOSSLCertificateSource.certificate($0) }
        var inboundPeer = TLSConfiguration.makeServerConfigurationWithMTLS(
          certificateChain: sources, privateKey: .privateKey(privateKey),
          trustRoots: .certificates(roots))
        inboundPeer.minimumTLSVersion = .tlsv13
        var inboundClient = TLSConfiguration.makeServerConfiguration(
          certificateChain: sources, privateKey: .privateKey(privateKey))
        inboundClient.minimumTLSVersion = .tlsv12
        var outbound = TLSConfiguration.makeClientConfiguration()
        outbound.minimumTLSVersion = .tlsv13
        outbound.trustRoots = .certificates(roots)
        outbound.certificateChain = sources
        outbound.privateKey = .privateKey(privateKey)
        self.peerContext = try NIOSSLContext(configuration: inboundPeer)
        self.anonymousContext = try NIOSSLContext(configuration: inboundClient)
        self.outbound = ClientTLS(context: try NIOSSLContext(configuration: outbound))
      } catch {
        throw Failure(
          description: "cannot use certificate \(certificate) with key \(key): \(error)")
      }
    }

    fileprivate static func loadPEM<T>(
      _ path: String, _ body: (String) throws -> T
    ) throws(Failure) -> T {
      do {
        return try body(path)
      } catch {
        throw Failure(description: "\(path) cannot be read, or is not in PEM format: \(error)")
      }
    }

    /// Adds TLS to an inbound connection. Call this before adding any other handler.
    package func addServerHandler(_ channel: any Channel, authentication: ClientAuthentication)
      throws
    {
      let context =
        switch authentication {
        case .certificateRequired: peerContext
        case .anonymous: anonymousContext
        }
      try channel.pipeline.syncOperations.addHandler(NIOSSLServerHandler(context: context))
    }

    /// Adds TLS to an outbound connection; see `ClientTLS.addClientHandler`.
    package func addClientHandler(_ channel: any Channel, host: String) throws {
      try outbound.addClientHandler(channel, host: host)
    }
  #else
    package init(certificate: String, key: String, authority: String) throws(Failure) {
      throw .unsupported
    }

    package func addServerHandler(_ channel: any Channel, authentication: ClientAuthentication)
      throws
    {}
    package func addClientHandler(_ channel: any Channel, host: String) throws {}
  #endif

  /// Describes a TLS failure. Returns nil for other errors, including an unclean shutdown.
  package static func describeFailure(_ error: any Error) -> String? {
    #if TLS
      switch error {
      case NIOSSLError.uncleanShutdown: return nil
      case is NIOSSLError, is BoringSSLError, is NIOSSLExtraError:
        return explainBoringSSLError("\(error)")
      default: return nil
      }
    #else
      return nil
    #endif
  }

  /// Extracts the reason code from a verbose BoringSSL error, and explains the common codes.
  private static func explainBoringSSLError(_ text: String) -> String {
    for (code, explanation) in [
      (
        "CERTIFICATE_VERIFY_FAILED",
        "the remote certificate is expired, not signed by the trusted CA, or for another host"
      ),
      ("PEER_DID_NOT_RETURN_A_CERTIFICATE", "the remote host presented no certificate"),
      ("WRONG_VERSION_NUMBER", "the remote host is not using TLS"),
      ("HTTP_REQUEST", "the remote host sent plain HTTP instead of TLS"),
      ("TLSV1_ALERT_UNKNOWN_CA", "the remote host does not trust the CA of the local certificate"),
    ] where text.contains(code) {
      return explanation
    }
    let reason = text.split(separator: "OPENSSL_internal:").dropFirst().first ?? text[...]
    return "TLS: \(reason.prefix { $0 != " " })"
  }
}

/// A TLS context for outbound connections, which verifies the server's certificate and host name.
package struct ClientTLS: Sendable {
  #if TLS
    private let context: NIOSSLContext

    fileprivate init(context: NIOSSLContext) { self.context = context }

    /// Creates a context without a client certificate that trusts the CA in the PEM file
    /// `authority`.
    package init(authority: String) throws(ServerTLS.Failure) {
      let roots = try ServerTLS.loadPEM(authority) { try NIOSSLCertificate.fromPEMFile($0) }
      var configuration = TLSConfiguration.makeClientConfiguration()
      configuration.trustRoots = .certificates(roots)
      do {
        context = try NIOSSLContext(configuration: configuration)
      } catch {
        throw ServerTLS.Failure(description: "\(authority) cannot be used: \(error)")
      }
    }

    /// Adds TLS to a connection to `host`. Call this before adding any other handler.
    package func addClientHandler(_ channel: any Channel, host: String) throws {
      // SNI does not allow IP addresses, so pass no server name if `host` is an IP address. The
      // handler then verifies the certificate against the remote IP address instead.
      let isIPAddress = (try? SocketAddress(ipAddress: host, port: 0)) != nil
      try channel.pipeline.syncOperations.addHandler(
        NIOSSLClientHandler(context: context, serverHostname: isIPAddress ? nil : host))
    }
  #else
    package init(authority: String) throws(ServerTLS.Failure) { throw .unsupported }

    package func addClientHandler(_ channel: any Channel, host: String) throws {}
  #endif
}
