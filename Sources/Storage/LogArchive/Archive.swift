import LogBuffers
package import LogFormat
import LogIO
package import LogRecovery

/// The backups of one cluster or standalone log: snapshots and committed entries in a store.
///
/// The operations run outside Swift's cooperative thread pool. If their task is cancelled, they throw
/// `CancellationError` after the current request. See `Docs/Internals/Archive.md` for the format.
///
/// Invariants:
/// - Objects are immutable, and overlapping objects of a history contain the same entries. Writers
///   therefore need no coordination.
/// - There is no index object. The catalog is derived from the names of the objects.
public struct Archive: Sendable {
  /// The payload size at which writers should end an object of entries.
  package static let objectBytes = 4 << 20
  /// The largest valid object of entries, which bounds the memory of a reader.
  private static let objectBytesMax = 4 * Layout.entryBytesMax
  /// These bound the memory of a listing.
  private static let (objectCountMax, partialCountMax) = (4_000_000, 1000)

  /// The store that holds the objects.
  public let store: any ArchiveStore

  /// Creates an archive in any store.
  public init(store: any ArchiveStore) { self.store = store }

  /// Creates an archive at a path, a `file:///` URL or an `s3://` URL, without accessing it.
  ///
  /// S3 requires the `S3` package trait, and takes its settings from the `AWS_` variables.
  ///
  /// - Throws: `ArchiveError` with the code `invalidLocation` for any other URL.
  public init(url: String) throws(ArchiveError) {
    if url.hasPrefix("s3://") {
      #if S3
        self.init(store: try S3ArchiveStore(url: url))
        return
      #else
        throw ArchiveError(
          .invalidLocation,
          "this program was built without support for s3:// locations; rebuild it with "
            + "`--traits S3`, or enable the trait S3 of the dependency")
      #endif
    }
    let path = url.hasPrefix("file:///") ? String(url.dropFirst("file://".count)) : url
    // A mistyped URL or an scp location must not silently become a local directory.
    let scheme = path.prefix { $0 != ":" && $0 != "/" }
    guard !path.isEmpty, !path.dropFirst(scheme.count).hasPrefix(":") else {
      // The rest of the URL may contain credentials.
      let slashes = path.dropFirst(scheme.count + 1).prefix { $0 == "/" }
      let problem =
        path.isEmpty ? "is empty" : "starts with \(scheme):\(slashes), which is not supported"
      throw ArchiveError(
        .invalidLocation,
        "the archive location \(problem); use a directory, a file:/// URL or an s3:// URL")
    }
    self.init(store: DirectoryArchiveStore(path: path))
  }

  // MARK: Listing

  /// Returns the objects of each cluster or log.
  func listings() throws(ArchiveError) -> [ArchiveHistory: ArchiveListing] {
    do {
      let listings = try listOnce()
      if listings.values.allSatisfy({ $0.liveTips.count <= 1 }) { return listings }
    }
    // A listing is not atomic. It can show a new epoch's entries, but not the link written before.
    return try listOnce()
  }

  private func listOnce() throws(ArchiveError) -> [ArchiveHistory: ArchiveListing] {
    var (listings, count, partialCount) = ([ArchiveHistory: ArchiveListing](), 0, 0)
    try request {
      try store.list { name, size in
        let isPartial = name.hasSuffix(DirectoryArchiveStore.partialSuffix)
        let intended = isPartial ? String(name.prefix { $0 != "." }) : name
        guard let object = ArchiveObject(name: intended, size: size) else {
          guard ArchiveHistory.isOldDirectory(name.prefix { $0 != "/" }) else { return }
          throw ArchiveError(
            .unsupported,
            "\(store.location) has an old, unsupported format; read it with the version that wrote "
              + "it, and use a new location for new backups")
        }
        let group = object.history.with(epoch: 0)
        if !isPartial {
          count += 1
          listings[group, default: .init()].objects.append(object)
        } else if partialCount < Self.partialCountMax {
          partialCount += 1
          listings[group, default: .init()].partials.append((name, object.times.upperBound))
        }
        guard count > Self.objectCountMax else { return }
        throw ArchiveError(
          .unreachable,
          "\(store.location) has more than \(Self.objectCountMax) objects; move the entries before "
            + "a recent snapshot elsewhere, and use a shorter retention")
      }
    }
    for group in Array(listings.keys) {
      listings[group]!.objects.sort(by: ArchiveObject.areOrdered)
    }
    return listings
  }

