import Dispatch
package import LogBuffers
public import LogFormat
import Synchronization

// The public operations. Each one runs its blocking counterpart on a dispatch queue.
extension Archive {
  /// Returns the catalog of every history in the archive. It has several only after a fork.
  public func catalogs() async throws -> [ArchiveCatalog] {
    try await offload { try $0.catalogs() }
  }

  /// Returns the catalog of a history, which by default is the only one that is not abandoned.
  ///
  /// - Throws: `ArchiveError` with the code `empty` if there are no objects, `forked` if there are
  ///   several histories to choose from, or `foreign` if the history does not exist.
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

  /// Returns the index of the last entry that was written at or before `time`.
  ///
  /// - Throws: `ArchiveError` with the code `notRestorable` and a `nearestIndex` unless the next entry
  ///   is archived, as proof that nothing is missing, or if a corrected clock has made `time`
  ///   ambiguous.
  public func index(at time: LogTime, in catalog: ArchiveCatalog) async throws -> LogIndex {
    try await offload { try $0.index(at: time, in: catalog) }
  }

  /// Reads every object of a history, and proves that all of its restore points can be restored.
  ///
  /// - Returns: The catalog without the objects that were pruned in the meantime.
  /// - Throws: `ArchiveError` if an object is corrupt or the last index cannot be restored, and as
  ///   for `catalog(_:)`.
  @discardableResult
  public func verify(_ history: ArchiveHistory? = nil) async throws -> ArchiveCatalog {
    try await offload {
      var catalog = try $0.catalog(history)
      if let damage = try $0.verify(&catalog).first { throw damage }
      return catalog
    }
  }

  /// Gives up one side of a fork. It no longer causes errors unless it grows, and can be restored by
  /// its ID until the retention of the remaining history prunes it.
  ///
  /// - Throws: `ArchiveError` with the code `foreign` if the history is unknown or the only one.
  public func abandon(_ history: ArchiveHistory) async throws {
    try await offload { try $0.abandon(history) }
  }

  /// Runs blocking work outside the cooperative thread pool. If the task is cancelled, the work
  /// fails at its next request to the store, and this method throws `CancellationError`.
  package func offload<Value: Sendable>(_ body: @escaping @Sendable (Archive) throws -> Value)
    async throws -> Value
  {
    let store = SupervisedStore(store)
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
          let entries = try archive.nextBatch(&cursor)?.entries ?? []
          return (entries[...], cursor)
        }
      }
      return buffer.popFirst()
    }
  }
}

/// Forwards requests to another store until it is cancelled, and counts their progress.
package final class SupervisedStore: ArchiveStore {
  private let base: any ArchiveStore
  private let isCancelled = Atomic(false)
  private let stepCount = Atomic(0)

  package init(_ base: any ArchiveStore) { self.base = base }

  package var location: String { base.location }
  /// Increases with each request, uploaded chunk and listed object.
  package var steps: Int { stepCount.load(ordering: .relaxed) }

  package func cancel() { isCancelled.store(true, ordering: .relaxed) }

  package func put(_ name: String, size: Int, chunks: () throws -> Bytes?) throws {
    try step { try base.put(name, size: size) { try step(chunks) } }
  }

  package func get(_ name: String, range: Range<Int>) throws -> Bytes? {
    try step { try base.get(name, range: range) }
  }

  package func list(_ visit: (String, Int) throws -> Void) throws {
    try step { try base.list { name, size in try step { try visit(name, size) } } }
  }

  package func delete(_ name: String) throws { try step { try base.delete(name) } }

  private func step<Value>(_ body: () throws -> Value) throws -> Value {
    if isCancelled.load(ordering: .relaxed) { throw ArchiveError(.unreachable, "cancelled") }
    stepCount.wrappingAdd(1, ordering: .relaxed)
    return try body()
  }
}
