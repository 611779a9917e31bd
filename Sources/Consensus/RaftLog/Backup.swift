public import LogArchive
public import LogFormat
package import LogIO
import LogRecovery

/// The result of a complete backup.
public struct Backup: Sendable {
  /// The contents of the archive after the backup.
  public let catalog: ArchiveCatalog
  /// The last entry in the backup, which is a restore point.
  public let lastIndex: LogIndex
  /// The time of that entry. A data directory cannot show that it is stale, but this time can.
  public let time: LogTime
  /// The objects that the backup added.
  public let added: ArchiveChange
  /// The objects that the backup deleted, because they were older than the retention.
  public let pruned: ArchiveChange
}

extension Archive {
  /// Copies the newest snapshot and the committed entries of a cluster member or a standalone log.
  ///
  /// The backup holds every write that the directory showed as possibly acknowledged when the call
  /// began. It verifies the archived objects that it needs instead of copying them. The log may be in
  /// use by any process, and is neither locked nor modified. The next backup resumes an interrupted one.
  ///
  /// - Parameters:
  ///   - path: The data directory.
  ///   - retention: How far back the archive must stay restorable, from the last entry or from now,
  ///     whichever is earlier. Older data is deleted. By default, nothing is.
  ///   - progress: Called on another thread with the completed fraction, from 0 through 1.
  /// - Throws: `ArchiveError` with the code `incomplete` or `forked`, after storing what it safely
  ///   can, or for a problem with the archive. `LogError` or `StorageError` if the directory is too
  ///   damaged to store anything.
  @discardableResult
  public func backUp(
    dataDirectory path: String, retention: Duration? = nil,
    progress: @escaping @Sendable (Double) -> Void = { _ in }
  ) async throws -> Backup {
    try await offload {
      try BackupJob(POSIXDirectory(path: path), to: $0, retention: retention, progress: progress)
        .run()
    }
  }
}

extension ClusterNode {
  /// Backs up this node, with every write that the cluster had acknowledged when the call began.
  ///
  /// The node first confirms the commit index with a quorum (Raft dissertation 6.4). Otherwise, this is
  /// the same as `Archive.backUp(dataDirectory:retention:progress:)`.
  ///
  /// - Throws: Also `ReplicatedLogError` if the node cannot reach a quorum.
  @discardableResult
  public func backUp(
    to archive: Archive, retention: Duration? = nil,
    progress: @escaping @Sendable (Double) -> Void = { _ in }
  ) async throws -> Backup {
    var (confirmed, retries) = (try await confirmCommit(), 3)
    while true {
      do {
        return try await archive.offload { [confirmed, path = absolutePath] in
          let job = BackupJob(
            try POSIXDirectory(path: path), to: $0, retention: retention, progress: progress)
          (job.committed, job.epochs, job.group) = (
            confirmed.index, confirmed.epochs, confirmed.group
          )
          return try job.run()
        }
      } catch let error as ArchiveError where error.code == .foreign && retries > 0 {
        retries -= 1
        // After an election, the directory has an epoch that the cluster has yet to confirm.
        let previous = exchange(&confirmed, with: try await confirmCommit())
        if previous.epochs == confirmed.epochs { throw error }
      }
    }
  }

  private func confirmCommit() async throws -> (index: LogIndex, epochs: EpochHistory, group: UID) {
    try await request("backUp") { (runtime) throws(ReplicatedLogError) in
      let index = try await runtime.appliedState(.linearizable).index
      guard let storage = try await runtime.storage() else { throw .stopped }
      return (index, storage.epochs, storage.group)
    }
  }
}

