import LogArchive
import LogFormat
import LogIO
import LogRecovery
import LogStorage
import RaftNode

/// The blocking half of `Archiver`: reads the node's files and drives an `ArchiveWriter`.
///
/// All state is confined to `HostLane.archive`.
final class ArchiveLane: @unchecked Sendable {
  /// A part of a round of uploads.
  enum Step {
    case entries(Range<LogIndex>)
    /// A snapshot, or the start of a log that has none.
    case base(SnapshotName?)
  }

  /// The state of the node's log at the start of a round.
  struct Source {
    let firstIndex: LogIndex
    let committed: LogIndex
    let epochs: EpochHistory
    let snapshot: SnapshotName?
    let time: LogTime
    let now: Duration
    /// The size of the entries after a base, beyond which a restore may not fit on the node's disk.
    let entryBytesMax: Int
  }

  /// What the lane knows after a job.
  struct Report {
    let points: [ClosedRange<LogIndex>]
    let listedAt: Duration
    /// A condition that needs an operator, but does not stop the uploads.
    let problem: String?
    /// The first entry of a gap that the log can still fill.
    let firstInGap: LogIndex?
    let isForked: Bool
    let hasExpiredObjects: Bool
    /// The newest base, and the time of the entries that follow it.
    let base: (index: LogIndex, replacedAt: LogTime)?
  }

  enum Failure: Error {
    /// The node has compacted entries since the round was planned.
    case outdatedPlan
    case missingSnapshot(SnapshotName)
    case unreadableEntry(LogIndex, LogError)
    /// The newest snapshot cannot serve as a base.
    case unusableSnapshot(String)
    /// A follower's store has not received this entry in time.
    case notUploaded(LogIndex)
  }

  /// A new base is due once the entries after the previous base are this many times its size. This
  /// limits snapshots to a fifth of the uploads, apart from those that are due by age.
  private static let entryBytesPerSnapshotByte = 4
  /// The number of deletions after which pruning yields to uploads.
  private static let deletionsMax = 256

  let store: SupervisedStore
  private let retention: Duration?
  private let group: UID
  private let directory: any StorageDirectory
  private let reporter: ArchiveReporter
  private let batchCache = BatchIndexCache(bytesMax: 0)
  /// The latest listing with this node's later changes. It is `nil` until a listing succeeds.
  private var writer: ArchiveWriter!
  private var listedAt = Duration.zero
  /// The planned base, which stays open because the node may replace it before its upload.
  private var planned: (base: ArchiveObject, SnapshotContent?)?
  private var pruning = Result<Bool, any Error>.success(false)

  init(
    _ options: ArchiveOptions, group: UID, directory: any StorageDirectory,
    reporter: ArchiveReporter
  ) {
    (store, retention) = (SupervisedStore(options.store), options.retention)
    (self.group, self.directory, self.reporter) = (group, directory, reporter)
  }

  var report: Report {
    var problem = writer.fork?.message ?? writer.corruption.map { "\($0); delete that file" }
    if case .failure(let error) = pruning { problem = problem ?? "cannot prune: \(error)" }
    return Report(
      points: writer.catalog.restorePoints, listedAt: listedAt, problem: problem,
      firstInGap: writer.fillableGaps.first?.lowerBound,
      isForked: writer.fork != nil,
      hasExpiredObjects: (try? pruning.get()) == true, base: writer.catalog.newestBase)
  }

  var fillableGaps: [Range<LogIndex>] { writer.fillableGaps }

  // MARK: Planning

  /// Finds the log's history, in a new listing if `lists` is set.
  func begin(_ log: Source, lists: Bool) throws {
    planned = nil
    if lists {
      (writer, pruning, listedAt) = (nil, .success(false), log.now)
      writer = try ArchiveWriter(Archive(store: store), group: group, isCluster: true)
    } else {
      try writer.checkNewestObjects()
    }
    writer.firstIndex = log.firstIndex
    try writer.follow(log.epochs, through: log.committed) { [directory] in
      try? LogView(StableScan(directory))?.entry(at: $0)
    }
  }

  /// Deletes some expired objects. A failure does not stop the uploads.
  ///
  /// Each pruning reads an entire base, so the limit advances in steps unless space `isUrgent`.
  func prune(at time: LogTime, isUrgent: Bool) {
    guard let retention else { return }
    var limit = time - retention
    if !isUrgent {
      limit.milliseconds -= limit.milliseconds % UInt64(retention / .milliseconds(8) + 1)
    }
    let before = writer.deleted
    pruning = Result {
      try writer.prune(before: limit, horizon: time + retention, countMax: Self.deletionsMax)
    }
    guard writer.deleted != before else { return }
    reporter.pruned(
      objects: writer.deleted.count - before.count, bytes: writer.deleted.bytes - before.bytes,
      before: limit, firstPoint: writer.catalog.restorePoints.first?.lowerBound ?? 0)
  }

