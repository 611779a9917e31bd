package import LogFormat

extension Archive {
  /// Returns the index after which all entries are later than `time`, and through which none is.
  package func index(at time: LogTime, in catalog: ArchiveCatalog) throws -> LogIndex {
    // The last entry that is not later, and the first that is.
    var (before, after) = (LogIndex?.none, LogIndex?.none)
    var peak: (time: LogTime, indices: ClosedRange<LogIndex>) = (.epoch, 0...0)
    func record(_ indices: ClosedRange<LogIndex>, _ latest: LogTime) {
      if latest > time {
        after = min(after ?? .max, indices.lowerBound)
      } else {
        before = max(before ?? 0, indices.upperBound)
        if latest >= peak.time { peak = (latest, indices) }
      }
    }
    for object in catalog.objects {
      if object.isBase {
        // The base of a new log has no time.
        guard object.kind == .snapshot, object.times.upperBound > .epoch,
          object.times.upperBound <= time
        else { continue }
        record(object.last.index...object.last.index, object.times.upperBound)
      } else if object.times.contains(time) || catalog.indices(of: object) != object.indices {
        try read(ClosedRange(catalog.indices(of: object)), in: catalog) { entries in
          for entry in entries { record(entry.index...entry.index, entry.time) }
          return true
        }
      } else {
        record(ClosedRange(catalog.indices(of: object)), object.times.upperBound)
      }
    }
    func failure(_ reason: String, near index: LogIndex) -> ArchiveError {
      catalog.failure(.notRestorable, "cannot restore to \(time): \(reason)", near: index)
    }
    guard let before else { throw failure("all archived entries are later", near: 0) }
    // A base stands for the entries that are not archived.
    let archived = catalog.archivedEntries(from: 1)
    for base in catalog.objects
    where base.kind == .snapshot && base.last.index <= before && base.times.lowerBound > time
      && !archived.contains(where: { $0.contains(base.last.index) })
    {
      after = min(after ?? .max, max(base.last.index, 1))
    }
    if let after, after <= before {
      throw failure(
        "entry \(after) is later, but entry \(before) is not, because a clock was corrected; choose "
          + "an index from \(after - 1) to \(before)",
        near: catalog.base(for: after - 1) == nil ? before : after - 1)
    }
    guard after == before + 1 else {
      throw failure(
        "entry \(before + 1) is not archived, so writes before that time may be missing",
        near: before)
    }
    // After a step back, the entries that seem to be earlier may have been written later.
    var last = catalog.bases.last { $0.kind == .snapshot && $0.last.index == before }?.times
      .upperBound
    if last == nil {
      try read(before...before, in: catalog) { entries in
        last = entries[0].time
        return false
      }
    }
    if let last, last + .seconds(1) < peak.time {
      var index = peak.indices.lowerBound
      try? read(peak.indices, in: catalog) { entries in
        index = entries.last { $0.time == peak.time }?.index ?? index
        return true
      }
      throw failure(
        "the time steps back from \(peak.time) to \(last), because a clock was wrong; choose an "
          + "index from \(index) to \(before)", near: index)
    }
    // Likewise, the next entry proves nothing if its time was later found to be ahead.
    var next: [Entry] = []
    if let object = catalog.objects(containing: before + 1).first(where: { _ in true }) {
      let indices = before + 1...catalog.indices(of: object).upperBound - 1
      do {
        try read(indices, in: catalog) { entries in
          next = [next.first ?? entries[0], (next + entries).min { $0.time < $1.time }!]
          return true
        }
      } catch let error as ArchiveError where error.object != nil {
        throw catalog.failure(
          error.code, "cannot restore to \(time) without the next entry: \(error)", near: before)
      }
    }
    if let proof = next.first?.time {
      let corrected =
        next.first { $0.time + .seconds(1) < proof }?.index
        ?? catalog.objects.first {
          $0.kind != .start && ($0.isBase ? $0.last : $0.previous).index > before
            && $0.times.lowerBound + .seconds(1) < proof
        }.map { min($0.last.index, catalog.lastIndex) }
      if let corrected {
        throw failure(
          "entry \(before + 1) is from \(proof), but the clock was then set back; choose an index "
            + "from \(before) to \(corrected - 1)", near: before)
      }
    }
    return before
  }
}
