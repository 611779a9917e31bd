public import LogArchive
import LogBuffers
public import LogFormat
package import LogIO
import LogRecovery
import LogStorage
import RaftNode

/// Creates a single-node cluster or a standalone log from an archive.
///
/// The new log has a new group ID, and its entries have their original indices. Start a restored
/// node with its own ID and address as the only peer, and with an empty database if it has a
/// `PersistentStateMachine`.
public struct Restore: Sendable {
  /// The last entry to restore. Defaults to the last archived entry.
  public var index: LogIndex
  /// The ID of the new cluster's only node. A standalone log ignores it.
  public var id: NodeID = 1
  /// The address, as `host:port`, at which future peers can reach that node.
  public var address = "127.0.0.1:7001"
  /// The `NodeConfiguration.clusterName` with which that node will run. An archive does not record
  /// the name of its cluster.
  public var clusterName: String?
  /// Whether a standalone log omits the entries that were trimmed at the time of its last backup.
  ///
  /// A trim has no index, so by default a restore undoes it, and can be larger than the original.
  public var skipsTrimmedEntries = false
  /// The time that `index` stands for.
  package var time: LogTime?

  private var archive: Archive
  private let catalog: ArchiveCatalog

  /// Prepares to restore the history that `catalog` describes.
  public init(from archive: Archive, catalog: ArchiveCatalog) {
    (self.archive, self.catalog, index) = (archive, catalog, catalog.lastIndex)
  }

  /// Writes the data directory.
  ///
  /// All data is verified. If an object is damaged, the restore uses other objects that lead to the
  /// same index, if there are any. After a failure, a cancellation or a crash, the directory cannot
  /// be opened as a log, and a restore into it can be repeated.
  ///
  /// - Parameters:
  ///   - path: A directory that is empty or does not exist.
  ///   - progress: Called on another thread with the completed fraction, from 0 through 1.
  /// - Returns: The new group ID.
  /// - Throws: `ArchiveError`, with `nearestIndex` if `index` cannot be restored. `LogError` or
  ///   `StorageError` if the directory cannot be written. `NodeError` if `clusterName` is invalid,
  ///   and `ReplicatedLogError` if `id` or `address` is.
  @discardableResult
  public func run(
    dataDirectory path: String, progress: @escaping @Sendable (Double) -> Void = { _ in }
  ) async throws -> UID {
    try await archive.offload { archive in
      var restore = self
      restore.archive = archive
      return try restore.run(dataDirectory: path, progress: progress)
    }
  }

  /// Writes the data directory, blocking the calling thread.
  package func run(dataDirectory path: String, progress: @escaping (Double) -> Void) throws -> UID {
    _ = try findBase(in: catalog)
    if catalog.history.isCluster { _ = try PeerAddress(id, at: address) }
    let target = try StagedDirectory(path: path)
    return try run(seed: .random(in: 0 ... .max), usesThreads: true, progress: progress) {
      try target.publish($0)
    }
  }

  /// Restores into the empty directory that `attempt` supplies, again after each damaged object.
  package func run(
    seed: UInt64, usesThreads: Bool = false, progress: @escaping (Double) -> Void = { _ in },
    attempt: ((any StorageDirectory) throws -> UID) throws -> UID
  ) throws -> UID {
    var catalog = catalog
    var base = try findBase(in: catalog)
    while true {
      do {
        return try attempt {
          try write(
            from: base, catalog, in: $0, seed: seed, usesThreads: usesThreads, progress: progress)
        }
      } catch {
        guard let error = error as? ArchiveError, let object = error.object else { throw error }
        catalog.markDamaged([object])
        base = try findBase(in: catalog, after: error)
      }
    }
  }

