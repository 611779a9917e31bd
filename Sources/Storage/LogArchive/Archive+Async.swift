import Dispatch
import LogBuffers
public import LogFormat
import Synchronization

// The public operations. Each one runs its blocking counterpart on a dispatch queue.
extension Archive {
  /// Copies the newest snapshot and the committed entries of a cluster member or a standalone log,
  /// except for those that the archive already has.
  ///
  /// The log may be in use by any process. It is neither locked nor modified. An interrupted backup
  /// leaves the archive valid, and the next one resumes it.
  ///
  /// - Parameters:
  ///   - path: The data directory.
  ///   - progress: Called on another thread with the completed fraction, from 0 through 1.
  /// - Throws: `ArchiveError` for a problem with the archive. `LogError` or `StorageError` if
  ///   the data directory is damaged or unreadable.
  @discardableResult
  public func backUp(
    dataDirectory path: String, progress: @escaping @Sendable (Double) -> Void = { _ in }
  ) async throws -> Backup {
    try await offload { try $0.backUp(dataDirectory: path, progress: progress) }
  }

  /// Returns the catalog of every history in the archive, ordered by history.
  public func catalogs() async throws -> [ArchiveCatalog] {
    try await offload { try $0.catalogs() }
  }

  /// Returns the catalog of a history, which by default is the newest one.
  ///
  /// - Throws: `ArchiveError` with the code `empty` if there are no objects, or `foreign` if the
  ///   history does not exist or the default is ambiguous.
  public func catalog(_ history: ArchiveHistory? = nil) async throws -> ArchiveCatalog {
    try await offload { try $0.catalog(history) }
  }

  /// Returns the archived entries in `range`, which are verified as they are read.
  ///
  /// The sequence holds one object of about 4 MiB in memory. It throws `ArchiveError` with the code
  /// `missing` or `corrupt` at the first entry of which the archive has no intact copy.
  public func entries(_ range: ClosedRange<LogIndex>, in catalog: ArchiveCatalog) -> Entries {
    Entries(archive: self, cursor: Cursor(range, in: catalog))
  }

  /// Returns the index of the last archived entry that was written at or before `time`.
  ///
  /// Without `timestamp`, the result is the last entry that had been archived by then, so its
  /// resolution is the interval between uploads.
  ///
  /// - Parameters:
  ///   - time: Milliseconds since the Unix epoch.
  ///   - catalog: The catalog of the history to search.
  ///   - timestamp: Returns the time that an entry records, or `nil` if it records none. The search
  ///     ends before the first entry with a later time.
  /// - Throws: `ArchiveError` with the code `notRestorable` if the archive does not cover `time`.
  public func index(
    at time: UInt64, in catalog: ArchiveCatalog, timestamp: (@Sendable (Entry) -> UInt64?)? = nil
  ) async throws -> LogIndex {
    try await offload { try $0.index(at: time, in: catalog, timestamp: timestamp) }
  }

  /// Reads an object completely and verifies every checksum in it.
  ///
  /// - Throws: `ArchiveError` if the object is missing, corrupt or cannot be read.
  public func verify(_ object: ArchiveObject) async throws {
    try await offload { try $0.verify(object) }
  }

  /// Deletes the objects that no restore point at or after `time` needs.
  ///
  /// - Parameters:
  ///   - history: The history to prune. The default is the newest one.
  ///   - time: Milliseconds since the Unix epoch.
  /// - Returns: The catalog of the remaining objects.
  @discardableResult
  public func prune(_ history: ArchiveHistory? = nil, before time: UInt64) async throws
    -> ArchiveCatalog
  {
    try await offload {
      var catalog = try $0.catalog(history)
      try $0.prune(&catalog, before: time)
      return catalog
    }
  }

  /// Runs blocking work outside the cooperative thread pool. If the task is cancelled, the work
  /// fails at its next request to the store, and this method throws `CancellationError`.
  package func offload<Value: Sendable>(_ body: @escaping @Sendable (Archive) throws -> Value)
    async throws -> Value
  {
    let store = CancellableStore(store)
    let result = await withTaskCancellationHandler {
      await withCheckedContinuation { continuation in
        DispatchQueue(label: "raftlog.archive").async {
          continuation.resume(returning: Result { try body(Archive(store: store)) })
        }
      }
    } onCancel: {
      store.cancel()
    }
    if case .failure = result { try Task.checkCancellation() }
    return try result.get()
  }

  /// A range of archived entries. See `Archive.entries(_:in:)`.
  public struct Entries: AsyncSequence, AsyncIteratorProtocol, Sendable {
    fileprivate let archive: Archive
    fileprivate var cursor: Cursor
    fileprivate var buffer: ArraySlice<Entry> = []

    /// Returns an iterator, which starts at the first entry of the range.
    public func makeAsyncIterator() -> Self { self }

    /// Returns the next entry, or `nil` after the last one.
    public mutating func next() async throws -> Entry? {
      if buffer.isEmpty {
        (buffer, cursor) = try await archive.offload { [cursor] archive in
          var cursor = cursor
          let entries = try archive.nextBatch(&cursor) ?? []
          return (entries[...], cursor)
        }
      }
      return buffer.popFirst()
    }
  }
}

/// Forwards requests to another store until it is cancelled.
private final class CancellableStore: ArchiveStore {
  private let base: any ArchiveStore
  private let isCancelled = Atomic(false)

  init(_ base: any ArchiveStore) { self.base = base }

  var location: String { base.location }

  func cancel() { isCancelled.store(true, ordering: .relaxed) }

  func put(_ name: String, size: Int, chunks: () throws -> Bytes?) throws {
    try unlessCancelled { try base.put(name, size: size) { try unlessCancelled(chunks) } }
  }

  func get(_ name: String, range: Range<Int>) throws -> Bytes? {
    try unlessCancelled { try base.get(name, range: range) }
  }

  func list() throws -> [String: Int] { try unlessCancelled(base.list) }

  func delete(_ name: String) throws { try unlessCancelled { try base.delete(name) } }

  private func unlessCancelled<Value>(_ body: () throws -> Value) throws -> Value {
    if isCancelled.load(ordering: .relaxed) { throw ArchiveError(.unreachable, "cancelled") }
    return try body()
  }
}
