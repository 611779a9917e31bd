#if S3
  import Crypto
  import LogFormat
  import NIOCore
  import NIOHTTP1

  #if canImport(FoundationEssentials)
    import FoundationEssentials
  #else
    import Foundation
  #endif

  /// Signs requests with AWS Signature Version 4.
  struct S3Signer: CustomReflectable {
    let accessKey: String
    let secretKey: String
    let sessionToken: String?
    let region: String

    /// Hides the credentials from `dump` and from string interpolation.
    var customMirror: Mirror { Mirror(self, children: [:]) }

    /// Returns the canonical form of a query, which is also the one to send.
    static func encode(_ query: [String: String]) -> String {
      func escape(_ byte: UInt8) -> String {
        isUnreserved(byte) ? String(UnicodeScalar(byte)) : "%\(Hex.string(byte).uppercased())"
      }
      return query.sorted { $0.key < $1.key }.map { "\($0)=\($1.utf8.map(escape).joined())" }
        .joined(separator: "&")
    }

    /// Returns whether a URL can contain the byte without escaping (RFC 3986, section 2.3).
    static func isUnreserved(_ byte: UInt8) -> Bool {
      switch UnicodeScalar(byte) {
      case "a"..."z", "A"..."Z", "0"..."9", "-", ".", "_", "~": true
      default: false
      }
    }

    /// Returns `headers`, whose names must be in lowercase, with those that authenticate a request.
    func sign(
      _ method: HTTPMethod, path: String, query: String, headers: [String: String],
      body: ByteBuffer?
    ) -> HTTPHeaders {
      let time = Date.ISO8601FormatStyle(dateSeparator: .omitted, timeSeparator: .omitted)
        .format(Date())
      let content = body ?? ByteBuffer()
      let bodyHash = Self.hex(
        unsafe content.withUnsafeReadableBytes { unsafe SHA256.hash(data: $0) })
      var headers = headers
      headers["x-amz-date"] = time
      headers["x-amz-content-sha256"] = bodyHash
      headers["x-amz-security-token"] = sessionToken
      let fields = headers.sorted { $0.key < $1.key }.map { (name: $0, value: $1) }
      let names = fields.map(\.name).joined(separator: ";")
      let request = [
        method.rawValue, path, query, fields.map { "\($0):\($1)\n" }.joined(), names, bodyHash,
      ].joined(separator: "\n")

      let steps = [String(time.prefix(8)), region, "s3", "aws4_request"]
      let scope = steps.joined(separator: "/")
      let requestHash = Self.hex(SHA256.hash(data: Array(request.utf8)))
      var signature = Array("AWS4\(secretKey)".utf8)
      for text in steps + ["AWS4-HMAC-SHA256\n\(time)\n\(scope)\n\(requestHash)"] {
        let key = SymmetricKey(data: signature)
        signature = Array(HMAC<SHA256>.authenticationCode(for: Array(text.utf8), using: key))
      }
      var result = HTTPHeaders(fields)
      result.add(
        name: "authorization",
        value: "AWS4-HMAC-SHA256 Credential=\(accessKey)/\(scope), SignedHeaders=\(names), "
          + "Signature=\(Self.hex(signature))")
      return result
    }

    /// Returns text from a server as one short line without credentials, which errors may echo.
    func redact(_ text: String) -> String {
      let printable = text.utf8.prefix(1 << 16).map { (32..<127).contains($0) ? $0 : 32 }
      var text = String(decoding: printable, as: UTF8.self)
      for case let secret? in [sessionToken, secretKey, accessKey] {
        text.replace(secret, with: "[redacted]")
      }
      return String(text.prefix(200))
    }

    private static func hex(_ bytes: some Sequence<UInt8>) -> String {
      bytes.map { Hex.string($0) }.joined()
    }
  }
#endif