  /// Returns the catalog of every history in the archive.
  package func catalogs() throws(ArchiveError) -> [ArchiveCatalog] {
    try listings().sorted { $0.key.group < $1.key.group }.flatMap { group, listing in
      listing.tips.map {
        ArchiveCatalog(group.with(epoch: $0.epoch), in: listing, isAbandoned: $0.isAbandoned)
      }
    }
  }

  /// Returns the catalog of a history, which by default is the only one that is not abandoned.
  package func catalog(_ history: ArchiveHistory? = nil) throws(ArchiveError) -> ArchiveCatalog {
    try select(history, from: catalogs())
  }

  package func select(_ history: ArchiveHistory?, from all: [ArchiveCatalog]) throws(ArchiveError)
    -> ArchiveCatalog
  {
    guard let first = all.first else {
      throw ArchiveError(
        .empty,
        "\(store.location) contains no archive; use exactly the location that the backups were "
          + "written to, without the subdirectory of a cluster or log")
    }
    let matches = all.filter { history == nil ? !$0.isAbandoned : $0.history == history }
    if matches.count == 1 { return matches[0] }
    let choices = (matches.isEmpty ? all : matches).map(\.description).joined(separator: ", ")
    let (code, problem): (ArchiveError.Code, String) =
      if let history, matches.isEmpty {
        (.foreign, "has no history \(history)")
      } else if all.contains(where: { $0.history.group != first.history.group }) {
        (.foreign, "belongs to several clusters or logs")
      } else {
        (.forked, "has a fork, because a log was copied, rolled back or truncated")
      }
    throw ArchiveError(code, "\(store.location) \(problem); choose with --history: \(choices)")
  }

  /// Gives up one side of a fork, so that it no longer causes errors and expires with the other.
  package func abandon(_ history: ArchiveHistory) throws(ArchiveError) {
    let catalog = try catalog(history)
    let tips = catalog.listing.liveTips
    guard let tip = tips.first(where: { $0.epoch == catalog.history.epoch }) else { return }
    guard tips.count > 1 else {
      throw ArchiveError(
        .foreign,
        "\(history) is the only history that is not abandoned; to resume another one, "
          + "first write to its log and back that up")
    }
    let mark = ArchiveObject(.abandoned, of: catalog.history, at: tip.lastIndex)
    try request { try store.put(mark.name, size: 0) { nil } }
  }

  // MARK: Reading

  /// A position in a range of entries, with the unread batches of the current object.
  package struct Cursor: Sendable {
    let catalog: ArchiveCatalog
    let last: LogIndex
    var next: LogIndex
    var loaded: (object: ArchiveObject, batches: ArraySlice<Batch>)?

    package init(_ range: ClosedRange<LogIndex>, in catalog: ArchiveCatalog) {
      (self.catalog, next, last) = (catalog, range.lowerBound, range.upperBound)
    }
  }

  /// Returns the verified entries of the next batch, or `nil` at the end of the range.
  package func nextBatch(_ cursor: inout Cursor) throws(ArchiveError) -> BatchMerger.Source? {
    guard cursor.next <= cursor.last else { return nil }
    if cursor.loaded.map({ cursor.catalog.indices(of: $0.object).contains(cursor.next) }) != true {
      cursor.loaded = nil
      let (object, batches) = try batches(containing: cursor.next, in: cursor.catalog)
      cursor.loaded = (object, batches.drop { $0.header.lastIndex < cursor.next })
    }
    let (object, batch) = (cursor.loaded!.object, cursor.loaded!.batches.removeFirst())
    let end = cursor.catalog.indices(of: object).upperBound - 1
    let range = cursor.next...min(cursor.last, batch.header.lastIndex, end)
    cursor.next = range.upperBound + 1
    return try decoding(object) { (try batch.entries(in: range), batch.header.bodyBytes) }
  }

  /// Passes the entries in `range` to `visit`, one batch at a time, until it returns `false`.
  package func read(
    _ range: ClosedRange<LogIndex>, in catalog: ArchiveCatalog, _ visit: ([Entry]) throws -> Bool
  ) throws {
    var cursor = Cursor(range, in: catalog)
    while let entries = try nextBatch(&cursor)?.entries, try visit(entries) {}
  }

