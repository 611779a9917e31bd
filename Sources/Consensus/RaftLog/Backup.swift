import LogBuffers
public import LogFormat
package import LogIO
import LogRecovery
import LogStorage

/// The result of `Archive.backUp(dataDirectory:progress:)`.
public struct Backup: Sendable {
  /// The contents of the archive after the backup.
  public fileprivate(set) var catalog: ArchiveCatalog
  /// The last entry in the backup, which is a restore point.
  public fileprivate(set) var lastIndex: LogIndex = 0
  /// The objects that the backup added.
  public fileprivate(set) var added: [ArchiveObject] = []
  /// The previous timeline of a standalone log, if the backup could not continue it.
  public fileprivate(set) var endedHistory: ArchiveHistory?

  fileprivate mutating func add(_ object: ArchiveObject) {
    catalog.insert(object)
    added.append(object)
  }
}

extension Archive {
  private static let backupAttemptsMax = 5

  /// Backs up a data directory, blocking the calling thread.
  package func backUp(dataDirectory path: String, progress: (Double) -> Void = { _ in }) throws
    -> Backup
  {
    try backUp(directory: POSIXDirectory(path: path), progress: progress)
  }

  package func backUp(directory: any StorageDirectory, progress: (Double) -> Void = { _ in }) throws
    -> Backup
  {
    var added: [ArchiveObject] = []
    var attempt = 1
    while true {
      let isLive = try directory.isLocked()
      // Let the writer record its commit index, which it does every 100 ms by default.
      if isLive { BlockingThread.sleep(for: .milliseconds(300)) }
      var backup: Backup?
      do {
        try backUp(BackupSource(directory), &backup, progress: progress)
        backup!.added.insert(contentsOf: added, at: 0)
        return backup!
      } catch  where isLive && attempt < Self.backupAttemptsMax && !(error is ArchiveError) {
        // The writer may have compacted the log or replaced its snapshot since the scan.
        added += backup?.added ?? []
        attempt += 1
      }
    }
  }

  private func backUp(_ source: BackupSource, _ backup: inout Backup?, progress: (Double) -> Void)
    throws
  {
    var result = Backup(catalog: try catalog(writingAs: source.group), lastIndex: source.lastIndex)
    defer { backup = result }
    let previous = result.catalog.history
    if source.isCluster {
      try checkForFork(result.catalog, source)
    } else if try previous.isCluster || !continues(result.catalog, source) {
      let history = ArchiveHistory(group: source.group, timeline: previous.timeline + 1)
      result.catalog = ArchiveCatalog(history: history)
      result.endedHistory = previous.isCluster ? nil : previous
    }
    let (history, time) = (result.catalog.history, Self.now)
    // Fill every gap that the log can fill, but skip the entries before the oldest base.
    let starts = result.catalog.objects.filter { $0.kind != .entries }.map(\.previous.index)
    let first = max(source.view.firstIndex, starts.reduce(source.boundary.index, min) + 1)
    let missing = result.catalog.missingEntries(in: first..<source.lastIndex + 1)
    let needsBase = !result.catalog.objects.contains {
      source.isBase($0) && $0.previous.index <= source.boundary.index
        && result.catalog.missingEntries(in: $0.indices.clamped(to: 0..<first)).isEmpty
    }

    // The sizes of entries are unknown, so assume that they are equal.
    let entryBytes = source.averageEntryBytes
    let total =
      missing.reduce(0) { $0 + Double($1.count) * entryBytes }
      + Double(needsBase ? source.snapshot?.fileBytes ?? 0 : 0)
    var done = 0.0
    func advance(_ bytes: Double) {
      done += bytes
      progress(min(done / max(total, 1), 1))
    }

    for range in missing {
      var (pending, bytes) = ([Entry](), 0)
      try source.view.replay(from: range.lowerBound, to: range.upperBound - 1) { entries in
        pending += entries
        bytes += entries.reduce(0) { $0 + $1.payload.count + MemoryLayout<Entry>.stride }
        if bytes >= Self.objectBytes || entries.last?.index == range.upperBound - 1 {
          result.add(try put(pending, in: history, time: time))
          advance(Double(pending.count) * entryBytes)
          (pending, bytes) = ([], 0)
        }
        return true
      }
    }
    guard needsBase else { return }
    if let snapshot = source.snapshot {
      result.add(
        try put(snapshot, boundary: source.boundary, in: history, time: time) {
          advance(Double($0))
        })
    } else {
      result.add(try putStart(after: source.boundary, in: history, time: time))
    }
  }

  /// Returns whether a standalone log provably continues the archived timeline.
  ///
  /// This compares every entry that both of them have.
  private func continues(_ catalog: ArchiveCatalog, _ source: BackupSource) throws -> Bool {
    let first = source.view.firstIndex
    guard catalog.lastIndex <= source.lastIndex else { return false }
    guard first <= catalog.lastIndex else { return catalog.objects.contains(where: source.isBase) }
    let common = catalog.archivedEntries(from: first)
    for range in common where try hasSameEntries(in: range, catalog, source) != true {
      return false
    }
    return !common.isEmpty || catalog.objects.contains(where: source.isBase)
  }

  /// Compares a node's log with the newest object that it overlaps. They differ only if a copy of a
  /// data directory has been run, for example after the rollback of a virtual machine.
  private func checkForFork(_ catalog: ArchiveCatalog, _ source: BackupSource) throws {
    let local = source.view.firstIndex..<max(source.view.firstIndex, source.lastIndex + 1)
    guard
      let object = catalog.objects.last(where: { $0.kind == .entries && $0.indices.overlaps(local) }
      )
    else { return }
    let range = ClosedRange(object.indices.clamped(to: local))
    guard try hasSameEntries(in: range, catalog, source) == false else { return }
    throw ArchiveError(
      .foreign,
      "the log and \(store.location) differ in \(RangeFormat.entries(range)), so the data directory "
        + "was copied or rolled back; use a new location")
  }

  /// Compares the log with the archive. Returns `nil` if the archived entries are damaged.
  private func hasSameEntries(
    in range: ClosedRange<LogIndex>, _ catalog: ArchiveCatalog, _ source: BackupSource
  ) throws -> Bool? {
    var (archived, local) = (Hasher(), Hasher())
    func add(_ entries: [Entry], to hasher: inout Hasher) -> Bool {
      for entry in entries {
        hasher.combine(entry.term)
        hasher.combine(entry.kind)
        hasher.combine(entry.time)
        // The checksum is the same for all records of one length that end with their own.
        hasher.combine(entry.payload.count)
        hasher.combine(entry.payload)
      }
      return true
    }
    do {
      try read(range, in: catalog) { add($0, to: &archived) }
    } catch let error as ArchiveError where error.object != nil {
      return nil
    }
    try source.view.replay(from: range.lowerBound, to: range.upperBound) { add($0, to: &local) }
    return archived.finalize() == local.finalize()
  }
}
