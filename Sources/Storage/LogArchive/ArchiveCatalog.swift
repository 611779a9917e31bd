public import LogFormat
import LogRecovery

/// The objects of one history, and the restore points that follow from their names.
///
/// An index is a restore point if the archive has a base at or before it, the entries that this
/// base retains, and all entries from the base through that index.
///
/// A catalog takes about 100 bytes of memory for each object.
public struct ArchiveCatalog: Sendable {
  /// The history that the objects belong to.
  public private(set) var history: ArchiveHistory
  /// The highest index in any object, or 0 if there are no objects.
  public private(set) var lastIndex: LogIndex = 0
  /// Whether `Archive.abandon(_:)` has given up this history.
  public let isAbandoned: Bool
  /// Call `select` after changing this.
  var listing: ArchiveListing
  private(set) var lineage = ArchiveListing.Lineage()
  /// The usable bases, ordered by rank.
  private(set) var bases: [ArchiveObject] = []
  /// The starts whose trim was undone, each with the first index to which it no longer applies.
  private var undoneStarts: [(base: ArchiveObject, end: LogIndex)] = []
  /// The highest boundary of a start in `bases`.
  private var trimmedIndex: LogIndex = 0
  /// The index of the first damaged snapshot. From there on, a trimmed log lacks its state.
  private var lostSnapshotIndex = LogIndex.max
  /// The indices of the usable entries.
  private var entries = RangeSet<LogIndex>()
  private(set) var damaged: Set<ArchiveObject> = []

  init(_ history: ArchiveHistory, in listing: ArchiveListing, isAbandoned: Bool = false) {
    (self.history, self.listing, self.isAbandoned) = (history, listing, isAbandoned)
    select(history.epoch)
  }

  /// The bases and the objects of entries, ordered by their last index, except those that are known
  /// to be damaged. Ranges of entries may overlap, and may extend into the other side of a fork.
  public var objects: some BidirectionalCollection<ArchiveObject> {
    listing.objects.lazy.filter(isUsable)
  }

  /// The highest term in any history of the group.
  package var lastTerm: Term { listing.objects.lazy.map(\.last.term).max() ?? 0 }

  /// The index of the newest base and the earliest time in the next object, if there is one.
  package var newestBase: (index: LogIndex, replacedAt: LogTime)? {
    guard let index = bases.last?.last.index else { return nil }
    return objects(containing: index + 1).first { _ in true }.map { (index, $0.times.lowerBound) }
  }

  private func isUsable(_ object: ArchiveObject) -> Bool {
    !object.isMark && lineage.uses(object) && !damaged.contains(object)
  }

  /// Returns the part of `object.indices` that belongs to this history.
  package func indices(of object: ArchiveObject) -> Range<LogIndex> {
    object.indices.clamped(to: 0..<min(lineage[object.history.epoch] ?? 0, object.last.index) + 1)
  }

  /// Makes this the catalog of the history that ends with `epoch`.
  mutating func select(_ epoch: UInt64) {
    (history.epoch, lineage) = (epoch, listing.lineage(of: epoch))
    (bases, trimmedIndex, entries, lastIndex) = ([], 0, RangeSet(), 0)
    (undoneStarts, lostSnapshotIndex) = ([], .max)
    for object in listing.objects { add(object) }
  }

  private mutating func add(_ object: ArchiveObject) {
    // The mark outlives the entries of its history, whose remainder must not pass for all of it.
    if object.kind == .abandoned, object.history == history {
      lastIndex = max(lastIndex, object.last.index)
    }
    guard !object.isMark, lineage.uses(object) else { return }
    let indices = indices(of: object)
    lastIndex = max(lastIndex, indices.upperBound - 1)
    // A log cannot undo a trim. If it has grown without one, it was copied or repaired.
    if object.kind == .entries, object.parent < trimmedIndex {
      let isUndone: (ArchiveObject) -> Bool = {
        $0.kind == .start && $0.previous.index > object.parent
          && $0.last.index < indices.upperBound - 1
      }
      undoneStarts += bases.filter(isUndone).map {
        ($0, max($0.last.index, object.previous.index) + 1)
      }
      bases.removeAll(where: isUndone)
      trimmedIndex = bases.last { $0.kind == .start }?.previous.index ?? 0
    }
    if object.kind == .start { trimmedIndex = max(trimmedIndex, object.previous.index) }
    guard !damaged.contains(object), object.size > 0 || object.kind == .start else {
      if object.kind == .snapshot { lostSnapshotIndex = min(lostSnapshotIndex, object.last.index) }
      return
    }
    if object.isBase {
      bases.insert(object, at: bases.partitioningIndex { $0.rank > object.rank })
    } else {
      entries.insert(contentsOf: indices)
    }
  }

  mutating func insert(_ object: ArchiveObject) {
    if let replaced = listing.insert(object) { damaged.remove(replaced) }
    add(object)
  }

  /// Excludes objects from the restore points.
  package mutating func markDamaged(_ objects: [ArchiveObject]) {
    damaged.formUnion(objects)
    select(history.epoch)
  }

  /// The indices that can be restored, in ascending order.
  public var restorePoints: [ClosedRange<LogIndex>] { restorable.ranges.map { ClosedRange($0) } }

  /// The indices after the first restore point and through `lastIndex` that cannot be restored.
  public var gaps: [ClosedRange<LogIndex>] {
    let restorable = restorable
    let first = restorable.ranges.first?.lowerBound ?? 1
    return RangeSet(first..<lastIndex + 1).subtracting(restorable).ranges.map { ClosedRange($0) }
  }

