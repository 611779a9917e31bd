package import LogFormat

/// Decides which entries may be deleted from the start of the log.
///
/// The log is compacted up to the boundary of the newest snapshot, except for a reserve: the
/// entries after the fallback snapshot, and those that the policy keeps for lagging followers. A
/// node gives up the whole reserve if its disk is nearly full, and the fallback if it is idle and
/// the state machine has released whole segments. Compaction also waits for local readers, for
/// followers that are catching up and for the archive, as long as their entries fit in the
/// `SpaceBudget`. Corrupt entries that a peer has already compacted wait only for readers.
///
/// The core has the last word. It never compacts past the newest snapshot or the applied index, and
/// while writes fail for lack of space, it compacts up to the boundary without waiting for anyone.
package struct Compactor: ~Copyable {
  /// The last index that each party allows to be deleted, and the log to which that applies.
  package struct Limits {
    /// The boundary of the snapshot. The state machine retains the entries after it.
    package var retention: LogIndex = 0
    /// See `SnapshotPolicy.entriesKept` and `SnapshotPolicy.bytesKept`.
    package var policy = LogIndex.max
    /// See `Node.firstPinned`.
    package var pins = LogIndex.max
    /// See `FileSender`.
    package var catchUp = LogIndex.max
    /// See `ArchiveHold`.
    package var archive = LogIndex.max
    /// The first index that has not been compacted.
    package var firstIndex: LogIndex
    /// The segments of the log, oldest first. There is at least one.
    package var segments: [SegmentRecord]

    package init(firstIndex: LogIndex, segments: [SegmentRecord]) {
      self.firstIndex = firstIndex
      self.segments = segments
    }
  }

  /// An event after which more entries may be deleted.
  package enum Occasion {
    /// A local snapshot has been published. `fallback` is the last index of the fallback snapshot,
    /// or of the new snapshot if there is no fallback.
    case snapshot(fallback: LogIndex)
    /// The node has checked its free space and the progress of its followers.
    case spaceCheck(isNearlyFull: Bool)
    /// No further snapshot can replace the fallback, because the newest one includes every applied
    /// entry. The index is the result of `reclaimableIndex`.
    case idle(reclaimable: LogIndex)
    /// A reader or the archive has advanced.
    case unpinned
    /// The entries through this index are corrupt, a verified snapshot covers them, and they are
    /// released. A peer that has compacted them proves that, so they may be past the local boundary.
    case corruption(through: LogIndex)
  }

  /// How long reclaimable space waits for a new entry, which allows another snapshot.
  private static let reclaimInterval = Duration.seconds(1)

  /// The last index before the reserve, as of the last local snapshot.
  private var reserveLimit: LogIndex = 0
  /// The highest goal that is waiting for a reader or the archive.
  private var delayedGoal: LogIndex?
  /// The time at which a node with reclaimable segments counts as idle.
  package private(set) var deadline: Duration?

  package init() {}

  /// Returns the index through which to compact the log now, or `nil` if there is nothing to do.
  package mutating func decide(on occasion: Occasion, _ limits: Limits) -> LogIndex? {
    let goal: LogIndex
    switch occasion {
    case .snapshot(let fallback):
      (reserveLimit, deadline) = (min(limits.policy, fallback), nil)
      goal = min(limits.retention, reserveLimit)
    case .spaceCheck(let isNearlyFull):
      goal = min(limits.retention, isNearlyFull ? .max : reserveLimit)
      // Each compaction is a manifest edit, so follow an advancing follower in whole segments.
      let firstSegmentEnd = limits.segments[0].end?.index ?? .max
      guard min(goal, firstSegmentEnd) <= limits.catchUp,
        min(goal, limits.catchUp) >= limits.firstIndex
      else { return nil }
    case .idle(let reclaimable): goal = min(limits.retention, reclaimable)
    case .unpinned:
      guard let delayed = delayedGoal.take() else { return nil }
      goal = delayed
    // This node cannot supply corrupt entries to a follower or to the archive.
    case .corruption(let last): return approach(last, upTo: limits.pins)
    }
    // The next space check resumes a compaction that has waited for a follower.
    return approach(min(goal, limits.catchUp), upTo: min(limits.pins, limits.archive))
  }

  /// Limits `goal`, and remembers any remainder for `Occasion.unpinned`.
  private mutating func approach(_ goal: LogIndex, upTo limit: LogIndex) -> LogIndex {
    if goal > limit { delayedGoal = max(delayedGoal ?? 0, goal) }
    return min(goal, limit)
  }

  // MARK: Released segments

  /// Returns the end of the last segment that only the snapshots keep from being deleted, or `nil`
  /// if all such segments together are smaller than `bytesMin`.
  ///
  /// `limits` are those of a snapshot that would be taken now.
  package static func reclaimableIndex(_ limits: Limits, bytesMin: Int) -> LogIndex? {
    let limit = min(limits.retention, limits.policy, limits.pins, limits.catchUp, limits.archive)
    var (bytes, last) = (0, LogIndex?.none)
    for segment in limits.segments {
      guard let end = segment.end, end.index <= limit else { break }
      // Skip the segments that a pending compaction will delete.
      guard end.index >= limits.firstIndex else { continue }
      bytes += segment.seal?.size ?? end.offset
      last = end.index
    }
    return bytes >= bytesMin ? last : nil
  }

  /// Sets `deadline`, unless it is set. The next snapshot clears it.
  package mutating func didFindReclaimableSegments(at now: Duration) {
    if deadline == nil { deadline = now + Self.reclaimInterval }
  }

  /// Clears `deadline` if it has passed, and returns whether it has.
  package mutating func expireDeadline(at now: Duration) -> Bool {
    guard let time = deadline, time <= now else { return false }
    deadline = nil
    return true
  }
}
