import LogFormat
package import LogIO
import LogRecovery
import LogStorage
import Raft
import RaftNode
import SystemPackage

/// The committed contents of a data directory that may be in use, as recovery would find them.
struct BackupSource {
  let isCluster: Bool
  let isLive: Bool
  /// Whether no other member can have later entries.
  private(set) var isAlone = true
  /// The newest valid snapshot. The file stays readable if the writer deletes it.
  private(set) var snapshot: SnapshotContent?
  /// The entry after which a restored log starts.
  private(set) var boundary = LogPosition()
  private(set) var firstIndex: LogIndex
  /// The last entry that is known to be committed or, in a standalone log, durable.
  private(set) var last = LogPosition()
  /// The last entry of a member that may be an acknowledged write.
  private(set) var lastWrite = LogPosition()
  private(set) var epochs = EpochHistory()
  /// The reasons why the directory may lack acknowledged writes, with their remedies.
  private(set) var problems: [String] = []
  /// The space per entry in the segment files, for estimating progress.
  let averageEntryBytes: Double
  private let view: LogView
  /// The terms of a member's entries, which expose those that have been replaced.
  private var terms: TermTable?

  var group: UID { view.state.group }
  /// The time of the last entry, or of the snapshot that has replaced it.
  var time: LogTime { entry(at: last.index)?.time ?? snapshot?.header.time ?? .epoch }

  init(_ directory: any StorageDirectory, pause: () -> Void) throws {
    let scan = try StableScan(directory, pause: pause)
    let evidence = scan.diagnosis.evidence
    guard !scan.diagnosis.isUninitialized else {
      throw LogError(.noLog, "\(directory.path) contains no log")
    }
    // Damage in a standalone log can hide a truncation, so none of its entries is safe to store.
    let blocking = scan.findings.filter(\.verdict.preventsOpen)
    let view = LogView(scan)
    guard blocking.isEmpty || evidence.isClusterMember && view != nil else {
      throw LogError(blockedBy: blocking, path: directory.path)
    }
    guard let view else {
      throw LogError(
        .corrupt, "\(directory.path) has no readable manifest; run `walinspect verify`")
    }
    (self.view, firstIndex) = (view, view.firstIndex)
    (isCluster, isLive) = (evidence.isClusterMember, scan.isLive)
    let bytes = evidence.segments.reduce(0) { $0 + ($1.fileBytes ?? 0) }
    averageEntryBytes = Double(bytes) / Double(view.lastIndex + 2 - view.firstIndex)
    if isCluster { try readMember(scan) } else { try readStandalone(scan, in: directory) }
    if directory.isOnOutdatedHost {
      problems.append(
        "the host was removed or rolled back, so it lacks the group's later entries; back up a "
          + "current member")
    }
    if scan.findings.contains(where: { $0.verdict == .ambiguousTail }) {
      problems.append(
        "the entries after \(view.lastIndex) are damaged and may have been acknowledged; run "
          + "`walinspect explain \(directory.path)`")
    }
    // A power failure must not take entries from the log that the archive has.
    guard let active = evidence.segments.last, active.fileBytes != nil, !isCluster || !isLive else {
      return
    }
    do {
      try directory.open(active.record.fileName, .read).sync()
    } catch {
      // A read-only file system has nothing to sync.
      guard [.readOnlyFileSystem, .invalidArgument].contains(error.errno) else { throw error }
    }
  }

  private mutating func readStandalone(_ scan: StableScan, in directory: any StorageDirectory)
    throws
  {
    if let doubt = try scan.doubts().first {
      throw LogError(.corrupt, "\(directory.path): \(doubt); run `walinspect explain`")
    }
    let selector = try SnapshotSelector<SnapshotContent>(group: group, in: directory) { $0 }
    (snapshot, epochs) = (selector.newest, view.epochs ?? EpochHistory())
    try snapshot?.header.requireSameEntries(
      as: epochs, from: view.firstIndex, through: view.lastIndex, in: directory)
    boundary = LogPosition(term: view.state.previousTerm, index: view.state.previousIndex)
    last = LogPosition(index: view.lastIndex)
    let index = snapshot?.header.position.index ?? 0
    let usesSnapshots = view.state.hasSavedSnapshot || snapshot != nil || !selector.corrupt.isEmpty
    guard (boundary.index...last.index).contains(index) || !usesSnapshots else {
      throw LogError(
        .corrupt,
        "\(directory.path): no valid snapshot adjoins the log, which starts at \(firstIndex); run "
          + "`walinspect explain`", findings: selector.findings)
    }
    problems += selector.corrupt.map { "\($0.name) is corrupt; save a new snapshot" }
  }

