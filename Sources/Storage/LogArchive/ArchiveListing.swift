import LogFormat
import LogRecovery

/// The objects of one cluster or log, and the histories that they form.
///
/// Each object is labeled with an epoch, and marks link each epoch to its parent. A history consists
/// of the objects of one epoch, and those of its ancestors up to the indices in the links.
struct ArchiveListing: Sendable {
  /// For each epoch of a history, the last index that the history takes from it.
  typealias Lineage = [UInt64: LogIndex]

  /// The last epoch of a history: no other epoch continues all that is known of it.
  struct Tip {
    let epoch: UInt64
    let lastIndex: LogIndex
    let isAbandoned: Bool
  }

  /// The objects, ordered by `ArchiveObject.areOrdered`. The catalogs of a group share this array.
  var objects: [ArchiveObject] = []
  /// Some of the temporary files of uploads, with the latest time in each.
  var partials: [(name: String, time: LogTime)] = []

  /// The tips, ordered by their last index.
  var tips: [Tip] {
    var (ends, continued, abandoned) = (Lineage(), Lineage(), Lineage())
    for object in objects {
      if object.kind == .abandoned {
        abandoned[object.history.epoch] = object.last.index
      } else {
        ends[object.history.epoch] = object.last.index
        if object.kind == .epoch { continued[object.parent] = object.last.index }
      }
    }
    return ends.filter { !continued.contains($0.value, of: $0.key) }
      .map { Tip(epoch: $0, lastIndex: $1, isAbandoned: abandoned.contains($1, of: $0)) }
      .sorted { ($0.lastIndex, $0.epoch) < ($1.lastIndex, $1.epoch) }
  }

  /// The tips that no operator has abandoned. More than one is a fork.
  var liveTips: [Tip] { tips.filter { !$0.isAbandoned } }

  func lineage(of epoch: UInt64) -> Lineage {
    let links = Dictionary(grouping: objects.lazy.filter { $0.kind == .epoch }, by: \.history.epoch)
    var (lineage, pending) = ([epoch: LogIndex.max], [epoch])
    while let child = pending.popLast() {
      for link in links[child] ?? [] {
        let limit = min(link.last.index, lineage[child]!)
        guard !lineage.contains(limit, of: link.parent) else { continue }
        lineage[link.parent] = limit
        pending.append(link.parent)
      }
    }
    return lineage
  }

  /// Adds an object, and returns the one with the same name that it replaces.
  @discardableResult
  mutating func insert(_ object: ArchiveObject) -> ArchiveObject? {
    let position = objects.partitioningIndex { !ArchiveObject.areOrdered($0, object) }
    if position < objects.count, !ArchiveObject.areOrdered(object, objects[position]) {
      return exchange(&objects[position], with: object)
    }
    objects.insert(object, at: position)
    return nil
  }
}

extension ArchiveListing.Lineage {
  func contains(_ index: LogIndex, of epoch: UInt64) -> Bool {
    self[epoch].map { $0 >= index } ?? false
  }

  /// Returns whether any part of `object` belongs to the history.
  func uses(_ object: ArchiveObject) -> Bool {
    let first = object.kind == .entries ? object.previous.index + 1 : object.last.index
    return contains(first, of: object.history.epoch)
  }
}