  /// Returns the base for restoring `index`: the newest snapshot, or else the oldest start.
  ///
  /// With `skipsTrimmedEntries`, the newest start takes the place of the oldest.
  public func base(for index: LogIndex, skipsTrimmedEntries: Bool = false) -> ArchiveObject? {
    let usable = bases.lazy.filter { points(from: $0)?.contains(index) == true }
    // No entry records a trim, so it may be later than `index`, or that of a copy of the log.
    return usable.last { $0.kind == .snapshot }
      ?? (skipsTrimmedEntries ? usable.last : usable.first)
      ?? undoneStarts.first { index < $0.end && points(from: $0.base)?.contains(index) == true }?
      .base
  }

  /// Returns the last restore point at or before `index`, or else the first one after it.
  public func nearestPoint(to index: LogIndex) -> LogIndex? {
    let points = restorePoints
    return points.last { $0.lowerBound <= index }.map { min($0.upperBound, index) }
      ?? points.first?.lowerBound
  }

  /// Returns the parts of `range` whose entries are not archived.
  public func missingEntries(in range: Range<LogIndex>) -> [Range<LogIndex>] {
    Array(RangeSet(range).subtracting(entries).ranges)
  }

  /// Returns the ranges of archived entries at or after `index`, in ascending order.
  public func archivedEntries(from index: LogIndex) -> [ClosedRange<LogIndex>] {
    entries.subtracting(RangeSet(0..<index)).ranges.map { ClosedRange($0) }
  }

  /// Returns why `index`, which must not be a restore point, cannot be restored.
  package func obstacle(to index: LogIndex) -> (code: ArchiveError.Code, reason: String) {
    guard index <= lastIndex else {
      return (.notRestorable, "the archive ends at index \(lastIndex)")
    }
    guard let base = bases.last(where: { $0.last.index <= index }) else {
      return (
        bases.isEmpty ? .missing : .notRestorable, "the archive has no snapshot at or before it"
      )
    }
    guard let gap = missingEntries(in: base.indices.lowerBound..<index + 1).first else {
      return (.corrupt, "the snapshot at index \(lostSnapshotIndex) is damaged")
    }
    return (.missing, "the archive is missing \(RangeFormat.entries(ClosedRange(gap)))")
  }

  /// Returns an error that names the restore point nearest to `index`.
  package func failure(_ code: ArchiveError.Code, _ message: String, near index: LogIndex)
    -> ArchiveError
  {
    let nearest = nearestPoint(to: index)
    let remedy =
      nearest.map { "the nearest restore point is index \($0)" }
      ?? "history \(history) has no restore point"
    return ArchiveError(code, "\(message); \(remedy)", nearestIndex: nearest)
  }

  /// Returns the newest base through `index` that holds nothing later than `time`, and has only
  /// such objects between `kept` and itself. It serves all later restore points from that time on,
  /// and the entries from `first`.
  func oldestNeededBase(
    at time: LogTime, after kept: LogIndex?, through index: LogIndex, keeping first: LogIndex
  ) -> ArchiveObject? {
    let start = kept.map { $0 + 1 } ?? 0
    let limit = objects.lazy
      .filter { $0.kind != .start && $0.times.upperBound > time && $0.last.index >= start }
      .reduce(index) { min($0, $1.isBase ? $1.last.index : $1.previous.index) }
    // A later entry proves that a trim is old. A full store may lack it, so the backup's time counts.
    let dated = objects.last { $0.kind == .entries && $0.times.lowerBound <= time }?.previous.index
    return bases.last {
      ($0.kind != .start || $0.last.index <= dated ?? 0 || !entries.contains($0.last.index + 1))
        && $0.last.index <= limit && $0.previous.index < first
        && $0.times.upperBound <= time
        && points(from: $0)?.contains($0.last.index) == true
    }
  }

  /// Returns the objects that contain the entry at `index`.
  func objects(containing index: LogIndex) -> some Sequence<ArchiveObject> {
    listing.objects[listing.objects.partitioningIndex { $0.last.index >= index }...].lazy.filter {
      $0.kind == .entries && $0.previous.index < index && isUsable($0)
        && indices(of: $0).contains(index)
    }
  }

  private var restorable: RangeSet<LogIndex> {
    let undone = undoneStarts.compactMap { points(from: $0.base)?.clamped(to: 0..<$0.end) }
    return RangeSet(bases.compactMap(points) + undone)
  }

  /// Returns the indices that can be restored from `base`, or `nil` if there are none.
  private func points(from base: ArchiveObject) -> Range<LogIndex>? {
    let (first, ranges) = (base.indices.lowerBound, entries.ranges)
    let run = ranges[ranges.partitioningIndex { $0.upperBound > first }...].first
    var end = run?.contains(first) == true ? run!.upperBound : first
    if base.kind == .start, first > 1 { end = min(end, lostSnapshotIndex) }
    return end > base.last.index ? base.last.index..<end : nil
  }
}

extension ArchiveCatalog: CustomStringConvertible {
  /// The history with its last index, and the latest time in its last object.
  public var description: String {
    let last = objects.last { $0.kind != .start && $0.last.index == lastIndex }
    let time = last.map { ", \($0.times.upperBound)" } ?? ""
    return "\(history) (through index \(lastIndex)\(time))"
  }
}