  private mutating func readMember(_ scan: StableScan) throws {
    let path = scan.retainingDirectory.path
    let recovery = try NodeRecovery(scan.confirmed, in: scan.retainingDirectory)
    let (terms, watermark) = (recovery.log.terms, scan.diagnosis.evidence.watermark.record)
    (self.terms, snapshot) = (terms, recovery.snapshot?.content)
    let base = snapshot?.header.position ?? LogPosition()
    (boundary, epochs) = (snapshot?.header.boundary ?? base, snapshot?.header.epochs ?? epochs)
    last = base
    guard !recovery.isEmpty else {
      throw LogError(.noLog, "the node in \(path) has no data yet; back up a member of the cluster")
    }
    if terms.contains(base) {
      firstIndex = max(firstIndex, terms.firstIndex)
      // A running node may yet fail to sync its tail.
      readEpochs(through: isLive ? max(recovery.hintedCommit, base.index) : recovery.committedIndex)
      var end = terms.lastIndex
      while end > last.index, entry(at: end)?.kind == .noop { end -= 1 }
      lastWrite = LogPosition(term: terms.term(at: end)!, index: end)
    } else {
      // The node is installing the snapshot.
      firstIndex = base.index + 1
    }
    lastWrite = max(lastWrite, watermark?.commit ?? base)
    let members = recovery.configuration.members
    isAlone = members.count == 1 || recovery.log.vote.isSoleVoter
    if recovery.lossRecord != nil || recovery.log.isSnapshotMissing {
      problems.append(
        "the node may have lost acknowledged entries after \(terms.lastIndex); back up another "
          + "member, or run `walinspect explain \(path)`")
    } else if watermark?.isRemoved == true
      || !members.contains(where: { $0.incarnation == recovery.log.vote.incarnation })
    {
      problems.append(
        "the node was removed or has not joined yet, so it lacks the cluster's later entries; back "
          + "up a current member")
    } else if watermark == nil, members.count > 1 {
      problems.append("the watermark file is damaged; start the node, or back up another member")
    }
  }

  /// Extends `last` toward `commit`, as far as the first entry of each term is readable.
  private mutating func readEpochs(through commit: LogIndex) {
    var end = commit
    for run in terms!.runs where run.term > last.term && run.firstIndex <= commit {
      guard let first = entry(at: run.firstIndex) else {
        end = run.firstIndex - 1
        problems.append("entry \(run.firstIndex) cannot be read; back up another member")
        break
      }
      if let id = first.noopContents?.epochID { epochs.begin(id, at: first.index) }
    }
    last = LogPosition(term: terms!.term(at: end)!, index: end)
  }

  private func isCurrent(_ entry: Entry) -> Bool {
    terms.map { $0.term(at: entry.index) == entry.term } ?? true
  }

  func entry(at index: LogIndex) -> Entry? {
    view.entry(at: index).flatMap { isCurrent($0) ? $0 : nil }
  }

  /// Passes the readable entries in `range` to `visit`, and returns the first damage.
  func read(_ range: Range<LogIndex>, _ visit: ([Entry], _ storedBytes: Int) throws -> Void) throws
    -> LogError?
  {
    var damage: LogError?
    try view.read(from: range.lowerBound, to: range.upperBound - 1) {
      damage = damage ?? $0
    } into: { entries, storedBytes in
      // By Log Matching, the entries before a current one are current.
      try visit(
        entries.last.map(isCurrent) == true ? entries : Array(entries.prefix(while: isCurrent)),
        storedBytes)
      return true
    }
    return damage
  }
}

extension StorageDirectory {
  /// Whether this is a group on a host that was removed or rolled back, which the group's own files
  /// do not show.
  package var isOnOutdatedHost: Bool {
    func hostHas(_ file: String) -> Bool {
      (try? POSIXDirectory(path: "\(path)/..").open(file, .read)) != nil
    }
    return self is POSIXDirectory && hostHas(POSIXDirectory.hostFileName)
      && [HostDisk.Marker.removed, .rolledBack].contains { hostHas($0.rawValue) }
  }
}
