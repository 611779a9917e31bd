import LogFormat
import LogStorage
import Raft

/// A node's view of its disk space, as of the last `Node.checkSpace`.
///
/// A deletion is an entry, and its space returns only after a snapshot. The node therefore reports
/// a full disk, and rejects growth, while it still has space for both. `DiskFullState` handles the
/// writes that fail nevertheless.
struct SpaceState {
  /// The last result of `StorageDirectory.measureCapacity`, unless `assumeNoFreeSpace` lowered it.
  var capacity: Int?
  /// Whether a budget is exhausted.
  fileprivate var isOverBudget = false
  /// Whether the node gives up the fallback snapshot and the entries for lagging followers.
  fileprivate(set) var isNearlyFull = false
  /// Whether a snapshot must free space before the policy calls for one.
  fileprivate(set) var needsSnapshot = false
  /// Whether the headroom stays released until the disk is no longer full.
  var isHeadroomReleased = false
  /// The last value of `Event.growthLimit`. No proposal exceeds the initial value.
  fileprivate var growthLimit = Layout.entryBytesMax
  /// The growth of the log after which the next check is due. A check is due at once if this is not
  /// positive.
  var bytesUntilCheck = 0
  /// The time of the next check, if the node is waiting for space or for a follower.
  fileprivate(set) var deadline: Duration?

  fileprivate static let checkInterval = Duration.milliseconds(200)
}

extension Node {
  /// Whether the node rejects growth for lack of disk space or quota.
  package var isDiskFull: Bool { space.isOverBudget || diskFull != nil }

  /// The free space above which the exact capacity of the disk makes no difference.
  package var freeBytesThreshold: Int { 2 * diskBudget.used + 1 << 30 }

  /// Whether the node is short of space, so that snapshots must not be throttled.
  package var isLowOnSpace: Bool {
    space.isNearlyFull || space.needsSnapshot || sender.needsFreshSnapshot
      || engine.options.bytesMax.map { engine.diskBytes > $0 / 4 * 3 } ?? false
  }

  // MARK: Budgets

  /// The size of the entries that the newest snapshot does not make redundant.
  private var liveLogBytes: Int { engine.bytes(after: snapshots.newest?.boundary.index ?? 0) }

  /// The size of the segments that the state machine has released since the newest snapshot.
  private var releasedLogBytes: Int { liveLogBytes - engine.bytes(after: releasedIndex) }

  /// The amount by which the next snapshot may exceed the newest one.
  ///
  /// Entries that the state machine retains stay in the log, so the growth of the log is only an
  /// upper bound for such a state machine. It counts as constant in size unless it has an estimate.
  var snapshotGrowthBytes: Int {
    guard schedule.policy.isAutomatic else { return 0 }
    if hasRetainedEntries, let estimate = retention.snapshotBytesEstimate {
      return max(0, min(estimate - (snapshots.newest?.bytes ?? 0), schedule.bytesSinceSnapshot))
    }
    guard retention.firstIndex == nil else { return 0 }
    // The schedule misses the entries that were unapplied when the snapshot was captured. The log
    // counts those, but its first segment may also contain entries that the snapshot covers.
    let last = snapshots.newest?.position.index ?? 0
    let first = engine.manifest.segments.last { $0.firstIndex <= last + 1 }
    let laterSegments = first?.end.map { engine.bytes(after: $0.index) } ?? 0
    let unwritten = engine.unwrittenBytes
    return min(
      max(schedule.bytesSinceSnapshot, laterSegments + unwritten), liveLogBytes + unwritten)
  }

  /// False if the state is small and all entries since the last boundary are still retained.
  private var snapshotMayFreeSpace: Bool {
    guard let firstRetained = retention.firstIndex, let newest = snapshots.newest else {
      return true
    }
    return firstRetained > newest.boundary.index + 1
      || newest.bytes > engine.options.initialSegmentBytes
  }

