public import LogFormat
import LogRecovery

/// The objects of one history, and the restore points that follow from their names.
///
/// An index is a restore point if the archive has a base at or before it, the entries that this
/// base retains, and all entries from the base through that index.
public struct ArchiveCatalog: Sendable {
  /// The history that the objects belong to.
  public let history: ArchiveHistory
  /// The objects, ordered by their last index. Ranges of entries may overlap.
  public private(set) var objects: [ArchiveObject]
  /// The indices of all archived entries.
  private var entries = RangeSet<LogIndex>()

  package init(history: ArchiveHistory, objects: [ArchiveObject] = []) {
    self.history = history
    self.objects = objects.sorted(by: Self.areOrdered)
    for object in self.objects where object.kind == .entries {
      entries.insert(contentsOf: object.indices)
    }
  }

  private static func areOrdered(_ a: ArchiveObject, _ b: ArchiveObject) -> Bool {
    (a.last.index, a.time) == (b.last.index, b.time)
      ? a.name < b.name : (a.last.index, a.time) < (b.last.index, b.time)
  }

  package mutating func insert(_ object: ArchiveObject) {
    let position = objects.partitioningIndex { !Self.areOrdered($0, object) }
    guard position == objects.count || objects[position] != object else { return }
    objects.insert(object, at: position)
    if object.kind == .entries { entries.insert(contentsOf: object.indices) }
  }

  package mutating func remove(_ removed: Set<ArchiveObject>) {
    self = ArchiveCatalog(history: history, objects: objects.filter { !removed.contains($0) })
  }

  /// The highest index in any object, or 0 if there are no objects.
  public var lastIndex: LogIndex { objects.last?.last.index ?? 0 }

  /// The indices that can be restored, in ascending order.
  public var restorePoints: [ClosedRange<LogIndex>] { restorable.ranges.map { ClosedRange($0) } }

  /// The indices after the first restore point and through `lastIndex` that cannot be restored.
  public var gaps: [ClosedRange<LogIndex>] {
    let restorable = restorable
    let first = restorable.ranges.first?.lowerBound ?? 1
    return RangeSet(first..<lastIndex + 1).subtracting(restorable).ranges.map { ClosedRange($0) }
  }

  /// Returns the newest base from which `index` can be restored.
  public func base(for index: LogIndex) -> ArchiveObject? {
    objects.last { points(from: $0)?.contains(index) == true }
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
    let bases = objects.filter { $0.kind != .entries }
    guard let base = bases.last(where: { $0.last.index <= index }) else {
      return (
        bases.isEmpty ? .missing : .notRestorable, "the archive has no snapshot at or before it"
      )
    }
    let gap = missingEntries(in: base.indices.lowerBound..<index + 1)[0]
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

  /// Returns the objects that no restore point at or after `time` needs, in the order in which they
  /// must be deleted. Duplicates are kept, because two pruners could each delete the other's copy.
  package func prunable(before time: UInt64) -> [ArchiveObject] {
    guard let base = oldestNeededBase(at: time) else { return [] }
    let bases = objects.filter { $0.kind != .entries }
    let unneeded = bases.filter { $0.last.index >= base.last.index }.map(\.previous.index).min()!
    return bases.filter { $0.last.index < base.last.index }
      + objects.filter { $0.kind == .entries && $0.last.index <= unneeded }
  }

  /// Returns the base that pruning keeps for the restore points at `time`.
  package func oldestNeededBase(at time: UInt64) -> ArchiveObject? {
    objects.last { $0.time <= time && points(from: $0) != nil }
  }

  /// Returns the objects that contain the entry at `index`.
  func objects(containing index: LogIndex) -> some Sequence<ArchiveObject> {
    objects[objects.partitioningIndex { $0.last.index >= index }...].lazy.filter {
      $0.kind == .entries && $0.previous.index < index
    }
  }

  private var restorable: RangeSet<LogIndex> { RangeSet(objects.compactMap(points)) }

  /// Returns the indices that can be restored from `base`, or `nil` if there are none.
  private func points(from base: ArchiveObject) -> Range<LogIndex>? {
    guard base.kind != .entries else { return nil }
    let first = base.indices.lowerBound
    let end = entries.ranges.first { $0.contains(first) }?.upperBound ?? first
    return end > base.last.index ? base.last.index..<end : nil
  }
}
