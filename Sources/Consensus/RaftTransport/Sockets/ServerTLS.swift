// ServerTLS: TLS for what goes over sockets, where the package was built with the trait `TLS`.
//
// What must always hold: without the trait nothing is sent in the clear that was to be encrypted: there is an error
// instead; a peer without a certificate of the authority is nobody.

package import NIOCore

#if TLS
  import NIOSSL
#endif

package struct ServerTLS: Sendable {
  /// Why certificates cannot be used.
  package struct Failure: Error, CustomStringConvertible {
    package let description: String

    fileprivate static let notBuilt = Failure(
      description: "this program was built without TLS: build it with the trait TLS")
  }

  /// Whom a connection is taken from.
  package enum ClientAuthentication: Sendable {
    /// Those with a certificate of the authority.
    case peers
    /// Whoever wants to speak; they prove themselves otherwise, or need not.
    case anybody
  }

  #if TLS
    private let peers: NIOSSLContext
    private let anybody: NIOSSLContext
    private let own: ClientTLS

    /// Reads files in PEM format; not on an event loop.
    ///
    /// - Parameters:
    ///   - certificate: this node's, with those between it and the authority's behind it.
    ///   - authority: whoever signed the certificates of all nodes.
    package init(certificate: String, key: String, authority: String) throws(Failure) {
      let chain = try Self.read(certificate) { try NIOSSLCertificate.fromPEMFile($0) }
      let secret = try Self.read(key) { try NIOSSLPrivateKey(file: $0, format: .pem) }
      let roots = try Self.read(authority) { try NIOSSLCertificate.fromPEMFile($0) }
      do {
        let sources = chain.map { NIOSSLCertificateSource.certificate($0) }
        var peers = TLSConfiguration.makeServerConfigurationWithMTLS(
          certificateChain: sources, privateKey: .privateKey(secret),
          trustRoots: .certificates(roots))
        peers.minimumTLSVersion = .tlsv13
        var anybody = TLSConfiguration.makeServerConfiguration(
          certificateChain: sources, privateKey: .privateKey(secret))
        anybody.minimumTLSVersion = .tlsv12
        var own = TLSConfiguration.makeClientConfiguration()
        own.minimumTLSVersion = .tlsv13
        own.trustRoots = .certificates(roots)
        own.certificateChain = sources
        own.privateKey = .privateKey(secret)
        self.peers = try NIOSSLContext(configuration: peers)
        self.anybody = try NIOSSLContext(configuration: anybody)
        self.own = ClientTLS(context: try NIOSSLContext(configuration: own))
      } catch {
        throw Failure(description: "\(certificate) and \(key) do not go together: \(error)")
      }
    }

    fileprivate static func read<T>(
      _ path: String, _ body: (String) throws -> T
    ) throws(Failure) -> T {
      do {
        return try body(path)
      } catch {
        throw Failure(description: "\(path) cannot be read, or is not in PEM format: \(error)")
      }
    }

    /// Before anything else is put on a connection that somebody has made.
    package func take(_ channel: any Channel, from guests: ClientAuthentication) throws {
      let context =
        switch guests {
        case .peers: peers
        case .anybody: anybody
        }
      try channel.pipeline.syncOperations.addHandler(NIOSSLServerHandler(context: context))
    }

    /// Before anything else is put on a connection that is made to `host`, which its certificate has to name.
    package func make(_ channel: any Channel, to host: String) throws {
      try own.make(channel, to: host)
    }
  #else
    package init(certificate: String, key: String, authority: String) throws(Failure) {
      throw .notBuilt
    }

    package func take(_ channel: any Channel, from guests: Guests) throws {}
    package func make(_ channel: any Channel, to host: String) throws {}
  #endif

  /// What TLS has against a connection, in words; nil for one that only broke.
  package static func refusal(_ error: any Error) -> String? {
    #if TLS
      switch error {
      case NIOSSLError.uncleanShutdown: return nil
      case is NIOSSLError, is BoringSSLError, is NIOSSLExtraError: return words("\(error)")
      default: return nil
      }
    #else
      return nil
    #endif
  }

  /// The library names a reason in capitals somewhere in a long text.
  private static func words(_ text: String) -> String {
    for (name, words) in [
      (
        "CERTIFICATE_VERIFY_FAILED",
        "its certificate is not one of our authority's, or names another host"
      ),
      ("PEER_DID_NOT_RETURN_A_CERTIFICATE", "it has no certificate"),
      ("WRONG_VERSION_NUMBER", "it does not speak TLS"),
      ("HTTP_REQUEST", "it speaks HTTP, and no TLS"),
      ("TLSV1_ALERT_UNKNOWN_CA", "it does not know the authority of our certificate"),
    ] where text.contains(name) {
      return words
    }
    let reason = text.split(separator: "OPENSSL_internal:").dropFirst().first ?? text[...]
    return "TLS: \(reason.prefix { $0 != " " })"
  }
}

/// By what a connection is made: the other side has to have a certificate of an authority, in which its name stands.
package struct ClientTLS: Sendable {
  #if TLS
    private let context: NIOSSLContext

    fileprivate init(context: NIOSSLContext) { self.context = context }

    /// For somebody who needs no certificate.
    package init(authority: String) throws(ServerTLS.Failure) {
      let roots = try ServerTLS.read(authority) { try NIOSSLCertificate.fromPEMFile($0) }
      var configuration = TLSConfiguration.makeClientConfiguration()
      configuration.trustRoots = .certificates(roots)
      do {
        context = try NIOSSLContext(configuration: configuration)
      } catch {
        throw ServerTLS.Failure(description: "\(authority) cannot be used: \(error)")
      }
    }

    /// Before anything else is put on a connection that is made to `host`.
    package func make(_ channel: any Channel, to host: String) throws {
      // An address is held against the certificate by the handler itself.
      let isAddress = (try? SocketAddress(ipAddress: host, port: 0)) != nil
      try channel.pipeline.syncOperations.addHandler(
        NIOSSLClientHandler(context: context, serverHostname: isAddress ? nil : host))
    }
  #else
    package init(authority: String) throws(ServerTLS.Failure) { throw .notBuilt }

    package func make(_ channel: any Channel, to host: String) throws {}
  #endif
}