  /// Returns the uploads that make `log.committed` a restore point.
  func plan(for log: Source, addsDueBase: Bool, wasFull: Bool) throws -> [Step] {
    try writer.putLinks()
    guard writer.catalog.restorePoints.last?.upperBound ?? 0 <= log.committed else { return [] }
    // A damaged snapshot must not stop the entries. The scrubber has it replaced.
    let opened = Result { try open(log.snapshot) }
    let (base, needsPruning) = (try? opened.get().base, wasFull && retention != nil)
    let plan = writer.plan(base: base, fillsGaps: false) {
      addsDueBase && (needsPruning || isDue(base!, after: $0, of: log))
    }
    guard plan.isComplete else {
      guard try opened.get().base.last.index <= log.committed else { throw Failure.outdatedPlan }
      throw Failure.unusableSnapshot("the node has compacted entries that its snapshot needs")
    }
    guard plan.addsBase, let retained = base?.indices else {
      return (plan.entries + writer.fillableGaps).map(Step.entries)
    }
    planned = try opened.get()
    func entries(in range: Range<LogIndex>) -> [Step] {
      plan.entries.filter { $0.overlaps(range) }.map { .entries($0.clamped(to: range)) }
    }
    let end = retained.upperBound
    // Only a newer base lets a full store be pruned, so the backlog must not take its space.
    if needsPruning {
      return entries(in: retained) + [.base(log.snapshot)] + entries(in: end..<LogIndex.max)
        + entries(in: 0..<retained.lowerBound)
    }
    // A base that the entries can do without comes last, so that its failure does not stop them.
    let isOptional = writer.plan(base: nil, fillsGaps: false) { _ in false }
      .isComplete
    let split = isOptional ? LogIndex.max : end
    return entries(in: 0..<split) + [.base(log.snapshot)] + entries(in: split..<LogIndex.max)
  }

  /// Whether a newer base is worth its upload, because it makes a restore smaller or allows pruning.
  private func isDue(_ base: ArchiveObject, after old: ArchiveObject, of log: Source) -> Bool {
    if let retention, old.times.upperBound <= log.time - retention / 4 { return true }
    let entryBytes = writer.catalog.objects.reversed().lazy
      .prefix { $0.last.index > old.last.index }.reduce(0) { $0 + $1.size }
    return entryBytes / Self.entryBytesPerSnapshotByte >= base.size
      || entryBytes >= log.entryBytesMax
  }

  // MARK: Uploads

  /// Passes entries from the start of `range` to the writer, and returns the index after them.
  func upload(_ range: Range<LogIndex>, from source: EntrySource) throws -> LogIndex {
    var next = range.lowerBound
    let uploaded = writer.added.bytes
    defer { reporter.uploaded(bytes: writer.added.bytes - uploaded) }
    do {
      for stored in try source.read(bytesMax: Archive.objectBytes, in: directory, batchCache)
      where next < range.upperBound {
        let last = min(stored.indices.upperBound, range.upperBound - 1)
        try writer.append(
          stored.batch.entries(in: next...last), storedBytes: stored.batch.header.bodyBytes)
        next = last + 1
      }
    } catch let error as LogError {
      throw error.code == .trimmed ? Failure.outdatedPlan : .unreadableEntry(next, error)
    } catch let error as FormatError {
      throw Failure.unreadableEntry(next, LogError(.corrupt, "\(error)"))
    }
    guard next > range.lowerBound else { throw Failure.outdatedPlan }
    if next == range.upperBound { try writer.flush() }
    return next
  }

  func uploadBase(_ name: SnapshotName?) throws {
    let (base, content) = try planned.take() ?? open(name)
    do {
      try writer.put(base, from: content)
    } catch let error as StorageError where error.wasDeletedByWriter {
      throw Failure.outdatedPlan
    } catch let error as FormatError {
      throw Failure.unusableSnapshot("the snapshot is corrupt: \(error)")
    }
    reporter.uploaded(bytes: base.size)
  }

  /// Releases the snapshot of a round that has ended early.
  func abandonPlan() { planned = nil }

  private func open(_ name: SnapshotName?) throws -> (base: ArchiveObject, SnapshotContent?) {
    guard let name else { return (writer.start(), nil) }
    do {
      let content = try SnapshotContent(name.description, group: group, in: directory)
      return (writer.base(content, boundary: content.header.boundary), content)
    } catch let error as StorageError where error.isNotFound {
      throw Failure.missingSnapshot(name)
    } catch let error as FormatError {
      throw Failure.unusableSnapshot("\(name) is corrupt: \(error)")
    }
  }
}
