public import LogFormat
package import LogRecovery
import LogStorage
import Raft

/// The disk usage and health of a node's log, for diagnostics.
public struct StorageStatus: Hashable, Sendable {
  /// The index range and size of one segment file.
  public struct Segment: Hashable, Sendable {
    /// The index of the first entry in the segment.
    public var firstIndex: LogIndex
    /// The index of the last entry, or `firstIndex - 1` if the segment is empty.
    public var lastIndex: LogIndex
    /// The size of the file in bytes. For an unsealed segment, this includes preallocated space.
    public var bytes: Int
    /// Whether the segment is complete and its footer has been written.
    public var isSealed: Bool
    /// The size that a retention limit counts: the uncompressed payloads, plus 24 bytes per entry.
    public var entryBytes = 0
    /// Whether the file also has truncated entries, so that `entryBytes` omits the payloads.
    package var isCut = false
  }

  /// The segments of the log, in index order.
  public var segments: [Segment]
  /// The total size of the log's files in bytes, including preallocated space but not snapshots.
  public var bytes: Int
  /// The number of syncs that the log writer has performed since the node started.
  public var syncs: Int
  /// The space that repacking could free, in bytes.
  public var paddingBytes = 0
  /// The space that repacking has freed since the node started, in bytes.
  public var repackedBytes = 0
  /// Up to 32 files that were found to be damaged during or since the node's start. The files that
  /// are still damaged come first, followed by the most recent repairs.
  public var damagedFiles: [DamagedFile] = []
  /// The number of files that are still damaged, including any that `damagedFiles` omits.
  public var unrepairedFileCount = 0
  /// Whether the state machine cannot catch up until unreadable entries have been repaired.
  public var isBlockedOnRepair = false
  /// Whether the disk or the quota is full, so that this node has space only for deletions.
  public var isDiskFull = false
  /// The space that the node may use, in bytes: its quota, or its files and the free space of the
  /// disk, whichever leaves less. It is `nil` if neither is limited.
  public var capacityBytes: Int?
  /// The part of the capacity that the node cannot reclaim, in bytes. On a disk, it includes two
  /// snapshots.
  public var liveBytes = 0
  /// The value of `liveBytes` above which the disk counts as full, or `nil` without a capacity.
  public var thresholdBytes: Int?
  /// The progress of continuous archiving, or `nil` if the node has no archive.
  public var archive: ArchiveStatus?
  /// The ID of the cluster that the log belongs to.
  public var group: UID
  /// The recent epochs of the applied entries.
  package var epochs = EpochHistory()
}

extension Node {
  package var storage: StorageStatus {
    let (segments, isLimited) = (engine.manifest.segments, budget.report.isLimited)
    return StorageStatus(
      segments: segments.enumerated().map { i, segment in
        let next = i + 1 < segments.count ? segments[i + 1].firstIndex : engine.lastIndex + 1
        var result = StorageStatus.Segment(
          firstIndex: segment.firstIndex, lastIndex: next - 1,
          bytes: segment.seal?.size ?? segment.capacity,
          isSealed: segment.seal != nil, entryBytes: engine.entryBytes(of: segment))
        result.isCut = segment.end?.isTruncated(from: segment.firstIndex) ?? false
        return result
      },
      bytes: engine.diskBytes, syncs: engine.syncCount, paddingBytes: engine.paddingBytes,
      repackedBytes: engine.repackedBytes,
      isBlockedOnRepair: hasUnknownConfiguration || repairer.hasCorruptEntries(after: applied),
      isDiskFull: isDiskFull, capacityBytes: isLimited ? budget.capacity : nil,
      liveBytes: budget.liveBytes, thresholdBytes: isLimited ? budget.thresholdBytes : nil,
      group: group)
  }

  /// Returns whether the data affected by a recovery finding still awaits verification or
  /// replacement.
  package func isRepairing(_ finding: Finding) -> Bool {
    if finding.verdict.severity >= .corrupt, lossRecord != nil || memberCount == 0 { return true }
    return repairer.isSuspect(file: finding.file)
  }

  /// Whether a requested scrub, with its repairs, is in progress. It does not wait for retries.
  package var isScrubRequested: Bool { repairer.isScrubRequested }
  /// After a scrub, a file that it could not check.
  package var uncheckedFile: String? { repairer.uncheckedFile }

  /// Whether a scrub has found the entry to be corrupt and it has not been repaired yet.
  package func isKnownCorrupt(_ index: LogIndex) -> Bool { repairer.isCorrupt(index) }

  /// Whether unreadable entries may be configurations.
  package var hasUnknownConfiguration: Bool { !core.unknownConfigurations.isEmpty }

  /// The range from the first to the last unreadable entry that may be a configuration.
  package var unknownConfigurationRange: ClosedRange<LogIndex>? {
    let ranges = core.unknownConfigurations.ranges
    guard let first = ranges.first, let last = ranges.last else { return nil }
    return first.lowerBound...last.upperBound - 1
  }
}
