package import NIOCore

#if HAS_TLS
  import NIOSSL
#endif

/// A TLS context for outbound connections, which verifies the server's certificate and host name.
package struct ClientTLS: Sendable {
  #if HAS_TLS
    /// BoringSSL's defaults, without SHA-1 and with Ed25519 and P-521.
    static let signatureAlgorithms: [SignatureAlgorithm] = [
      .ed25519, .ecdsaSecp256R1Sha256, .ecdsaSecp384R1Sha384, .ecdsaSecp521R1Sha512,
      .rsaPssRsaeSha256, .rsaPssRsaeSha384, .rsaPssRsaeSha512,
      .rsaPkcs1Sha256, .rsaPkcs1Sha384, .rsaPkcs1Sha512,
    ]

    private let context: NIOSSLContext

    init(context: NIOSSLContext) { self.context = context }

    /// Loads a context from PEM files. This blocks.
    ///
    /// - Parameters:
    ///   - authority: The path of the CA certificates to trust.
    ///   - identity: The paths of the client's certificate and key, or nil to present none.
    /// - Throws: `TLSFailure` if a file is unusable, or if no certificate in `authority` is valid.
    package init(
      authority: String, identity: (certificate: String, key: String)? = nil
    ) throws(TLSFailure) {
      let roots = try PEMFile(authority).certificates()
      let problems = roots.compactMap { Validity($0).problem(at: WallClock.seconds) }
      guard problems.count < roots.count else {
        throw TLSFailure("the CA certificate \(authority) \(problems[0])")
      }
      var configuration = TLSConfiguration.makeClientConfiguration()
      configuration.verifySignatureAlgorithms = Self.signatureAlgorithms
      configuration.trustRoots = .certificates(roots)
      if let identity {
        let chain = try PEMFile(identity.certificate).certificates()
        configuration.certificateChain = chain.map { .certificate($0) }
        configuration.privateKey = .privateKey(try PEMFile(identity.key).privateKey())
      }
      do {
        context = try NIOSSLContext(configuration: configuration)
      } catch {
        let files = identity.map { "certificate \($0.certificate) with key \($0.key)" }
        throw TLSFailure("cannot use \(files ?? authority): \(error)")
      }
    }

    /// Adds TLS to a connection to `host`. Call this before adding any other handler.
    package func addClientHandler(_ channel: any Channel, host: String) throws {
      // SNI does not allow IP addresses, so pass no server name if `host` is an IP address. The
      // handler then verifies the certificate against the remote IP address instead.
      let isIPAddress = (try? SocketAddress(ipAddress: host, port: 0)) != nil
      try channel.pipeline.syncOperations.addHandlers(
        NIOSSLClientHandler(context: context, serverHostname: isIPAddress ? nil : host),
        TLSErrorHandler())
    }
  #else
    package init(
      authority: String, identity: (certificate: String, key: String)? = nil
    ) throws(TLSFailure) { throw .unsupported }

    package func addClientHandler(_ channel: any Channel, host: String) throws {}
  #endif
}
