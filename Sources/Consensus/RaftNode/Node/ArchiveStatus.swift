public import LogFormat

/// The progress of continuous archiving, as one node knows it.
///
/// Only the leader writes to the archive and measures the lag. Other nodes list the archive when
/// they need to free space, so their values can be old.
public struct ArchiveStatus: Hashable, Sendable {
  /// The newest run of consecutive restore points, or `nil` if the node knows of none.
  public var restorePoints: ClosedRange<LogIndex>?
  /// The number of gaps between the archive's restore points.
  public var gapCount = 0
  /// The number of committed entries after the last restore point. It is 0 except on the leader.
  public var lagEntries: UInt64 = 0
  /// An upper bound for how long the oldest of those entries has waited under this leader.
  public var lag = Duration.zero
  /// The reason why the latest attempt to read or write the archive failed, or `nil` if it did not.
  public var error: String?

  package init() {}
}
