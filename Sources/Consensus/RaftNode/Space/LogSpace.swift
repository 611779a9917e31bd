package import LogFormat
import LogStorage
import Raft

/// The disk usage of the log, for a state machine that relocates the data that it retains.
package struct LogSpace: Sendable {
  package enum Pressure: Sendable {
    case none
    /// Less than a quarter of the limit is available, or a follower is full.
    case low
    /// The node rejects growth, because of its own disk or those of its followers.
    case full
  }

  /// The segments that have ended and been applied, oldest first. Only whole segments can be deleted.
  package var segments: [(lastIndex: LogIndex, bytes: Int)]
  /// The lower of the quota and the capacity of the disk, in bytes.
  package var limitBytes: Int
  /// The bytes that relocation may append without using the space for deletions and snapshots.
  package var relocationBytesMax: Int
  package var pressure: Pressure

  package init(
    segments: [(lastIndex: LogIndex, bytes: Int)], limitBytes: Int, relocationBytesMax: Int,
    pressure: Pressure
  ) {
    self.segments = segments
    self.limitBytes = limitBytes
    self.relocationBytesMax = relocationBytesMax
    self.pressure = pressure
  }
}

extension Node {
  /// Whether at least half of the space remains that a full node has left for deletions.
  package var hasDeletionMargin: Bool {
    !isOutOfSpace && [quotaBudget, diskBudget].allSatisfy { $0.available >= $0.margin / 2 }
  }

  package var logSpace: LogSpace {
    let (quota, disk) = (quotaBudget, diskBudget)
    // The leader does not know the capacity of a full follower, so it assumes a small one.
    let followerLimit = core.isAnyFollowerFull ? 64 << 20 : Int.max
    let isLow =
      quota.available < quota.limit / 4 || disk.available < disk.limit / 4 || followerLimit < .max
    return LogSpace(
      segments: engine.manifest.segments.compactMap { segment in
        guard let end = segment.end, end.index <= applied else { return nil }
        return (end.index, segment.seal?.size ?? end.offset)
      },
      limitBytes: min(quota.limit, disk.limit, followerLimit),
      relocationBytesMax: isOutOfSpace ? 0 : min(quota.relocationBytesMax, disk.relocationBytesMax),
      pressure: isDiskFull || core.areFollowersFull ? .full : isLow ? .low : .none)
  }
}
