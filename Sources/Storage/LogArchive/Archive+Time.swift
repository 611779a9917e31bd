package import LogFormat
import LogIO

extension Archive {
  /// The wall clock in milliseconds since the Unix epoch.
  package static var now: UInt64 { wallClockNow() }

  /// Returns the index of the last archived entry that was written at or before `time`.
  package func index(
    at time: UInt64, in catalog: ArchiveCatalog, timestamp: ((Entry) -> UInt64?)? = nil
  ) throws -> LogIndex {
    func failure(_ reason: String, near index: LogIndex) -> ArchiveError {
      catalog.failure(.notRestorable, "cannot restore to that time: \(reason)", near: index)
    }
    let times = catalog.objects.lazy.map(\.time)
    let (oldest, newest) = (times.min() ?? 0, times.max() ?? 0)
    guard newest >= time else {
      throw failure("the last upload was at \(LogTime(milliseconds: newest))", near: .max)
    }
    var found = catalog.objects.last { $0.time <= time }?.last.index
    var isAfterGap = false
    if let timestamp {
      var (next, isPast) = ((found ?? 0) + 1, false)
      for range in catalog.archivedEntries(from: next) where !isPast {
        if range.lowerBound > next { isAfterGap = true }
        next = range.upperBound + 1
        do {
          try read(range, in: catalog) { entries in
            for entry in entries where !isPast {
              guard let written = timestamp(entry) else { continue }
              if written > time {
                isPast = true
              } else {
                (found, isAfterGap) = (entry.index, false)
              }
            }
            return !isPast
          }
        } catch let error as ArchiveError where error.object != nil {
          var intact = catalog
          intact.remove([error.object!])
          throw intact.failure(error.code, error.message, near: found ?? 0)
        }
      }
      if !isPast, next <= catalog.lastIndex { isAfterGap = true }
    }
    guard let index = found else {
      throw failure("the oldest object is from \(LogTime(milliseconds: oldest))", near: 0)
    }
    guard !isAfterGap else {
      throw failure("the entries directly after \(index) are not archived", near: index)
    }
    return index
  }
}
