import LogArchive
import LogFormat
import LogRecovery
import LogStorage
import RaftLogTesting
import RaftNode
import SimulatedIO
import SimulatedStorage

/// Compares an archive with the committed history, which it learns from the nodes' state machines.
///
/// After every change of the store, these conditions must hold:
/// - Every object is intact and agrees with the committed entries.
/// - Every restore point has a base, the range that the base retains and the entries after it.
/// - A restore point disappears only if the next entry's time is before the retention period.
final class ArchiveOracle: @unchecked Sendable {
  let store = SimulatedArchiveStore()
  private(set) var restorePoints: [ClosedRange<LogIndex>] = []
  private let oracle: RuntimeOracle
  private let retention: Duration?
  /// The committed entries.
  private var committed: [LogIndex: Entry] = [:]
  /// The entries that the archive has ever had. Some may not have been applied yet.
  private var archived: [LogIndex: Entry] = [:]
  /// The indices of the entries that were read from each object, by name.
  private var contents: [String: Range<LogIndex>] = [:]

  init(_ oracle: RuntimeOracle, retention: Duration?) {
    self.oracle = oracle
    self.retention = retention
  }

  private var archive: Archive { Archive(store: store) }

  /// The first archived entry that no node has applied.
  var unappliedIndex: LogIndex? { archived.keys.filter { committed[$0] == nil }.min() }

  var isCurrent: Bool { restorePoints.last?.upperBound == committed.keys.max() }

  /// Starts from the history of the group that this one was restored from.
  func inherit(from source: ArchiveOracle, through index: LogIndex) {
    committed = source.committed.filter { $0.key <= index }
  }

  func willApply(_ batches: [StoredBatch]) {
    checking {
      for stored in batches {
        for entry in try stored.batch.entries(in: stored.indices)
        where committed[entry.index] == nil {
          committed[entry.index] = entry
          if let other = archived[entry.index] { compare(other, with: entry) }
        }
      }
    }
  }

  func storeDidChange() {
    checking {
      let catalogs = try archive.catalogs()
      if catalogs.count > 1 { oracle.recordViolation("the archive has a fork: \(catalogs)") }
      guard let catalog = catalogs.first else { return compare(points: []) }
      var present = RangeSet<LogIndex>()
      for object in catalog.objects {
        let indices = try contents[object.name] ?? read(object)
        contents[object.name] = indices
        present.insert(contentsOf: indices)
      }
      for point in catalog.restorePoints.flatMap({ [$0.lowerBound, $0.upperBound] }) {
        guard let base = catalog.base(for: point), base.last.index <= point,
          RangeSet(base.previous.index + 1..<point + 1).isSubset(of: present)
        else { return oracle.recordViolation("the archive cannot restore its point \(point)") }
      }
      compare(points: catalog.restorePoints)
    }
  }

  /// Reads the entries of all restore points, and restores the last point of each base. Call
  /// this once all entries have been applied.
  func checkContents() {
    if let index = unappliedIndex {
      oracle.recordViolation("entry \(index) was archived but never applied")
    }
    checking {
      let catalog = try archive.catalog()
      for points in catalog.restorePoints {
        // A snapshot that directly follows a point extends the run, even without its last entry.
        var end = points.upperBound + 1
        while end > points.lowerBound, let base = catalog.base(for: end - 1) {
          try restore(end - 1, from: base, in: catalog)
          end = base.last.index
        }
        if end > points.lowerBound { oracle.recordViolation("point \(end - 1) has no base") }
      }
    }
    if restorePoints.count > 1 { oracle.count(.archiveGap) }
  }

  private func restore(_ index: LogIndex, from base: ArchiveObject, in catalog: ArchiveCatalog)
    throws
  {
    var restore = Restore(from: archive, catalog: catalog)
    restore.index = index
    _ = try restore.run(seed: index) { try $0(SimulatedDisk()) }
    var next = base.previous.index + 1
    guard next <= index else { return }
    try archive.read(next...index, in: catalog) { entries in
      for entry in entries {
        compare(entry, with: committed[next])
        next += 1
      }
      return true
    }
    if next <= index { oracle.recordViolation("the archive lacks entry \(next)") }
  }

  /// Verifies a new object, and returns the indices of its entries.
  private func read(_ object: ArchiveObject) throws -> Range<LogIndex> {
    try archive.verify(object)
    guard object.kind == .entries else {
      let boundary = object.kind == .snapshot ? try archive.snapshot(object).header.boundary : nil
      // No entry corresponds to the snapshot of a sole founder.
      let founding = NodeOpener.foundingPosition
      let term =
        committed[object.last.index]?.term
        ?? (object.last.index == founding.index ? founding.term : 0)
      if boundary?.index ?? 0 != object.previous.index || term != object.last.term {
        oracle.recordViolation("the archived base \(object.name) is not a committed state")
      }
      return 0..<0
    }
    let indices = object.previous.index + 1...object.last.index
    for entry in try archive.batches(of: object).flatMap({ try $0.entries() }) {
      compare(entry, with: committed[entry.index] ?? archived[entry.index] ?? entry)
      archived[entry.index] = entry
    }
    return Range(indices)
  }

  private func compare(_ entry: Entry, with expected: Entry?) {
    guard entry != expected else { return }
    oracle.recordViolation("archived entry \(entry.index) is not the committed entry")
  }

  private func compare(points: [ClosedRange<LogIndex>]) {
    let previous = RangeSet(exchange(&restorePoints, with: points).map { Range($0) })
    guard let lost = previous.subtracting(RangeSet(points.map { Range($0) })).ranges.last else {
      return
    }
    // The log's time follows the clocks, and each change of leader can round it up.
    let error = oracle.clockErrorRange.upperBound + oracle.leaders.count
    let now = SimulatedHost.wallClockStart + Int(oracle.world.now / 1_000_000) + error
    if let retention, let time = committed[lost.upperBound]?.time,
      time + retention <= LogTime(milliseconds: UInt64(now)),
      points.last?.upperBound ?? 0 >= lost.upperBound
    {
      return oracle.count(.archivePruning)
    }
    oracle.recordViolation("the archive lost the restore points \(lost)")
  }

  private func checking(_ body: () throws -> Void) {
    do {
      try body()
    } catch {
      oracle.recordViolation("the archive cannot be checked: \(error)")
    }
  }
}