  private var headroomBytes: Int {
    let (quota, capacity) = (engine.options.bytesMax ?? .max, space.capacity ?? .max)
    return min(3 * engine.options.reserveBytes, quota / 16, capacity / 4)
  }

  /// The space that the log needs in addition to its entries, including one new segment.
  private var logOverheadBytes: Int {
    engine.overheadBytes + headroomBytes
      + min(engine.options.initialSegmentBytes, engine.options.segmentBytes)
  }

  /// Returns the space for a second copy of one segment, and of the data at the start of the next.
  private func relocationReserve(of limit: Int) -> Int {
    guard retention.firstIndex != nil, retention.snapshotBytesEstimate != nil else { return 0 }
    let segment = max(limit / 16, engine.options.initialSegmentBytes)
    return min(segment, engine.options.segmentBytes) + min(1 << 20, limit / 32)
  }

  var quotaBudget: SpaceBudget {
    let limit = engine.options.bytesMax ?? .max
    return SpaceBudget(
      limit: limit, needed: logOverheadBytes + liveLogBytes,
      used: logOverheadBytes + engine.bytes(after: 0),
      relocationReserve: relocationReserve(of: limit))
  }

  var diskBudget: SpaceBudget {
    let limit = space.capacity ?? .max
    let (newest, growth) = (snapshots.newest?.bytes ?? 0, snapshotGrowthBytes)
    let next = schedule.policy.isAutomatic ? newest + growth : 0
    // If the log is retained, the next snapshot may free nothing, and another one must still fit.
    let current = retention.firstIndex == nil ? newest : newest + growth
    return SpaceBudget(
      limit: limit, needed: logOverheadBytes + liveLogBytes + current + next,
      used: fileBytes + next,
      relocationReserve: relocationReserve(of: limit))
  }

  /// The estimated size of the log and the published snapshots.
  private var fileBytes: Int { engine.diskBytes + (snapshots.newest?.bytes ?? 0) * snapshots.count }

  var spareSpace: SpareSpace {
    let (quota, disk) = (quotaBudget, diskBudget)
    return SpareSpace(
      liveLogBytes: liveLogBytes,
      logBytesMax: quota.limit - quota.margin / 4 - engine.overheadBytes,
      diskBytes: disk.available - disk.margin)
  }

  // MARK: Checks

  /// Compares the budgets with their limits, tells the core whether the log may grow, and frees
  /// space if necessary.
  mutating func checkSpace() {
    let (quota, disk) = (quotaBudget, diskBudget)
    space.bytesUntilCheck = max(1, min(quota.margin, disk.margin) / 4)
    space.deadline = nil
    guard core.roleKind != .halted else { return }
    updateIsOverBudget(quota: quota, disk: disk)
    updateGrowthLimit(quota: quota, disk: disk)
    space.isNearlyFull = isDiskFull || quota.isNearlyFull || disk.isNearlyFull
    updateNeedsSnapshot(quota: quota, disk: disk)
    limitPreallocation(quota: quota, disk: disk)
    reclaimSpace()
    if isDiskFull || sender.isHolding { space.deadline = now + SpaceState.checkInterval }
  }

  private mutating func updateIsOverBudget(quota: SpaceBudget, disk: SpaceBudget) {
    let wasFull = space.isOverBudget
    let isQuotaFull = quota.isFull(wasFull: wasFull)
    space.isOverBudget = isQuotaFull || disk.isFull(wasFull: wasFull)
    if space.isOverBudget, !wasFull, diskFull == nil {
      state.report(
        .diskFull(Self.error(exhausting: isQuotaFull ? quota : disk, isQuota: isQuotaFull)))
    }
  }

  /// Tells the core the size of the largest proposal that fits.
  private mutating func updateGrowthLimit(quota: SpaceBudget, disk: SpaceBudget) {
    // On the disk, an entry also needs space in the next snapshot.
    let available = min(quota.available, disk.available / 2)
    var limit = 0
    if !isDiskFull {
      // The limit applies to each proposal, so it excludes the growth until the next check.
      space.bytesUntilCheck = max(1, min(space.bytesUntilCheck, available / 8))
      limit = max(1, min(available - space.bytesUntilCheck, Layout.entryBytesMax))
    }
    guard limit != space.growthLimit else { return }
    if space.growthLimit == 0 { state.report(.diskSpaceAvailable) }
    space.growthLimit = limit
    step(.growthLimit(limit))
  }

