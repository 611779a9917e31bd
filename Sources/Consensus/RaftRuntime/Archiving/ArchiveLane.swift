import LogArchive
import LogFormat
import LogIO
import LogRecovery
import LogStorage
import RaftNode

/// The blocking half of `Archiver`: reads the node's files, calls the store and keeps the catalog.
///
/// All state is confined to `HostLane.archive`.
final class ArchiveLane: @unchecked Sendable {
  /// A part of a round of uploads.
  enum Step {
    case entries(Range<LogIndex>)
    case snapshot(SnapshotName)
    /// The base of a log that has no snapshot.
    case start
  }

  /// The state of the leader's log at the start of a round.
  struct LogView {
    let firstIndex: LogIndex
    let committed: LogIndex
    let snapshot: SnapshotName?
    /// The size of the entries after a base, beyond which a restore may not fit on the node's disk.
    var entryBytesMax = Int.max
  }

  enum Failure: Error {
    /// The node has compacted entries since the round was planned.
    case outdatedPlan
    case missingSnapshot(SnapshotName)
    case unreadableEntry(LogIndex, LogError)
    /// The newest snapshot cannot serve as a base.
    case unusableSnapshot(String)
    /// The leader's log lacks the archive's last entry.
    case diverged(LogPosition)
    /// The newest object has disappeared from the store.
    case lostObject(ArchiveObject)
    /// A follower's store has not received this entry in time.
    case notUploaded(LogIndex)
  }

  /// A new base is due once the entries after the previous base are this many times its size. This
  /// limits snapshots to a fifth of the uploads, apart from those that are due by age.
  private static let entryBytesPerSnapshotByte = 4
  /// The number of deletions after which pruning yields to uploads.
  private static let deletionsMax = 256

  private let archive: Archive
  private let retention: Duration?
  private let group: UID
  private let batchCache = BatchIndexCache(bytesMax: 0)
  /// The latest listing with this node's later changes. It is empty except on a leader.
  private var catalog: ArchiveCatalog
  /// The entries that have been read for the next object, and their size.
  private var pending: (entries: [Entry], bytes: Int) = ([], 0)
  /// Remembers a corrupt base, so that each attempt to prune does not download it again.
  private var pruningFailure: ArchiveError?

  init(_ options: ArchiveOptions, group: UID) {
    archive = Archive(store: options.store)
    retention = options.retention
    self.group = group
    catalog = ArchiveCatalog(history: ArchiveHistory(group: group))
  }

  var restorePoints: [ClosedRange<LogIndex>] { catalog.restorePoints }

  /// Lists the restore points for a node that does not upload.
  func survey() throws -> [ClosedRange<LogIndex>] {
    (catalog, pending) = (ArchiveCatalog(history: catalog.history), ([], 0))
    return try archive.catalog(writingAs: group).restorePoints
  }

  /// Lists the archive for a leader, and returns the position of its last entry.
  func list() throws -> LogPosition? {
    catalog = try archive.catalog(writingAs: group)
    if !catalog.objects.contains(where: { $0 == pruningFailure?.object }) { pruningFailure = nil }
    return catalog.objects.last?.last
  }

  /// Checks that the store still has the newest object. Otherwise, uploads into a directory that
  /// was deleted or unmounted would extend restore points that no longer exist.
  func checkNewestObject() throws {
    guard let newest = catalog.objects.last, try !archive.contains(newest) else { return }
    throw Failure.lostObject(newest)
  }

  // MARK: Planning

  /// Returns the uploads that make `log.committed` a restore point.
  func plan(for log: LogView, in directory: any StorageDirectory, time: UInt64) throws -> [Step] {
    pending = ([], 0)
    guard let last = restorePoints.last?.upperBound,
      let entries = uploads(after: last, through: log.committed, of: log)
    else { return try restart(log, in: directory) }
    // A damaged snapshot must not stop the entries. The scrubber has it replaced.
    guard let name = log.snapshot, name.index <= log.committed,
      let base = catalog.base(for: last), name.index > base.last.index,
      let content = try? open(name, in: directory),
      isDue(snapshotBytes: content.fileBytes, after: base, of: log, time: time),
      let retained = uploads(
        after: content.header.boundary.index, through: min(name.index, last), of: log)
    else { return entries }
    return entries + retained + [.snapshot(name)]
  }

  /// Plans a new base, for an empty archive or after the log has lost unarchived entries.
  private func restart(_ log: LogView, in directory: any StorageDirectory) throws -> [Step] {
    guard let name = log.snapshot else {
      guard let entries = uploads(after: 0, through: log.committed, of: log) else {
        throw Failure.unusableSnapshot("the node has no snapshot")
      }
      return [.start] + entries
    }
    guard name.index <= log.committed else { throw Failure.outdatedPlan }
    let boundary = try open(name, in: directory).header.boundary.index
    guard let retained = uploads(after: boundary, through: name.index, of: log),
      let entries = uploads(after: name.index, through: log.committed, of: log)
    else { throw Failure.unusableSnapshot("\(name) refers to entries that have been compacted") }
    return retained + [.snapshot(name)] + entries
  }

