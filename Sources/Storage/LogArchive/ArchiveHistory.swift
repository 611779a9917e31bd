public import LogFormat

/// Identifies a sequence of entries in which an index always refers to the same entry.
///
/// A cluster has one history, because committed entries never change. A standalone log starts a new
/// timeline when entries that were archived are truncated or lost.
public struct ArchiveHistory: Hashable, Sendable, Comparable, LosslessStringConvertible {
  /// The group ID of the cluster or log.
  public let group: UID
  /// 0 for a cluster. The timelines of a standalone log are numbered from 1.
  public let timeline: Int

  /// Whether this is the history of a cluster rather than a standalone log.
  public var isCluster: Bool { timeline == 0 }

  /// Creates an identifier.
  public init(group: UID, timeline: Int = 0) { (self.group, self.timeline) = (group, timeline) }

  /// Parses the format of `description`.
  public init?(_ text: String) {
    let parts = text.split(separator: ".")
    guard let group = parts.first.flatMap({ UID(String($0)) }),
      let timeline = parts.count == 1 ? 0 : UInt32(parts[1])
    else { return nil }
    self.init(group: group, timeline: Int(timeline))
    guard description == text else { return nil }
  }

  /// The group ID, followed for a standalone log by a period and the timeline.
  public var description: String { isCluster ? "\(group)" : "\(group).\(timeline)" }

  /// Orders histories by group ID, then by timeline.
  public static func < (a: Self, b: Self) -> Bool { (a.group, a.timeline) < (b.group, b.timeline) }
}
