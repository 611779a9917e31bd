public import LogFormat

/// The indices of the first and last entries that a log retains.
public struct LogBounds: Hashable, Sendable {
  /// The index of the first retained entry, or `lastIndex + 1` if there is none.
  public let firstIndex: LogIndex
  /// The index of the last entry, even if it has been trimmed, or 0 if none was ever appended.
  public let lastIndex: LogIndex

  package init(firstIndex: LogIndex, lastIndex: LogIndex) {
    self.firstIndex = firstIndex
    self.lastIndex = lastIndex
  }

  /// Whether the log retains no entries.
  public var isEmpty: Bool { firstIndex > lastIndex }
}
