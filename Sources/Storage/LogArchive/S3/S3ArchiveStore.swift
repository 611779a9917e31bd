#if S3
  import AsyncHTTPClient
  public import LogBuffers
  import NIOCore
  import NIOHTTP1

  #if canImport(FoundationEssentials)
    import FoundationEssentials
  #else
    import Foundation
  #endif

  /// An `ArchiveStore` in Amazon S3 or a compatible service. It requires the `S3` package trait.
  ///
  /// Every request has a timeout, and is repeated after a transient failure. The methods throw
  /// `ArchiveError`, whose message never contains credentials.
  public struct S3ArchiveStore: ArchiveStore {
    /// An upload holds one part in memory. S3 requires at least 5 MiB.
    private static let partBytesMin = 8 << 20
    private static let partsMax = 10_000
    private static let pageObjectsMax = 1000
    private static let pageBytesMax = 4 << 20
    private static let pagesMax = 4000
    private static let nameBytesMax = 255
    private static let readBytesMax = 1 << 30

    /// The URL of the bucket and the prefix.
    public let location: String
    /// The start of every key. It is empty or ends with a slash.
    private let prefix: String
    private let client: S3Client

    /// Creates a store without accessing it. The bucket must exist before the first request.
    ///
    /// - Parameters:
    ///   - url: `s3://bucket` or `s3://bucket/prefix`.
    ///   - environment: The `AWS_` variables that `Docs/Guides/Backup.md` lists. Defaults to the
    ///     environment of the process.
    /// - Throws: `ArchiveError` with the code `invalidLocation` if the URL or a variable is invalid.
    public init(url: String, environment: [String: String]? = nil) throws(ArchiveError) {
      let parts = url.dropFirst("s3://".count).split(separator: "/")
      guard url.hasPrefix("s3://"), !url.hasPrefix("s3:///"), let bucket = parts.first,
        S3Client.isPlainName(bucket),
        // The prefix may contain the identity of a hosted group.
        parts.allSatisfy({ S3Client.isPlainName($0.replacing("@", with: "-")) })
      else {
        // The URL may contain credentials.
        throw ArchiveError(
          .invalidLocation,
          "the archive location must be s3://BUCKET/PREFIX, with names of letters, digits, '-', "
            + "'_' and '.'; put credentials in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")
      }
      location = "s3://" + parts.joined(separator: "/")
      prefix = parts.dropFirst().map { "\($0)/" }.joined()
      client = try S3Client(
        bucket: String(bucket), location: location,
        environment: environment ?? ProcessInfo.processInfo.environment)
    }

    /// Uploads an object, in parts if it is larger than 8 MiB. A failed upload is aborted.
    public func put(_ name: String, size: Int, chunks: () throws -> Bytes?) throws {
      let key = prefix + name
      let partBytes = max(Self.partBytesMin, size / Self.partsMax + 1)
      var (part, total) = (ByteBuffer(), 0)
      part.reserveCapacity(min(size, partBytes))
      var uploadID: String?
      var manifest = (xml: "", count: 0)
      func uploadPart() throws {
        let id = try uploadID ?? startUpload(key)
        uploadID = id
        manifest.count += 1
        let tag = try upload(part, to: key, ["partNumber": "\(manifest.count)", "uploadId": id])
        manifest.xml += "<Part><PartNumber>\(manifest.count)</PartNumber><ETag>\(tag)</ETag></Part>"
        part.clear()
      }
      do {
        while var chunk = try chunks() {
          total += chunk.count
          while !chunk.isEmpty {
            if part.readableBytes == partBytes { try uploadPart() }
            let count = min(chunk.count, partBytes - part.readableBytes)
            part.writeBytes(chunk[0..<count].array)
            chunk = chunk[count..<chunk.count]
          }
        }
        guard total == size else {
          throw ArchiveError(.corrupt, "\(name) has \(total) bytes instead of \(size)")
        }
        guard let uploadID else {
          try upload(part, to: key)
          return
        }
        try uploadPart()
        let xml = "<CompleteMultipartUpload>\(manifest.xml)</CompleteMultipartUpload>"
        let response = try client.send(
          .POST, key, query: ["uploadId": uploadID], body: ByteBuffer(string: xml))
        _ = try document("CompleteMultipartUploadResult", in: response)
      } catch {
        if let uploadID {
          _ = try? client.send(.DELETE, key, query: ["uploadId": uploadID], retries: false)
        }
        throw error
      }
    }

    /// Reads part of an object with one request.
    public func get(_ name: String, range: Range<Int>) throws -> Bytes? {
      // HTTP cannot express an empty range.
      let (start, count) = (range.lowerBound, max(range.count, 1))
      let response = try client.send(
        .GET, prefix + name, range: start..<start + count,
        responseBytes: min(count, Self.readBytesMax), accepting: ["NoSuchKey", "InvalidRange"])
      if response.status == .notFound { return nil }
      if response.status == .rangeNotSatisfiable { return Bytes() }
      // A reply with the wrong bytes must not make an intact object appear to be corrupt.
      let body = response.body ?? ByteBuffer()
      let end = start + body.readableBytes
      let (actual, expected) = (response.headers["content-range"], "bytes \(start)-\(end - 1)/")
      guard
        response.status == .ok && start == 0 || actual == ["\(expected)\(end)"]
          || body.readableBytes == count && actual.first?.hasPrefix(expected) == true
      else { throw client.invalidResponse("it does not have the requested range of \(name)") }
      return Bytes(body.readableBytesView.prefix(range.count))
    }

    /// Lists the objects of each history, with one request per 1,000 keys under the prefix.
    public func list(_ visit: (String, Int) throws -> Void) throws {
      var total = 0
      var query = ["list-type": "2", "max-keys": "\(Self.pageObjectsMax)", "prefix": prefix]
      for _ in 0..<Self.pagesMax {
        let response = try client.send(.GET, "", query: query, responseBytes: Self.pageBytesMax)
        let page = try document("ListBucketResult", in: response)
        let (keys, lengths) = (page.values("Key"), page.values("Size").compactMap { Int($0) })
        guard keys.count == lengths.count, keys.count <= Self.pageObjectsMax else {
          throw client.invalidResponse("the listing has \(keys.count) keys, \(lengths.count) sizes")
        }
        for (key, size) in zip(keys, lengths) where key.hasPrefix(prefix) {
          // Callers add the sizes.
          guard (0..<Int.max / 2 - total).contains(size) else {
            throw client.invalidResponse("the listing has an object of \(size) bytes")
          }
          total += size
          let name = String(key.dropFirst(prefix.count))
          if name.utf8.count <= Self.nameBytesMax { try visit(name, size) }
        }
        if page["IsTruncated"] == "false" { return }
        guard let token = page["NextContinuationToken"],
          query.updateValue(token, forKey: "continuation-token") != token
        else { throw client.invalidResponse("the listing is incomplete and does not continue") }
      }
      throw ArchiveError(
        .unreachable,
        "the listing of \(location) exceeds \(Self.pagesMax) pages; use a prefix that holds only "
          + "the archive, and a shorter retention")
    }

    /// Deletes an object. A bucket with versioning keeps its contents.
    public func delete(_ name: String) throws {
      _ = try client.send(.DELETE, prefix + name, accepting: ["NoSuchKey"])
    }

    /// Starts a multipart upload and returns its ID.
    private func startUpload(_ key: String) throws -> String {
      let response = try client.send(.POST, key, query: ["uploads": ""])
      guard let id = try document("InitiateMultipartUploadResult", in: response)["UploadId"] else {
        throw client.invalidResponse("it has no upload ID")
      }
      return id
    }

    /// Uploads an object or a part, and returns its entity tag.
    @discardableResult
    private func upload(_ body: ByteBuffer, to key: String, _ query: [String: String] = [:]) throws
      -> String
    {
      let tag = try client.send(.PUT, key, query: query, body: body).headers.first(name: "etag")
      guard let tag, tag.utf8.count <= Self.nameBytesMax else {
        throw client.invalidResponse("it does not confirm the upload")
      }
      return tag
    }

    private func document(_ root: String, in response: HTTPClient.Response) throws -> S3Document {
      let document = S3Document(response.body)
      guard document.root == root else { throw client.invalidResponse("it is not a \(root)") }
      return document
    }
  }
#endif
