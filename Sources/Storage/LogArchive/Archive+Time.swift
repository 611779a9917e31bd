public import LogFormat

extension Archive {
  /// Returns the index of the last archived entry that was written at or before `time`.
  ///
  /// Without `timestamp`, the result is the last entry that had been archived by then, so its
  /// resolution is the interval between uploads.
  ///
  /// - Parameters:
  ///   - time: Milliseconds since the Unix epoch.
  ///   - catalog: The catalog of the history to search.
  ///   - timestamp: Returns the time that an entry records, or `nil` if it records none. The search
  ///     ends before the first entry with a later time.
  /// - Throws: `ArchiveError` with the code `notRestorable` if the archive does not cover `time`.
  public func index(
    at time: UInt64, in catalog: ArchiveCatalog, timestamp: ((Entry) -> UInt64?)? = nil
  ) throws -> LogIndex {
    func failure(_ reason: String, near index: LogIndex) -> ArchiveError {
      catalog.failure(.notRestorable, "cannot restore to that time: \(reason)", near: index)
    }
    guard catalog.objects.contains(where: { $0.time >= time }) else {
      throw failure("nothing has been archived since then", near: .max)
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
    guard let index = found else { throw failure("the archive starts later", near: 0) }
    guard !isAfterGap else {
      throw failure("the entries directly after \(index) are not archived", near: index)
    }
    return index
  }
}
