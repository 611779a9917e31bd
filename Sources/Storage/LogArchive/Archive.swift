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
  private static let batchBytes = 256 << 10
  private static let chunkBytes = 1 << 20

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

  /// Returns the catalog of every history in the archive, ordered by history.
  package func catalogs() throws(ArchiveError) -> [ArchiveCatalog] {
    let objects = try request(store.list).compactMap { ArchiveObject(name: $0, size: $1) }
    return Dictionary(grouping: objects, by: \.history).map(ArchiveCatalog.init)
      .sorted { $0.history < $1.history }
  }

  /// Returns the catalog of a history, which by default is the newest one.
  package func catalog(_ history: ArchiveHistory? = nil) throws(ArchiveError) -> ArchiveCatalog {
    let all = try catalogs()
    guard let newest = all.last else {
      throw ArchiveError(
        .empty,
        "\(store.location) contains no archive; use exactly the location that the backups were "
          + "written to, without the subdirectory of a history")
    }
    if history == nil, all[0].history.group == newest.history.group { return newest }
    if let catalog = all.first(where: { $0.history == history }) { return catalog }
    let problem = history.map { "has no history \($0)" } ?? "belongs to several clusters or logs"
    throw ArchiveError(
      .foreign,
      "\(store.location) \(problem); select one of these histories: "
        + all.map(\.history.description).joined(separator: ", "))
  }

  /// Returns the newest catalog of `group`, which is empty if the archive is new.
  ///
  /// - Throws: `ArchiveError` with the code `foreign` if the archive belongs to another group.
  package func catalog(writingAs group: UID) throws(ArchiveError) -> ArchiveCatalog {
    let all = try catalogs()
    if let catalog = all.last(where: { $0.history.group == group }) { return catalog }
    guard let other = all.first else {
      return ArchiveCatalog(history: ArchiveHistory(group: group))
    }
    throw ArchiveError(
      .foreign,
      "\(store.location) is the archive of another cluster or log (\(other.history.group), not "
        + "\(group)); use a new location, as is also required after a restore")
  }

  /// Returns whether the store has `object`.
  package func contains(_ object: ArchiveObject) throws(ArchiveError) -> Bool {
    try request { try store.get(object.name, range: 0..<0) } != nil
  }

  // MARK: Writing

  /// Stores one or more consecutive committed entries as one object.
  package func put(_ entries: [Entry], in history: ArchiveHistory, time: UInt64)
    throws(ArchiveError) -> ArchiveObject
  {
    var batches: [Bytes] = []
    var rest = entries[...]
    while let first = rest.first {
      var builder = BatchBuilder(group: history.group, firstIndex: first.index)
      while let entry = rest.first,
        builder.fits(
          payload: entry.payload.count, term: entry.term, time: entry.time, limit: Self.batchBytes)
      {
        builder.append(entry)
        rest.removeFirst()
      }
      batches.append(builder.finish(.automatic).body)
    }
    let last = entries[entries.count - 1]
    let object = ArchiveObject(
      history: history, kind: .entries, previous: LogPosition(index: entries[0].index - 1),
      last: LogPosition(term: last.term, index: last.index), time: time,
      checksum: batches.reduce(0) { CRC32C.extend($0, with: $1.span) },
      size: batches.reduce(0) { $0 + $1.count })
    var chunks = batches.makeIterator()
    try request { try store.put(object.name, size: object.size) { chunks.next() } }
    return object
  }

  /// Stores a snapshot file, which is verified as it is read.
  ///
  /// - Parameters:
  ///   - snapshot: The open file.
  ///   - boundary: The entry after which a log that is restored from this snapshot starts.
  ///   - history: The history to add the snapshot to.
  ///   - time: The current time in milliseconds since the Unix epoch.
  ///   - progress: Called with the size of each chunk.
  /// - Throws: `ArchiveError`, or `FormatError` or `StorageError` if the file cannot be read.
  package func put(
    _ snapshot: SnapshotContent, boundary: LogPosition, in history: ArchiveHistory, time: UInt64,
    progress: (Int) -> Void = { _ in }
  ) throws -> ArchiveObject {
    let object = ArchiveObject(
      history: history, kind: .snapshot, previous: boundary, last: snapshot.header.position,
      time: time, checksum: snapshot.footer.digest, size: snapshot.fileBytes)
    var (offset, digest) = (0, UInt32(0))
    var readFailure: (any Error)?
    func nextChunk() throws -> Bytes? {
      let count = min(Self.chunkBytes, snapshot.footer.offset - offset)
      guard count > 0 else {
        guard digest == object.checksum else {
          throw FormatError(.badChecksum, "\(snapshot.header.name) does not match its digest")
        }
        defer { offset = object.size }
        return offset < object.size ? snapshot.footer.encoded : nil
      }
      let chunk = try snapshot.read(count, offset)
      digest = CRC32C.extend(digest, with: chunk.span)
      offset += count
      progress(count)
      return chunk
    }
    do {
      try request {
        try store.put(object.name, size: object.size) {
          do {
            return try nextChunk()
          } catch {
            readFailure = error
            throw error
          }
        }
      }
    } catch {
      throw readFailure ?? error
    }
    return object
  }

  /// Stores the base of a log that has no snapshot and starts after `position`.
  package func putStart(after position: LogPosition, in history: ArchiveHistory, time: UInt64)
    throws(ArchiveError) -> ArchiveObject
  {
    let object = ArchiveObject(
      history: history, kind: .start, previous: position, last: position, time: time, checksum: 0,
      size: 0)
    try request { try store.put(object.name, size: 0) { nil } }
    return object
  }

  /// Deletes the objects that no restore point at or after `time` needs, and updates `catalog`.
  package func prune(_ catalog: inout ArchiveCatalog, before time: UInt64) throws(ArchiveError) {
    try prune(catalog.prunable(before: time), from: &catalog, before: time)
  }

  /// Deletes a prefix of `ArchiveCatalog.prunable(before:)`, and the remains of interrupted puts.
  ///
  /// Nothing is deleted if that would replace a base with one that fails verification.
  package func prune(
    _ objects: [ArchiveObject], from catalog: inout ArchiveCatalog, before time: UInt64
  ) throws(ArchiveError) {
    if objects.contains(where: { $0.kind != .entries }),
      let base = catalog.oldestNeededBase(at: time)
    {
      do {
        try verify(base)
      } catch  where error.code == .corrupt {
        throw ArchiveError(
          .corrupt, "cannot prune, because \(error); delete that file", object: base)
      }
    }
    var attempted: Set<ArchiveObject> = []
    defer { catalog.remove(attempted) }
    for object in objects {
      // A request that fails may still have deleted the object.
      attempted.insert(object)
      try request { try store.delete(object.name) }
    }
    for name in try request(store.list).keys.sorted()
    where name.hasSuffix(DirectoryArchiveStore.partialSuffix) {
      let intended = name.split(separator: ".").dropLast(2).joined(separator: ".")
      guard let object = ArchiveObject(name: intended, size: 0), object.time < time else {
        continue
      }
      try request { try store.delete(name) }
    }
  }

  // MARK: Reading

  /// A position in a range of entries, with the unread batches of the current object.
  struct Cursor {
    let catalog: ArchiveCatalog
    let last: LogIndex
    var next: LogIndex
    var loaded: (object: ArchiveObject, batches: ArraySlice<Batch>)?

    init(_ range: ClosedRange<LogIndex>, in catalog: ArchiveCatalog) {
      (self.catalog, next, last) = (catalog, range.lowerBound, range.upperBound)
    }
  }

  /// Returns the verified entries of the next batch, or `nil` at the end of the range.
  func nextBatch(_ cursor: inout Cursor) throws(ArchiveError) -> [Entry]? {
    guard cursor.next <= cursor.last else { return nil }
    let range = cursor.next...cursor.last
    if cursor.loaded?.batches.isEmpty != false {
      cursor.loaded = nil
      let (object, batches) = try batches(containing: cursor.next, in: cursor.catalog)
      cursor.loaded = (object, batches.drop { $0.header.lastIndex < range.lowerBound })
    }
    let batch = cursor.loaded!.batches.removeFirst()
    cursor.next = batch.header.lastIndex + 1
    return try decoding(cursor.loaded!.object) { try batch.entries(in: range) }
  }

  /// Passes the entries in `range` to `visit`, one batch at a time, until it returns `false`.
  package func read(
    _ range: ClosedRange<LogIndex>, in catalog: ArchiveCatalog, _ visit: ([Entry]) throws -> Bool
  ) throws {
    var cursor = Cursor(range, in: catalog)
    while let entries = try nextBatch(&cursor), try visit(entries) {}
  }

  /// Reads an object completely and verifies every checksum in it.
  package func verify(_ object: ArchiveObject) throws(ArchiveError) {
    try decoding(object) {
      switch object.kind {
      case .entries: for batch in try batches(of: object) { try batch.verify() }
      case .snapshot: try snapshot(object).verify()
      case .start: break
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
        content.footer.digest == object.checksum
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

  private func batches(of object: ArchiveObject) throws -> [Batch] {
    guard object.size <= Self.objectBytesMax else {
      throw FormatError(.outOfRange, "\(object.size) bytes exceed the size limit of an object")
    }
    var rest = try get(object, 0..<object.size)
    guard CRC32C.checksum(rest.span) == object.checksum else {
      throw FormatError(.badChecksum, "the contents do not match the checksum in the name")
    }
    // The checksum of a batch header covered fewer bytes in format 1.
    if rest.count >= 64, (try? Batch(rest)) == nil,
      rest[0..<4].array.reversed().reduce(0, { $0 << 8 | UInt32($1) })
        == CRC32C.checksum(rest.span.extracting(4..<64))
    {
      throw FormatVersion.error(for: "archive", major: 1)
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

  private func request<Value>(_ body: () throws -> Value) throws(ArchiveError) -> Value {
    do {
      return try body()
    } catch {
      throw error as? ArchiveError
        ?? ArchiveError(
          .unreachable,
          "the archive at \(store.location) is unavailable: \(error); check the location, its "
            + "permissions and its free space")
    }
  }
}