  /// Calls for a snapshot when half of the available space is used, so that a state that does not
  /// grow never fills the disk.
  private mutating func updateNeedsSnapshot(quota: SpaceBudget, disk: SpaceBudget) {
    let slack = min(quota.available - quota.margin, disk.available - disk.margin)
    // A snapshot during the replay at startup could miss the deletions at the end of the log.
    let hasReplayed = applied >= min(core.commitIndex, recoveredLastIndex)
    let isHalfUsed =
      hasRetainedEntries ? releasedLogBytes > max(slack, 0) : snapshotGrowthBytes > slack
    space.needsSnapshot = hasReplayed && (isDiskFull && snapshotMayFreeSpace || isHalfUsed)
  }

  /// Sets the sizes of the headroom and of new segments.
  private mutating func limitPreallocation(quota: SpaceBudget, disk: SpaceBudget) {
    if !isDiskFull, !snapshots.isTaking { space.isHeadroomReleased = false }
    if space.capacity != nil {
      state.engine.setHeadroom(
        bytes: space.isHeadroomReleased || quota.isNearlyFull ? 0 : headroomBytes)
    }
    // Retry a failed write with the smallest segment that holds it. Once space has returned, the
    // remaining writes share segments again, because each new segment takes several syncs.
    let mayBeShort = space.capacity == nil || disk.isNearlyFull || quota.isNearlyFull
    let needsSmallest = isWaitingForSpace || diskFull != nil && mayBeShort
    let divisor = disk.isNearlyFull ? 64 : 16
    state.engine.limitSegments(toBytes: needsSmallest ? 0 : disk.limit / divisor)
    state.engine.limitRepacking(toBytes: diskFull == nil ? disk.available : 0)
  }

  /// Compacts the log, and starts a snapshot if space or a lagging follower calls for one.
  private mutating func reclaimSpace() {
    let wasHolding = sender.isHolding
    sender.updateHold(within: spareSpace, bytesKept: schedule.policy.bytesKept, &state)
    compact(on: .spaceCheck(isNearlyFull: space.isNearlyFull))
    if space.needsSnapshot || wasHolding || sender.isHolding { takeSnapshotIfDue() }
  }

  private static func error(exhausting budget: SpaceBudget, isQuota: Bool) -> LogError {
    let needed = budget.needed + budget.relocationReserve + budget.margin
    return isQuota
      ? LogError(
        .quotaExceeded,
        "the log needs \(needed) bytes and its quota is \(budget.limit); delete data or raise the "
          + "quota")
      : LogError(
        .diskFull,
        "the log and two snapshots need \(needed) bytes and the disk has \(budget.limit) for them; "
          + "delete data or add space")
  }

  /// Gives all space that the log can spare to the snapshot that is about to be written.
  mutating func makeSpaceForSnapshot() {
    // Ending the active segment also spares a transfer from holding that segment's entries.
    guard isDiskFull || diskBudget.isNearlyFull || sender.needsFreshSnapshot else { return }
    state.engine.releaseUnusedSpace()
    releaseHeadroom()
  }

  /// Lowers the capacity to the size of the node's files until the next measurement.
  ///
  /// A failed write shows that the last measurement is outdated. If the node still relied on it,
  /// new entries would fill the released headroom and leave no space for deletions.
  mutating func assumeNoFreeSpace() {
    if let capacity = space.capacity { space.capacity = min(capacity, fileBytes) }
  }

  /// Releases the headroom, after a write has failed or before a snapshot that may need it.
  mutating func releaseHeadroom() {
    space.isHeadroomReleased = true
    space.bytesUntilCheck = 0
  }
}
