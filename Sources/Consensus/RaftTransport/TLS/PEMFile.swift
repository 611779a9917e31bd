import SystemPackage

#if HAS_TLS
  import NIOSSL
#endif

/// The contents of a file of certificates or of a private key.
struct PEMFile: Equatable {
  let path: String
  private let bytes: [UInt8]

  /// Several times the size of a bundle of all public CAs.
  private static let bytesMax = 4 << 20

  /// Reads the file, following symbolic links. This blocks.
  init(_ path: String) throws(TLSFailure) {
    var bytes: [UInt8] = []
    do {
      let file = try FileDescriptor.open(FilePath(path), .readOnly, options: .closeOnExec)
      defer { try? file.close() }
      var chunk = [UInt8](repeating: 0, count: 16 << 10)
      while true {
        let count = try unsafe chunk.withUnsafeMutableBytes { try unsafe file.read(into: $0) }
        if count == 0 { break }
        bytes += chunk[..<count]
        if bytes.count > Self.bytesMax { throw Errno.fileTooLarge }
      }
    } catch {
      throw TLSFailure("cannot read \(path): \(error)")
    }
    // NIOSSL traps on an empty buffer.
    guard !bytes.isEmpty else { throw TLSFailure("\(path) is empty") }
    self.path = path
    self.bytes = bytes
  }

  #if HAS_TLS
    /// Parses the file as one or more certificates.
    func certificates() throws(TLSFailure) -> [NIOSSLCertificate] {
      guard let certificates = try? NIOSSLCertificate.fromPEMBytes(bytes) else {
        throw TLSFailure("\(path) is not a complete list of certificates in PEM format")
      }
      return certificates
    }

    func privateKey() throws(TLSFailure) -> NIOSSLPrivateKey {
      guard let key = try? NIOSSLPrivateKey(bytes: bytes, format: .pem) else {
        throw TLSFailure("\(path) is not an unencrypted private key in PEM format")
      }
      return key
    }
  #endif
}
