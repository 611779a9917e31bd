#if S3
  import AsyncHTTPClient
  import Dispatch
  import LogIO
  import NIOCore
  import NIOHTTP1
  import NIOPosix
  import NIOSSL

  #if canImport(FoundationEssentials)
    import FoundationEssentials
  #else
    import Foundation
  #endif

  /// Sends blocking requests to one bucket, with timeouts and retries, and explains its errors.
  ///
  /// The client has its own thread, so that transfers never delay the event loop of a node.
  final class S3Client: Sendable {
    private static let connectTimeout = TimeAmount.seconds(5)
    /// The longest time in which a request makes no progress.
    private static let idleTimeout = TimeAmount.seconds(15)
    private static let requestTimeout = TimeAmount.minutes(5)
    /// The size limit of a response that is neither an object nor a listing.
    private static let documentBytesMax = 64 << 10
    private static let transientCodes = ["InternalError", "RequestTimeout", "SlowDown"]

    private let location: String
    private let scheme: String
    /// The host, with the port if the endpoint has one.
    private let host: String
    /// The path of the bucket, without a trailing slash.
    private let bucketPath: String
    private let attemptsMax: Int
    private let signer: S3Signer
    private let http: HTTPClient

    /// Returns whether a path component needs no escaping and survives the normalization of a URL.
    static func isPlainName(_ name: Substring) -> Bool {
      name.utf8.allSatisfy(S3Signer.isUnreserved) && name != "." && name != ".."
    }

    init(bucket: String, location: String, environment: [String: String]) throws(ArchiveError) {
      func variable(_ names: String...) -> String? {
        names.compactMap { environment[$0] }.first { !$0.isEmpty }
      }
      // No message quotes a value, which may contain credentials.
      func invalid(_ problem: String) -> ArchiveError {
        ArchiveError(.invalidLocation, "cannot use \(location): \(problem)")
      }
      guard let accessKey = variable("AWS_ACCESS_KEY_ID"),
        let secretKey = variable("AWS_SECRET_ACCESS_KEY")
      else {
        throw invalid(
          "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY; profiles and instance roles are not "
            + "supported")
      }
      for name in ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"]
      where variable(name)?.utf8.allSatisfy({ (32..<127).contains($0) }) == false {
        throw invalid("\(name) must be printable ASCII; check it for a trailing newline")
      }
      let region = variable("AWS_REGION", "AWS_DEFAULT_REGION") ?? "us-east-1"
      guard Self.isPlainName(region[...]) else {
        throw invalid("AWS_REGION must be the name of a region, such as eu-west-1")
      }
      guard let attempts = Int(variable("AWS_MAX_ATTEMPTS") ?? "3"), (1...100).contains(attempts)
      else { throw invalid("AWS_MAX_ATTEMPTS must be from 1 to 100") }

      if let endpoint = variable("AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL") {
        let parts = endpoint.split(separator: "/")
        guard let url = URL(string: endpoint), let scheme = url.scheme, parts.count > 1,
          ["http", "https"].contains(scheme), url.host()?.isEmpty == false,
          (1...65535).contains(url.port ?? 1), !parts[1].contains(where: "@?#%".contains),
          parts[2...].allSatisfy(Self.isPlainName)
        else {
          throw invalid(
            "AWS_ENDPOINT_URL_S3 or AWS_ENDPOINT_URL must be an http:// or https:// URL without "
              + "credentials, such as https://minio.example.com:9000")
        }
        (self.scheme, host) = (scheme, String(parts[1]))
        bucketPath = parts[2...].map { "/\($0)" }.joined() + "/\(bucket)"
      } else {
        let service = "s3.\(region).amazonaws.com\(region.hasPrefix("cn-") ? ".cn" : "")"
        scheme = "https"
        // Amazon's certificates do not cover the host name of a bucket with a dot.
        (host, bucketPath) =
          bucket.contains(".") ? (service, "/\(bucket)") : ("\(bucket).\(service)", "")
      }

      var tls = TLSConfiguration.makeClientConfiguration()
      if let path = variable("AWS_CA_BUNDLE") {
        guard let roots = try? NIOSSLCertificate.fromPEMFile(path), !roots.isEmpty else {
          throw invalid("AWS_CA_BUNDLE must be the path of a readable file of PEM certificates")
        }
        tls.trustRoots = .certificates(roots)
      }
      var configuration = HTTPClient.Configuration(
        tlsConfiguration: tls, redirectConfiguration: .disallow)
      configuration.timeout.connect = Self.connectTimeout
      configuration.timeout.read = Self.idleTimeout
      configuration.timeout.write = Self.idleTimeout
      configuration.connectionPool.retryConnectionEstablishment = false
      configuration.httpVersion = .http1Only

      (self.location, attemptsMax) = (location, attempts)
      signer = S3Signer(
        accessKey: accessKey, secretKey: secretKey, sessionToken: variable("AWS_SESSION_TOKEN"),
        region: region)
      http = HTTPClient(
        eventLoopGroup: MultiThreadedEventLoopGroup(numberOfThreads: 1),
        configuration: configuration)
    }

    deinit {
      http.shutdown { [group = http.eventLoopGroup] _ in group.shutdownGracefully { _ in } }
    }

    /// Returns a successful response, or a failure whose S3 error code is in `accepting`.
    ///
    /// - Parameters:
    ///   - method: The HTTP method.
    ///   - key: The key of an object, which must need no escaping, or "" for the bucket.
    ///   - query: The parameters, without escaping.
    ///   - range: The bytes of the object to read.
    ///   - body: The contents to send.
    ///   - responseBytes: The largest expected size of the response's body.
    ///   - accepting: The error codes that are a result for the caller.
    ///   - retries: Whether to repeat the request after a transient failure.
    func send(
      _ method: HTTPMethod, _ key: String, query: [String: String] = [:], range: Range<Int>? = nil,
      body: ByteBuffer? = nil, responseBytes: Int = 0, accepting: [String] = [],
      retries: Bool = true
    ) throws(ArchiveError) -> HTTPClient.Response {
      let escapedKey = key.replacing("@", with: "%40")
      let path = key.isEmpty && !bucketPath.isEmpty ? bucketPath : "\(bucketPath)/\(escapedKey)"
      let query = S3Signer.encode(query)
      var headers = ["host": host]
      headers["range"] = range.map { "bytes=\($0.lowerBound)-\($0.upperBound - 1)" }
      var problem = ""
      for attempt in 0..<(retries ? attemptsMax : 1) {
        // Exponential backoff with full jitter.
        if attempt > 0 {
          BlockingThread.sleep(for: .milliseconds(Int.random(in: 0...500 << min(attempt, 5))))
        }
        let response: HTTPClient.Response
        do {
          let request = try HTTPClient.Request(
            url: "\(scheme)://\(host)\(path)\(query.isEmpty ? "" : "?")\(query)", method: method,
            headers: signer.sign(method, path: path, query: query, headers: headers, body: body),
            body: body.map { .byteBuffer($0) })
          let accumulator = ResponseAccumulator(
            request: request, maxBodySize: max(responseBytes, Self.documentBytesMax))
          response = try http.execute(
            request: request, delegate: accumulator, deadline: .now() + Self.requestTimeout
          ).wait()
        } catch {
          problem = describe(error)
          continue
        }
        let status = response.status.code
        let isSuccess = (200..<300).contains(status)
        if isSuccess, method != .POST { return response }
        // The completion of a multipart upload can fail after its status has been sent.
        let document = S3Document(
          response.body?.peekSlice(length: Self.documentBytesMax) ?? response.body)
        if isSuccess, document.root != "Error" { return response }
        let code = document["Code"] ?? ""
        if status == 404 || status == 416, accepting.contains(code) { return response }
        let details = [code, document["Message"] ?? ""].filter { !$0.isEmpty }
        problem = signer.redact((["HTTP \(status)"] + details).joined(separator: ", "))
        guard status >= 500 || status == 429 || Self.transientCodes.contains(code) else {
          throw rejection(response, document, problem)
        }
        problem += "; check the state of the service"
      }
      throw unavailable(problem)
    }

    /// Returns the error for a successful response that S3 would not send.
    func invalidResponse(_ problem: String) -> ArchiveError {
      unavailable("the response is invalid, because \(problem); check that the endpoint serves S3")
    }

    private func unavailable(_ problem: String) -> ArchiveError {
      ArchiveError(
        .unreachable, "the archive at \(location) is unavailable: \(scheme)://\(host): \(problem)")
    }

    /// Describes a request that received no complete response, with the remedy.
    private func describe(_ error: any Error) -> String {
      var cause = error
      if let error = error as? NIOConnectionError {
        cause = error.connectionErrors.first?.error ?? error.dnsAError ?? error
      }
      let remedy =
        error is NIOSSLError || error is NIOSSLExtraError
        ? "check the endpoint's scheme and certificate, and set AWS_CA_BUNDLE for a private CA"
        : "check AWS_ENDPOINT_URL, AWS_REGION and the network"
      return "\(signer.redact("\(cause)")); \(remedy)"
    }

    /// Explains an error that a retry would not resolve.
    private func rejection(
      _ response: HTTPClient.Response, _ document: S3Document, _ problem: String
    ) -> ArchiveError {
      func denied(_ remedy: String) -> ArchiveError {
        ArchiveError(.accessDenied, "access to \(location) was denied (\(problem)); \(remedy)")
      }
      let region = response.headers.first(name: "x-amz-bucket-region") ?? document["Region"]
      switch (response.status.code, document["Code"]) {
      case (_, "NoSuchBucket"), (_, "InvalidBucketName"):
        return ArchiveError(
          .invalidLocation,
          "the bucket of \(location) does not exist at \(scheme)://\(host); create it, or check "
            + "its name and AWS_ENDPOINT_URL")
      case (300...400, _) where ![nil, "", signer.region].contains(region):
        return ArchiveError(
          .invalidLocation,
          "the bucket of \(location) is not in the region \(signer.region); set AWS_REGION to "
            + signer.redact(region!))
      case (_, "RequestTimeTooSkewed"):
        return denied("synchronize the clocks of this host and the service")
      case (_, "ExpiredToken"), (_, "InvalidToken"), (_, "InvalidTokenId"):
        return denied("renew AWS_SESSION_TOKEN and its keys, and restart the process")
      case (_, "InvalidAccessKeyId"), (_, "SignatureDoesNotMatch"):
        return denied("check AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")
      case (401, _), (403, _):
        return denied("check the credentials and their permissions for the bucket")
      default: return unavailable("\(problem); check the endpoint and the bucket's settings")
      }
    }
  }
#endif
