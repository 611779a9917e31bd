import NIOCore

#if HAS_TLS
  import NIOEmbedded
  import NIOSSL
#endif

/// The TLS contexts that are built from one version of a node's certificate files.
///
/// Peers and clients have separate contexts, and therefore separate trust roots and session ticket
/// keys. Without the `TLS` package trait the initializer throws, so a node never falls back to
/// plaintext.
struct TLSContexts: Sendable {
  /// The contents of the files that `Certificates` names.
  struct Files: Equatable {
    let certificate: PEMFile
    let key: PEMFile
    let authority: PEMFile
    let clientAuthority: PEMFile?

    init(_ paths: Certificates) throws(TLSFailure) {
      certificate = try PEMFile(paths.certificate)
      key = try PEMFile(paths.key)
      authority = try PEMFile(paths.authority)
      clientAuthority = try paths.clientAuthority.map { path throws(TLSFailure) in
        try PEMFile(path)
      }
    }
  }

  /// The first certificate to expire in one file.
  struct Expiry {
    /// The purpose of the file: `node`, `ca` or `client_ca`.
    let name: String
    let path: String
    let validity: Validity
  }

  let files: Files
  let expiries: [Expiry]

  #if HAS_TLS
    private let peers: NIOSSLContext
    private let clients: NIOSSLContext
    private let outbound: NIOSSLContext

    init(_ files: Files) throws(TLSFailure) {
      let chain = try files.certificate.certificates()
      let key = try files.key.privateKey()
      let roots = try files.authority.certificates()
      var expiries = [
        Expiry(name: "node", path: files.certificate.path, validity: Validity(earliestOf: chain)),
        Expiry(name: "ca", path: files.authority.path, validity: Validity(earliestOf: roots)),
      ]
      let sources = chain.map { NIOSSLCertificateSource.certificate($0) }
      var peers = TLSConfiguration.makeServerConfigurationWithMTLS(
        certificateChain: sources, privateKey: .privateKey(key), trustRoots: .certificates(roots))
      peers.minimumTLSVersion = .tlsv13
      peers.verifySignatureAlgorithms = ClientTLS.signatureAlgorithms
      var clients = TLSConfiguration.makeServerConfiguration(
        certificateChain: sources, privateKey: .privateKey(key))
      if let file = files.clientAuthority {
        let clientRoots = try file.certificates()
        try Self.checkSeparation(of: clientRoots, in: file.path, from: roots + chain)
        expiries.append(
          Expiry(name: "client_ca", path: file.path, validity: Validity(earliestOf: clientRoots)))
        // A peer can already read and write everything, so its certificate admits a client too.
        clients = peers
        clients.trustRoots = .certificates(clientRoots + roots)
      }
      clients.minimumTLSVersion = .tlsv12
      // Idle clients never answer a close_notify, and the replies have been flushed before it.
      clients.shutdownTimeout = .milliseconds(100)
      var outbound = TLSConfiguration.makeClientConfiguration()
      outbound.minimumTLSVersion = .tlsv13
      outbound.verifySignatureAlgorithms = ClientTLS.signatureAlgorithms
      outbound.trustRoots = .certificates(roots)
      outbound.certificateChain = sources
      outbound.privateKey = .privateKey(key)
      do {
        self.peers = try NIOSSLContext(configuration: peers)
        self.clients = try NIOSSLContext(configuration: clients)
        self.outbound = try NIOSSLContext(configuration: outbound)
      } catch {
        let reason = error as? NIOSSLError == .failedToLoadPrivateKey ? "they do not match" : nil
        throw TLSFailure(
          "cannot use certificate \(files.certificate.path) with key \(files.key.path): "
            + (reason ?? "\(error)"))
      }
      self.files = files
      self.expiries = expiries
    }

    /// Throws if a certificate of the client CA could have a chain to the peer CA.
    ///
    /// Keys are compared, because a CA can be reissued with other dates. The file must include the
    /// root of each intermediate CA, because a missing root could be the peer CA.
    private static func checkSeparation(
      of clientRoots: [NIOSSLCertificate], in path: String, from peerChain: [NIOSSLCertificate]
    ) throws(TLSFailure) {
      func key(_ certificate: NIOSSLCertificate) -> [UInt8]? {
        try? certificate.extractPublicKey().toSPKIBytes()
      }
      let remedy = "so clients could act as peers; use a separate root CA for clients"
      guard Set(clientRoots.map(key)).isDisjoint(with: peerChain.map(key)) else {
        throw TLSFailure("the client CA file \(path) has a CA that is trusted for peers, \(remedy)")
      }
      let subjects = Set(clientRoots.map(\.subjectName))
      guard clientRoots.allSatisfy({ subjects.contains($0.issuerName) }) else {
        throw TLSFailure(
          "the client CA file \(path) has an intermediate CA without its root, which may be the "
            + "peer CA, \(remedy), and include it in the file")
      }
    }

    func addServerHandler(_ channel: any Channel, for remote: ServerTLS.Remote) throws {
      // By default, an idle connection keeps a buffer for its largest write.
      var buffers = NIOSSLHandler.Configuration()
      buffers.maximumPreservedOutboundBufferCapacity = 16 << 10
      let handler = NIOSSLServerHandler(
        context: remote == .peer ? peers : clients, customVerificationCallback: nil,
        configuration: buffers)
      try channel.pipeline.syncOperations.addHandlers(handler, TLSErrorHandler())
    }

    func addClientHandler(_ channel: any Channel, host: String) throws {
      try ClientTLS(context: outbound).addClientHandler(channel, host: host)
    }

    /// Returns whether two nodes with these files could connect now, apart from their host names.
    ///
    /// NIOSSL verifies certificates only in a handshake, so this performs one in memory.
    func canConnectToItself() -> Bool {
      var configuration = outbound.configuration
      configuration.certificateVerification = .noHostnameVerification
      let (client, server) = (EmbeddedChannel(), EmbeddedChannel())
      defer {
        for channel in [client, server] {
          // Otherwise closing would wait for the other side's close_notify.
          channel.pipeline.fireChannelInactive()
          _ = try? channel.finish(acceptAlreadyClosed: true)
        }
      }
      do {
        try client.pipeline.syncOperations.addHandler(
          NIOSSLClientHandler(context: .init(configuration: configuration), serverHostname: nil))
        try server.pipeline.syncOperations.addHandler(NIOSSLServerHandler(context: peers))
        let address = try SocketAddress(ipAddress: "127.0.0.1", port: 1)
        for channel in [server, client] { channel.connect(to: address, promise: nil) }
        while let request = try client.readOutbound(as: ByteBuffer.self) {
          try server.writeInbound(request)
          while let reply = try server.readOutbound(as: ByteBuffer.self) {
            try client.writeInbound(reply)
          }
        }
        return true
      } catch {
        return false
      }
    }
  #else
    init(_ files: Files) throws(TLSFailure) { throw .unsupported }

    func addServerHandler(_ channel: any Channel, for remote: ServerTLS.Remote) throws {}
    func addClientHandler(_ channel: any Channel, host: String) throws {}
    func canConnectToItself() -> Bool { false }
  #endif
}