  private func findBase(in catalog: ArchiveCatalog, after cause: ArchiveError? = nil)
    throws(ArchiveError) -> ArchiveObject
  {
    if let base = catalog.base(for: index, skipsTrimmedEntries: skipsTrimmedEntries) {
      // Unlike another snapshot, a later start gives another result.
      if base.kind == .start, !skipsTrimmedEntries,
        let object = cause?.object
          ?? catalog.objects.first(where: { $0.kind == .entries && $0.size == 0 }),
        !catalog.missingEntries(in: object.indices.clamped(to: 0..<base.indices.lowerBound)).isEmpty
      {
        throw ArchiveError(
          cause?.code ?? .corrupt,
          "cannot restore the trimmed entries through \(base.previous.index): "
            + "\(cause?.message ?? "\(object.name) is empty"); omit them with --skip-trimmed, and "
            + "read the intact ones with `walinspect dump`", object: object)
      }
      guard let time, base.kind == .start, base.last.index == index
      else { return base }
      let reason =
        "the entries through \(base.previous.index) cannot be restored, and may have been "
        + "trimmed only later"
      throw catalog.failure(.notRestorable, "cannot restore to \(time): \(reason)", near: index)
    }
    let (code, reason) = cause.map { ($0.code, $0.message) } ?? catalog.obstacle(to: index)
    throw catalog.failure(code, "cannot restore to index \(index): \(reason)", near: index)
  }

  private func write(
    from base: ArchiveObject, _ catalog: ArchiveCatalog, in directory: any StorageDirectory,
    seed: UInt64, usesThreads: Bool, progress: (Double) -> Void
  ) throws -> UID {
    let snapshot = base.kind == .snapshot ? try archive.snapshot(base) : nil
    let name = try clusterName.map(ClusterName.init(validating:))
    var options = EngineOptions()
    options.entryBytesMax = Layout.entryBytesMax
    let range = base.indices.lowerBound..<index + 1
    let entryBytes = catalog.objects.lazy.filter {
      $0.kind == .entries && $0.indices.overlaps(range)
    }
    .reduce(0) { $0 + Double($1.size) }
    var log = try NewLog(
      in: directory, after: base.previous, time: snapshot?.header.time, term: catalog.lastTerm,
      recovering: (.archive, index),
      as: catalog.history.isCluster ? (id: id, address: address, clusterName: name) : nil,
      options: options, seed: seed,
      reporter: StorageReporter(nil))

    let logShare = entryBytes / max(entryBytes + Double(base.size), 1)
    if !range.isEmpty {
      // Reading, compressing and writing take about equally long.
      var encoder = log.encoder
      let writing = PipelineStage<Batch>(usesThread: usesThreads) { try log.append($0) }
      defer { writing.wait() }
      let encoding = PipelineStage<BatchMerger.Source>(usesThread: usesThreads) {
        for batch in encoder.add($0) { try writing.send(batch, bytes: batch.bytes.count) }
      }
      defer { encoding.wait() }
      var cursor = Archive.Cursor(ClosedRange(range), in: catalog)
      while let (entries, storedBytes) = try archive.nextBatch(&cursor) {
        let bytes = entries.reduce(0) { $0 + $1.payload.count + MemoryLayout<Entry>.stride }
        try encoding.send((entries, storedBytes), bytes: bytes)
        progress(logShare * Double(entries[0].index - range.lowerBound) / Double(range.count))
      }
      try encoding.finish()
      try writing.finish()
      log.encoder = encoder
    }
    try log.close()

    if let snapshot {
      var state = snapshot.state
      let (header, total) = (snapshot.header, Double(max(state.remaining, 1)))
      try log.copySnapshot(header) {
        progress(1 - (1 - logShare) * Double(state.remaining) / total)
        return try archive.decoding(base) { try state.next() }
      }
    }
    let hasEarlierBase = (1..<max(index, 1)).contains(base.last.index)
    try log.requireSpace(
      snapshotBytes: base.size,
      alternative: hasEarlierBase
        ? ", or give up the entries after the snapshot at index \(base.last.index) and restore that"
        : "")
    return log.group
  }
}