  /// Reads every object of a history with the code that restores it, and excludes the damaged ones
  /// from `catalog`.
  ///
  /// - Returns: The damage, and an error if the last index is not a restore point without it.
  package func verify(_ catalog: inout ArchiveCatalog, progress: (Int) -> Void = { _ in })
    throws(ArchiveError) -> [ArchiveError]
  {
    var errors: [ArchiveError] = []
    for object in catalog.objects {
      do {
        try verify(object)
      } catch  where error.object != nil {
        errors.append(error)
      }
      progress(object.size)
    }
    catalog.markDamaged(errors.compactMap(\.object))
    // An object that was listed and no longer exists has been pruned.
    errors.removeAll { $0.code == .missing }
    guard errors.isEmpty, catalog.base(for: catalog.lastIndex) == nil else { return errors }
    let reason = catalog.obstacle(to: catalog.lastIndex).reason
    return [ArchiveError(.missing, "index \(catalog.lastIndex) cannot be restored: \(reason)")]
  }

  /// Reads an object completely and verifies every checksum in it.
  package func verify(_ object: ArchiveObject) throws(ArchiveError) {
    try decoding(object) {
      switch object.kind {
      case .entries: for batch in try batches(of: object) { try batch.verify() }
      case .snapshot: try snapshot(object).verify()
      case .start, .epoch, .abandoned: break
      }
    }
  }

  /// Opens a snapshot object. Read its blocks inside `decoding`.
  package func snapshot(_ object: ArchiveObject) throws(ArchiveError) -> SnapshotContent {
    try decoding(object) {
      var content = try SnapshotContent(fileBytes: object.size) { count, offset in
        try get(object, offset..<offset + count)
      }
      // Each read from a remote store costs a round trip.
      content.windowBytes = 8 << 20
      guard content.header.group == object.history.group, content.header.position == object.last,
        content.footer.digest == object.checksum,
        !object.history.isCluster || content.header.boundary == object.previous
      else { throw FormatError(.inconsistent, "the snapshot does not match its name") }
      return content
    }
  }

  /// Runs `body`, and attributes any decoding error to `object`.
  package func decoding<Value>(_ object: ArchiveObject, _ body: () throws -> Value)
    throws(ArchiveError) -> Value
  {
    do {
      return try body()
    } catch let error as ArchiveError {
      throw error
    } catch {
      let path = "\(store.location)/\(object.name)"
      guard (error as? FormatError)?.code != .unsupported else {
        throw ArchiveError(
          .unsupported, "\(path): \(error); read it with the version that wrote it")
      }
      throw ArchiveError(.corrupt, "\(path) is corrupt: \(error)", object: object)
    }
  }

  /// Returns the first intact object that contains the entry at `index`.
  private func batches(containing index: LogIndex, in catalog: ArchiveCatalog)
    throws(ArchiveError) -> (ArchiveObject, [Batch])
  {
    var failure = ArchiveError(.missing, "\(store.location) does not contain entry \(index)")
    for object in catalog.objects(containing: index) {
      do {
        return (object, try decoding(object) { try batches(of: object) })
      } catch  where error.object != nil {
        failure = error
      }
    }
    throw failure
  }

  package func batches(of object: ArchiveObject) throws -> [Batch] {
    guard object.size <= Self.objectBytesMax else {
      throw FormatError(.outOfRange, "\(object.size) bytes exceed the size limit of an object")
    }
    var rest = try get(object, 0..<object.size)
    guard CRC32C.checksum(rest.span) == object.checksum else {
      throw FormatError(.badChecksum, "the contents do not match the checksum in the name")
    }
    var batches: [Batch] = []
    var last = object.previous.index
    while !rest.isEmpty {
      let batch = try Batch(rest)
      guard batch.header.group == object.history.group, batch.header.firstIndex == last + 1 else {
        break
      }
      batches.append(batch)
      last = batch.header.lastIndex
      rest = rest[batch.bytes.count..<rest.count]
    }
    guard rest.isEmpty, last == object.last.index else {
      throw FormatError(.inconsistent, "the entries do not match the name")
    }
    return batches
  }

  private func get(_ object: ArchiveObject, _ range: Range<Int>) throws(ArchiveError) -> Bytes {
    let path = "\(store.location)/\(object.name)"
    let bytes = try request {
      do {
        return try store.get(object.name, range: range)
      } catch let error as StorageError where error.isReadFailure {
        throw ArchiveError(.corrupt, "\(error)", object: object)
      }
    }
    guard let bytes else { throw ArchiveError(.missing, "\(path) is missing", object: object) }
    return bytes
  }

  func request<Value>(_ body: () throws -> Value) throws(ArchiveError) -> Value {
    do {
      return try body()
    } catch {
      if let error = error as? ArchiveError { throw error }
      var failure = ArchiveError(
        .unreachable,
        "the archive at \(store.location) is unavailable: \(error); check the location, its "
          + "permissions and its free space")
      failure.isOutOfSpace = (error as? StorageError)?.isOutOfSpace == true
      throw failure
    }
  }
}