  /// Returns the uploads that complete a range in the archive, or nil if the log lacks entries.
  private func uploads(after index: LogIndex, through last: LogIndex, of log: LogView) -> [Step]? {
    guard index < last else { return [] }
    let missing = catalog.missingEntries(in: index + 1..<last + 1)
    return missing.allSatisfy { $0.lowerBound >= log.firstIndex } ? missing.map(Step.entries) : nil
  }

  /// Whether a newer base is worth its upload, because it makes a restore smaller or allows pruning.
  private func isDue(snapshotBytes: Int, after base: ArchiveObject, of log: LogView, time: UInt64)
    -> Bool
  {
    if let retention, base.time <= Self.time(retention / 4, before: time) { return true }
    let entryBytes = catalog.objects.lazy
      .filter { $0.kind == .entries && $0.last.index > base.last.index }.reduce(0) { $0 + $1.size }
    return entryBytes / Self.entryBytesPerSnapshotByte >= snapshotBytes
      || entryBytes >= log.entryBytesMax
  }

  private static func time(_ age: Duration, before time: UInt64) -> UInt64 {
    time - min(time, UInt64(age / .milliseconds(1)))
  }

  // MARK: Uploads

  /// Reads entries from the start of `range`, and uploads them together with those of the previous
  /// calls if they fill an object or complete the range.
  ///
  /// - Returns: The index after the last entry that was read, and the number of uploaded bytes.
  func upload(
    _ range: Range<LogIndex>, from source: EntrySource, in directory: any StorageDirectory,
    time: UInt64
  ) throws -> (next: LogIndex, bytes: Int) {
    let next = try read(range, from: source, in: directory)
    guard next == range.upperBound || pending.bytes >= Archive.objectBytes else { return (next, 0) }
    let entries = exchange(&pending, with: ([], 0)).entries
    return (next, record(try archive.put(entries, in: catalog.history, time: time)))
  }

  private func read(
    _ range: Range<LogIndex>, from source: EntrySource, in directory: any StorageDirectory
  ) throws -> LogIndex {
    var next = range.lowerBound
    do {
      for stored in try source.read(bytesMax: Archive.objectBytes, in: directory, batchCache)
      where pending.bytes < Archive.objectBytes {
        var reader = try stored.batch.reader(in: stored.indices)
        while next < range.upperBound, let entry = try reader.next() {
          pending.entries.append(entry)
          next = entry.index + 1
        }
        pending.bytes += stored.batch.header.rawBytes
      }
    } catch let error as LogError {
      throw error.code == .trimmed ? Failure.outdatedPlan : .unreadableEntry(next, error)
    } catch {
      throw Failure.unreadableEntry(next, LogError(.corrupt, "\(error)"))
    }
    guard next > range.lowerBound else { throw Failure.outdatedPlan }
    return next
  }

  /// Uploads a base, and returns its size in bytes. Without a name, it is the start of the log.
  func uploadBase(_ name: SnapshotName?, in directory: any StorageDirectory, time: UInt64) throws
    -> Int
  {
    let history = catalog.history
    guard let name else {
      let start = LogPosition(term: 0, index: 0)
      return record(try archive.putStart(after: start, in: history, time: time))
    }
    let content = try open(name, in: directory)
    do {
      return record(
        try archive.put(content, boundary: content.header.boundary, in: history, time: time))
    } catch let error as FormatError {
      throw Failure.unusableSnapshot("\(name) is corrupt: \(error)")
    }
  }

  private func open(_ name: SnapshotName, in directory: any StorageDirectory) throws
    -> SnapshotContent
  {
    do {
      return try SnapshotContent(name.description, group: group, in: directory)
    } catch let error as StorageError where error.isNotFound {
      throw Failure.missingSnapshot(name)
    } catch let error as FormatError {
      throw Failure.unusableSnapshot("\(name) is corrupt: \(error)")
    }
  }

  private func record(_ object: ArchiveObject) -> Int {
    catalog.insert(object)
    return object.size
  }

  // MARK: Pruning

  /// Returns the objects that are older than the retention and no longer needed.
  ///
  /// Call this only directly after `list`. A catalog that includes later uploads could rely on a
  /// base whose retained range another leader has pruned in the meantime.
  func expiredObjects(at time: UInt64) -> (objects: [ArchiveObject], hasMore: Bool) {
    let expired = retention.map { catalog.prunable(before: Self.time($0, before: time)) } ?? []
    return (Array(expired.prefix(Self.deletionsMax)), expired.count > Self.deletionsMax)
  }

  func delete(_ objects: [ArchiveObject], at time: UInt64) throws {
    guard let retention else { return }
    let limit = Self.time(retention, before: time)
    if let pruningFailure, pruningFailure.object == catalog.oldestNeededBase(at: limit) {
      throw pruningFailure
    }
    do {
      try archive.prune(objects, from: &catalog, before: limit)
    } catch  where error.code == .corrupt {
      pruningFailure = error
      throw error
    }
  }
}
