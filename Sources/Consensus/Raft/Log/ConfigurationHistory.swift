import LogFormat

/// The configuration entries in the log.
///
/// The latest configuration is active from the moment it is appended, even if it is uncommitted.
/// Truncating it reactivates the previous one (Raft dissertation 4.1).
///
/// Invariant: `entries` is sorted by index, and every index is greater than `base.index`.
struct ConfigurationHistory {
  /// The configuration that was active before the first element of `entries`. It comes from
  /// bootstrap, from a snapshot or from a log entry that has since been compacted. It is committed,
  /// and its index can be past the end of a log that is behind its snapshot.
  private(set) var base: ConfigurationEntry
  private(set) var entries: [ConfigurationEntry] = []

  init(_ base: ConfigurationEntry) { self.base = base }

  /// The active configuration.
  var latest: ConfigurationEntry { entries.last ?? base }

  /// Returns the last element of `entries` at or before log index `index`, or `base` if there is no
  /// such element.
  func active(_ index: LogIndex) -> ConfigurationEntry {
    entries.last { $0.index <= index } ?? base
  }

  /// Returns whether the configuration active at `index`, or any later one, satisfies `predicate`.
  func contains(from index: LogIndex, where predicate: (Configuration) -> Bool) -> Bool {
    predicate(active(index).configuration)
      || entries.contains { $0.index > index && predicate($0.configuration) }
  }

  func entries(_ indices: ClosedRange<LogIndex>) -> [ConfigurationEntry] {
    // Fast path: most slices start after the last configuration entry.
    guard let last = entries.last, last.index >= indices.lowerBound else { return [] }
    return entries.filter { indices.contains($0.index) }
  }

  mutating func append(_ entry: ConfigurationEntry) {
    require(entry.index > latest.index, "configuration entries must be appended in index order")
    entries.append(entry)
  }

  /// Adds an entry that may precede existing entries.
  mutating func insert(_ entry: ConfigurationEntry) {
    entries.insert(entry, at: entries.firstIndex { $0.index > entry.index } ?? entries.count)
  }

  mutating func truncate(after index: LogIndex) {
    while let last = entries.last, last.index > index { entries.removeLast() }
  }

  /// Makes the configuration active at `index` the new base and discards older ones.
  mutating func compact(through index: LogIndex) {
    base = active(index)
    entries.removeAll { $0.index <= index }
  }
}
