public import LogFormat

/// The place in a log at which a read starts. It is resolved when the iteration begins.
public enum ReadPosition: Hashable, Sendable {
  /// The first retained entry.
  case earliest
  /// The entry after the current end of the log.
  case latest
  /// The first entry at or after this index. The read fails with `trimmed` if entries from this
  /// index onward have been trimmed, and with `outOfRange` if the log ends before `index - 1`.
  case index(LogIndex)
  /// The first retained entry whose time is at or after this time. As with `earliest`, entries that
  /// have been trimmed are no error.
  case time(LogTime)
  /// The first entry that the snapshot of a `SegmentedLog` does not cover. Without a snapshot, this
  /// is index 1. On a replicated log, it is the same as `earliest`.
  case afterSnapshot

  /// The time of the position, before which a read skips entries until it has delivered one.
  package var startTime: LogTime? { if case .time(let time) = self { time } else { nil } }

  /// The first entry after `index`. Use this to resume after the last processed entry, or after 0.
  public static func after(_ index: LogIndex) -> Self { .index(min(index, .max - 1) + 1) }
}