/// One backup of a data directory. It blocks the calling thread.
package final class BackupJob {
  private static let attemptsMax = 5
  private static let pauseTime = Duration.milliseconds(20)
  /// The pauses that a running member gets to commit its entries and to record that.
  private static let pausesMax = 250

  /// An entry that the cluster has confirmed to be committed, the cluster's epochs, and its ID.
  package var committed: LogIndex?, epochs = EpochHistory(), group: UID?
  /// The sides of a fork to give up first.
  package var abandoned: [ArchiveHistory] = []
  package var sleep: (Duration) -> Void = BlockingThread.sleep
  package var clock = { LogTime(milliseconds: wallClockNow()) }
  private let directory: any StorageDirectory
  private let archive: Archive
  private let retention: Duration?
  private let progress: (Double) -> Void
  /// The last write in the directory when the backup began.
  private var lastWrite: LogPosition?
  private var writer: ArchiveWriter!

  package init(
    _ directory: any StorageDirectory, to archive: Archive, retention: Duration? = nil,
    progress: @escaping (Double) -> Void = { _ in }
  ) {
    (self.directory, self.archive) = (directory, archive)
    (self.retention, self.progress) = (retention, progress)
  }

  /// A corrupt object that the backup has found, and does not need.
  package var corruption: ArchiveError? { writer?.corruption }
  /// What the backup has deleted, even if it has failed.
  package var pruned: ArchiveChange { writer?.deleted ?? ArchiveChange() }

  package func run() throws -> Backup {
    if let retention, retention < .zero {
      throw ArchiveError(
        .invalidLocation, "the retention is \(retention); use a positive duration, or nil")
    }
    for _ in 1..<Self.attemptsMax where try directory.isLocked() {
      do {
        return try attempt()
      } catch  where (error as? ArchiveError)?.code ?? .incomplete == .incomplete {
        // The writer may have compacted the log or replaced its snapshot since the scan.
        sleep(Self.pauseTime)
      }
    }
    return try attempt()
  }

  private func attempt() throws -> Backup {
    let source = try readSource()
    if writer == nil {
      writer = try ArchiveWriter(archive, group: source.group, isCluster: source.isCluster)
    }
    let (last, time) = (source.last.index, source.time)
    if let epoch = epochs.epoch(at: last), source.epochs.epoch(at: last) != epoch {
      throw ArchiveError(
        .foreign,
        "entry \(last) of \(directory.path) is not from the cluster's leader; unless that has just "
          + "changed, the directory is a copy. Back up the directory of a running member")
    }
    writer.firstIndex = source.firstIndex
    try writer.follow(source.epochs, through: last, entry: source.entry)
    if !abandoned.isEmpty {
      try writer.putLinks()
      for history in exchange(&abandoned, with: []) {
        guard try archive.catalog(history).history != writer.catalog.history else {
          throw ArchiveError(
            .foreign,
            "\(history) is the history of \(directory.path); to give it up, run this command on the "
              + "directory of the other history")
        }
        try archive.abandon(history)
      }
      writer = nil
      return try attempt()
    }
    // A log that has trimmed all entries has no time, but the archive may know an earlier one.
    let archived = writer.catalog.objects.last { $0.kind == .entries && $0.last.index <= last }
    // Either clock may be ahead, so both must agree that an object has expired.
    let latest = min(time > .epoch ? time : archived?.times.lowerBound ?? time, clock())
    let first = source.isCluster ? LogIndex.max : source.firstIndex
    func prune() throws {
      guard let age = retention else { return }
      try writer.prune(before: latest - age, horizon: latest + age, keeping: first)
    }
    var damage: String?
    do {
      damage = try copy(source)
    } catch let error as ArchiveError where error.code == .unreachable && retention != nil {
      // The store may be full.
      guard (try? prune()) != nil else { throw error }
      damage = try copy(source)
    }
    var problems =
      source.problems
      + [damage ?? foreignBase(of: source), missingWrites(of: source)].compactMap(\.self)
    if writer.isSuperseded, covers(source.last), source.isAlone || committed != nil {
      problems.append(
        "a restore would give the later entries of \(writer.catalog), so the log was copied or "
          + "rolled back; if this is the right one, write to it and back it up again")
    }
    let end = time > .epoch ? "index \(last) (\(time))" : "index \(last)"
    guard problems.isEmpty else {
      let point = writer.catalog.restorePoints.last.map { "index \($0.upperBound)" } ?? "none"
      throw ArchiveError(
        .incomplete,
        "the backup of \(directory.path) through \(end) is incomplete: "
          + problems.joined(separator: ". Also, ") + ". Newest restore point: \(point)")
    }
    try prune()
    if let fork = writer.fork {
      throw ArchiveError(.forked, "backed up through \(end), but \(fork)")
    }
    return Backup(
      catalog: writer.catalog, lastIndex: last, time: time, added: writer.added,
      pruned: writer.deleted)
  }

  // MARK: The source

  private func readSource() throws -> BackupSource {
    let source = try BackupSource(directory) { sleep(Self.pauseTime) }
    if let group, group != source.group {
      throw ArchiveError(
        .foreign,
        "\(directory.path) belongs to \(source.group), but the nodes that were asked belong to the "
          + "cluster \(group); check the directory and the addresses")
    }
    guard lastWrite == nil else { return source }
    lastWrite = source.lastWrite
    guard source.isLive, !covers(source.last) else { return source }
    for _ in 0..<Self.pausesMax {
      if covers(try WatermarkEvidence.read(in: directory).record?.commit ?? source.last) { break }
      sleep(Self.pauseTime)
    }
    return try readSource()
  }

  /// Returns whether a commit settles all writes. A later term has replaced the entries after it.
  private func covers(_ commit: LogPosition) -> Bool {
    committed.map { commit.index >= $0 } ?? (commit >= lastWrite!)
  }

  private func missingWrites(of source: BackupSource) -> String? {
    guard !covers(source.last) else { return nil }
    let first = source.last.index + 1
    let entries = RangeFormat.entries(first, max(first, committed ?? lastWrite!.index))
    return committed != nil
      ? "the node lacks the committed \(entries); wait until it has caught up, or back up the leader"
      : "\(entries) may have been acknowledged, but the node does not know that; back up a member "
        + "of a running quorum, or keep all entries with `raftlog recover-quorum`"
  }

  /// Returns why a restore would not give a standalone log's own snapshot and first entry.
  ///
  /// No entry records its snapshots and trims, so a copy can change them without forking.
  private func foreignBase(of source: BackupSource) -> String? {
    guard !source.isCluster,
      let base = writer.catalog.base(for: source.last.index, skipsTrimmedEntries: true)
    else { return nil }
    let hasOtherSnapshot = base.kind == .snapshot && base.checksum != source.snapshot?.footer.digest
    guard hasOtherSnapshot || base.previous.index > source.boundary.index else { return nil }
    let difference =
      hasOtherSnapshot
      ? "has a snapshot at index \(base.last.index) that this one lacks"
      : "was trimmed through \(base.previous.index)"
    let remedy = base.kind == .snapshot ? "save a snapshot through its last entry" : "write to it"
    return "the archived log \(difference), so this one was copied, rolled back or damaged; if it "
      + "is the right one, \(remedy) and back it up again, or use a new location"
  }

  // MARK: Copying

  /// Makes the source's last index an intact restore point, or returns why that is impossible.
  private func copy(_ source: BackupSource) throws -> String? {
    let base =
      source.snapshot.map { writer.base($0, boundary: source.boundary) }
      ?? writer.start(
        after: source.boundary, at: max(source.time, clock()))
    let last = source.last.index
    if !source.isCluster { writer.trimmedIndex = source.boundary.index }
    try writer.putLinks()
    while true {
      let plan = writer.plan(base: base, fillsGaps: true) { _ in true }
      // The sizes of entries are unknown, so assume that they are equal.
      let total = plan.entries.reduce(Double(plan.addsBase ? base.size : 0)) {
        $0 + Double($1.count) * source.averageEntryBytes
      }
      var (done, damage) = (0.0, LogError?.none)
      func advance(_ bytes: Double) {
        done += bytes
        progress(min(done / max(total, 1), 1))
      }
      for range in plan.entries {
        damage =
          try source.read(range) { entries, storedBytes in
            try writer.append(entries, storedBytes: storedBytes)
            advance(Double(entries.count) * source.averageEntryBytes)
          } ?? damage
      }
      try writer.flush()
      // The base comes last, so that an interrupted first backup has no restore point.
      if plan.addsBase { try writer.put(base, from: source.snapshot) { advance(Double($0)) } }
      guard let used = writer.catalog.base(for: last),
        used.kind == .snapshot || used.previous.index < source.firstIndex
      else {
        let missing = writer.catalog.missingEntries(in: base.indices.lowerBound..<last + 1).first
        let cause = damage.map { "; \($0.message)" } ?? ", which the newest valid snapshot needs"
        return "it lacks \(missing.map { RangeFormat.entries(ClosedRange($0)) } ?? "entries")"
          + "\(cause); back up another member, or scrub this one, delete any unreadable stream "
          + "records, and take snapshots until one no longer retains them"
      }
      if try writer.verify(used, through: last) { return nil }
    }
  }
}
