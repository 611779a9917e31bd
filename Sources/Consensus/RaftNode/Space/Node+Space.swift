package import LogFormat
import LogStorage
import Raft

/// A node's view of its disk space, as of the last `Node.checkSpace`.
struct SpaceState {
  /// The last result of `StorageDirectory.measureCapacity`, unless `assumeNoFreeSpace` lowered it.
  var capacity: Int?
  /// The uncompressed sizes of the newest snapshot and of its successor.
  var stateBytes: [UID: Int] = [:]
  /// See `NodeOptions.retainedEntriesAddState`.
  var retainedEntriesAddState = false
  /// The batches of `Node.oversizedSegments`, which show how much the cleaner has yet to move.
  fileprivate var batches: [UID: [BatchLocation]] = [:]
  fileprivate var measuredCapacity = 0
  fileprivate(set) var budget = SpaceBudget(SpaceBudget.Usage())
  /// The size of the entries after the boundary of the newest snapshot.
  fileprivate var neededLogBytes = 0
  /// The last report that the core has received.
  fileprivate var report = SpaceReport()
  /// Whether the node has logged that it is full, and not yet that space is available.
  fileprivate var wasFull = false
  /// The requested size of the headroom file, which is 0 while it is released.
  var headroomBytes = 0
  /// The earliest time of the next `LogEngine.retryReserves`. A user's quota can hide a lack of space.
  fileprivate var reserveRetryTime = Duration.zero
  /// The snapshot that a leader has last tried to send, until the node has applied its entries. The
  /// files that can yield to it must not return between two attempts.
  fileprivate var incomingSnapshot = (index: LogIndex(0), boundary: LogIndex(0), bytes: 0)
  /// Whether a snapshot has run out of space, and no measurement has shown room for one.
  var lacksRoomForSnapshot = false
  /// Whether the writes that are being retried failed on the disk, or at a limit that will not move.
  var hasWriteFailed = false
  /// See `SpaceBudget.overdraftBytesMax`. It falls as the log shrinks.
  fileprivate var overdraftBytes = 0
  /// The most that the node may borrow, until it has enough space again.
  fileprivate var overdraftLimit = 0
  /// The last term in which this node, as the leader, has measured the entries of earlier terms.
  fileprivate var admittingTerm: Term?
  /// Whether files that no longer fit are being deleted.
  fileprivate(set) var isYielding = false
  /// The room for deletions in a log that is above its quota and has no cleaner, as a limit on
  /// its size. It falls as the log shrinks.
  fileprivate var logBytesMax: Int?
  /// The last `NodeEvent.releaseSpace`: the entry that a snapshot must cover, and when it expires.
  fileprivate var release: (index: LogIndex, end: Duration) = (0, .zero)
  /// The last released entry at the start of that request and of the one before it. A hold on the log
  /// has the time between them to move on.
  fileprivate(set) var released: (earlier: LogIndex, latest: LogIndex) = (0, 0)
  fileprivate var checkedAppendedBytes = 0
  /// The growth after which the next check is due. A check is due at once if this is not positive.
  var bytesUntilCheck = 0
  /// The time of the next check, if the node is waiting for space or for a follower.
  fileprivate(set) var deadline: Duration?

  /// Returns whether the node can keep the last `logBytes` of its log, and older snapshots.
  func fits(logBytes: Int = 0, snapshotBytes: Int = 0) -> Bool {
    let held = heldBytes(of: logBytes)
    return held + snapshotBytes == 0
      || budget.fits(
        logBytes: held + headroomBytes, snapshotBytes: snapshotBytes + incomingSnapshot.bytes)
  }

  /// Returns the part of the last `logBytes` of the log that the node does not need itself.
  func heldBytes(of logBytes: Int) -> Int { max(logBytes - neededLogBytes, 0) }
}

// Measures the node for its `SpaceBudget`, and carries out the decisions. `DiskFullState` handles
// the writes that fail nevertheless.
extension Node {
  package var budget: SpaceBudget { space.budget }
  /// Whether the node rejects growth for lack of disk space or quota.
  package var isDiskFull: Bool {
    budget.report.isFull || cannotWrite || core.isFullUntilCleanerResumes
  }
  package var cannotWrite: Bool { space.hasWriteFailed || engine.isManifestStalled }
  /// Whether a failed write has shown that the measurements of the capacity so far are outdated.
  package var needsNewCapacity: Bool { space.capacity ?? .max < space.measuredCapacity }
  /// Describes the lack of space that keeps this node from catching up, if there is one.
  package var spaceShortage: String? {
    guard isOutOfSpace, snapshotShortage == nil else { return snapshotShortage }
    let isOwn = diskFull != nil || engine.isManifestStalled
    return isOwn ? "its disk is full" : "a member that the quorum needs has a full disk"
  }
  private var snapshotShortage: String? {
    let (index, _, bytes) = space.incomingSnapshot
    guard max(snapshotIndex ?? 0, applied) < index, fileBytes + bytes > space.capacity ?? .max
    else { return nil }
    return "the disk has no room for the leader's snapshot of \(bytes) bytes; add space"
  }
  /// Whether the node is short of space, so that snapshots and uploads must not be delayed.
  package var isLowOnSpace: Bool {
    budget.isShort || budget.needsSnapshot || sender.needsFreshSnapshot || !allFilesFit
  }
  /// Whether the driver owes a `NodeEvent.applied` for a restored state, even without new entries.
  /// Until then, all retained entries count as live data.
  package var needsStateReport: Bool { !retention.isReported && retention.firstIndex != nil }
  /// See `RaftCore.needsCleaning`.
  package var needsCleaning: Bool { core.needsCleaning }
  /// The estimated size of the log and the published snapshots.
  package var fileBytes: Int { engine.diskBytes + newestSnapshotBytes + snapshots.olderBytes }

  /// The last entry that must make room for the leader's snapshot, or 0. The local state may still
  /// retain it, but the boundary of that snapshot proves that a committed entry has released it.
  ///
  /// Entries that no local snapshot covers must stay. The node would otherwise count toward the
  /// quorum of later entries without them, and others would rely on a copy that it does not have.
  private var displacedIndex: LogIndex {
    let (index, boundary, bytes) = space.incomingSnapshot
    guard applied < index, budget.mustDeleteLog(forSnapshotBytes: bytes) else { return 0 }
    return min(boundary, applied, durableIndex)
  }

  /// Whether another group, `segmentToShrink`, `displacedIndex` or a lost entry waits for the
  /// compaction after a snapshot, or only the newest snapshot still needs some compacted entries.
  var owesSnapshot: Bool {
    let (last, boundary) = (snapshotIndex ?? 0, snapshots.newest?.boundary.index ?? 0)
    // Another group can wait for a transfer, which a new snapshot would otherwise restart forever.
    return isReleasingSpace && last < space.release.index
      && !sender.isAdvancing(snapshots.newest?.uid, at: now) || last < displacedIndex
      || boundary < firstIndex - 1 && firstIndex - 1 <= releasedIndex
      || engine.shrinksStart && boundary < releasedIndex
      || repairer.hasLostEntry && lostEntry.map { !$0.isRetained && boundary < $0.index } == true
  }

  /// Whether the next start would have to replay a corrupt entry, whose effect now exists only in
  /// memory. A snapshot saves it, and all later entries with it.
  var isReplayBroken: Bool {
    repairer.hasUnrepairedEntries(from: (snapshotIndex ?? 0) + 1, through: applied)
  }

  /// See `NodeEvent.releaseSpace`.
  var isReleasingSpace: Bool { now < space.release.end }

  /// Whether the unapplied entries stay until the leader's snapshot replaces them. They then add no
  /// state, and the node cannot free them.
  private var isBlockedByLostEntry: Bool {
    repairer.hasUnrepairedEntries(from: applied + 1, through: applied + 1)
  }

  var isSpaceCheckDue: Bool {
    space.bytesUntilCheck <= 0
      || core.roleKind != .halted && isBlockedByLostEntry != (space.report.applied > 0)
  }

  var isDeletingFiles: Bool { engine.isFreeingSpace || state.snapshotLane.isRemovingFiles }

  /// Whether space may return without another entry.
  var isReclaiming: Bool { mayFreeSpaceBySnapshot || engine.isRepacking }

  var mayFreeSpaceBySnapshot: Bool {
    budget.needsSnapshot || snapshots.isTaking || applied < min(core.commitIndex, durableIndex)
  }

  /// A segment from a larger disk or quota whose released entries a full node has to remove by a
  /// repack, because it has no cleaner.
  private var segmentToShrink: SegmentRecord? {
    budget.report.isFull && retainsAll
      ? engine.oversizedSegment(startingAt: releasedIndex + 1) : nil
  }

  /// Whether the application retains entries that no cleaner can move.
  private var retainsAll: Bool { retention.firstIndex != nil && retention.liveData == nil }

  private var newestSnapshotBytes: Int { snapshots.newest?.bytes ?? 0 }

  /// See `SpaceBudget.Usage.savedSnapshotBytes`.
  private var savedSnapshotBytes: Int {
    guard let newest = snapshots.newest else { return 0 }
    return max((space.stateBytes[newest.uid] ?? 0) - newest.bytes, 0)
  }

  /// Whether there is space for the preallocated files, the fallback snapshot and the compacted log.
  private var allFilesFit: Bool {
    !isReleasingSpace
      && space.fits(
        logBytes: engine.diskBytes - engine.overheadBytes - space.headroomBytes,
        snapshotBytes: snapshots.olderBytes)
  }

  // MARK: Measuring

  /// An upper bound on the size of the next snapshot, or `nil` if snapshots are not automatic.
  var nextSnapshotBytes: Int? {
    guard schedule.policy.isAutomatic else { return nil }
    let (newest, index) = (newestSnapshotBytes + savedSnapshotBytes, snapshotIndex ?? 0)
    let blocked = isBlockedByLostEntry ? engine.entryBytes(after: max(applied, index)) : 0
    guard let live = retention.liveData else {
      let grows =
        retention.firstIndex == nil || retention.isReported && space.retainedEntriesAddState
      return newest + (grows ? engine.entryBytes(after: index) - blocked : 0)
    }
    // The leader has reserved space for the unapplied entries, unless this node lags by segments.
    let next = engine.manifest.segments.last { $0.firstIndex <= applied }?.end?.index
    let unapplied = max(engine.entryBytes(after: next ?? .max) - blocked, 0)
    guard applied > index else { return newest + unapplied }
    return min(newest + retention.addedBytes, live.snapshotBytes) + Layout.page + unapplied
  }

  /// How much larger than the newest snapshot the next one may be, if it compresses as well.
  var snapshotGrowthBytes: Int {
    let uncompressed = newestSnapshotBytes + savedSnapshotBytes
    let ratio = Double(newestSnapshotBytes) / Double(max(uncompressed, 1))
    return Int(Double((nextSnapshotBytes ?? uncompressed) - uncompressed) * ratio)
  }

  /// The next two segments from a larger disk that the cleaner will move.
  private var oversizedSegments: ArraySlice<SegmentRecord> {
    guard retention.liveData != nil else { return [] }
    let (released, bytesMax) = (releasedIndex, 2 * budget.report.stepBytes)
    return engine.manifest.segments.filter {
      $0.end?.index ?? 0 > released && $0.end?.offset ?? 0 > bytesMax
    }.prefix(2)
  }

  /// A segment whose batches the driver should pass to `record(_:of:)`.
  package var unindexedSegment: SegmentRecord? {
    oversizedSegments.first { space.batches[$0.uid] == nil }
  }

  package mutating func record(_ batches: [BatchLocation], of segment: UID) {
    let needed = oversizedSegments.map(\.uid)
    space.batches = space.batches.filter { needed.contains($0.key) }
    space.batches[segment] = batches
  }

  private func measureSegments() -> [SpaceBudget.Segment] {
    let (boundary, released) = (snapshots.newest?.boundary.index ?? 0, releasedIndex)
    var (extents, overhang, extentBytes) = ((retention.liveData?.extents ?? [])[...], 0, 0)
    var segments: [SpaceBudget.Segment] = []
    for record in engine.manifest.segments where record.end?.index ?? .max > boundary {
      let (last, density) = (record.end?.index ?? engine.writtenIndex, engine.density(of: record))
      if last > applied, isBlockedByLostEntry {
        segments.append(.init(.retained, bytes: density.fileBytes))
        continue
      }
      let state: SpaceBudget.Segment.State =
        record.firstIndex > applied && !retainsAll
        ? .unapplied : last <= released || retention.firstIndex == nil ? .released : .retained
      var segment = SpaceBudget.Segment(state, bytes: density.fileBytes)
      // The last such segment keeps its preallocated size.
      if record.hasDiscardedTail, record.seal == nil, record.capacity > segment.bytes {
        (segment.bytes, segment.emptyBytes) = (record.capacity, record.capacity - segment.bytes)
      }
      if state == .retained {
        if record.end != nil, engine.isRepacking { segment.paddingBytes = density.paddingBytes }
        if segment.paddingBytes == 0 { segment.emptyBytes += density.sparseFrameBytes }
        if let first = space.batches[record.uid]?.first(where: { $0.lastIndex > released }) {
          segment.releasedBytes = segment.bytes - max(density.fileBytes - first.offset, 0)
        }
        while let extent = extents.first, extent.firstIndex <= last {
          (extents, extentBytes) = (extents.dropFirst(), extent.bytes)
          overhang += extentBytes
          segment.extentBytes = max(segment.extentBytes, extentBytes)
        }
        // The records that the segment cannot hold belong to an extent that continues in the next.
        segment.entryBytes = density.entryBytes
        segment.recordBytes = min(overhang, density.entryBytes)
        overhang = min(overhang - segment.recordBytes, extentBytes)
        segment.overhangBytes = overhang
      }
      segments.append(segment)
    }
    return segments + [.init(retainsAll ? .retained : .unapplied, bytes: engine.unwrittenBytes)]
  }

  // MARK: Checks

  /// Computes the budget.
  @discardableResult
  mutating func measureSpace() -> SpaceBudget.Usage {
    var usage = SpaceBudget.Usage()
    (usage.quota, usage.capacity) = (engine.options.bytesMax, space.capacity)
    (usage.overheadBytes, usage.measuredCapacity) = (engine.overheadBytes, space.measuredCapacity)
    usage.stepBytesMin = min(engine.options.initialSegmentBytes, engine.options.segmentBytes)
    usage.segments = measureSegments()
    // Below the floor, the only segment may have no successor. Requests must not wait for its space.
    if !budget.report.acceptsDeletions, diskFull == nil, engine.isConfinedToActiveSegment,
      usage.segments[0].state == .released
    {
      usage.overheadBytes += exchange(&usage.segments[0].bytes, with: 0)
    }
    (usage.snapshotBytes, usage.nextSnapshotBytes) = (newestSnapshotBytes, nextSnapshotBytes)
    usage.savedSnapshotBytes = savedSnapshotBytes
    // A snapshot during the replay at startup could miss the deletions at the end of the log.
    let hasReplayed = applied >= min(core.commitIndex, recoveredLastIndex)
    usage.hasNewState = applied > snapshotIndex ?? 0 && hasReplayed
    // A snapshot that only measures the state waits for a transfer, whose file it would displace.
    usage.stateChangeBytes =
      sender.isAdvancing(snapshots.newest?.uid, at: now) ? 0 : retention.changedBytes
    (usage.snapshotFailure, usage.wasFull) = (schedule.failure, budget.report.isFull)
    usage.hasCleaner = retention.liveData != nil && !isBlockedByLostEntry
    if let packed = retention.liveData?.packedAfter, let first = retention.firstIndex {
      // A crash can leave unused space in a segment.
      let start = engine.manifest.segments.last { $0.firstIndex <= first }?.firstIndex ?? 0
      usage.isCleaned = start > max(packed, recoveredLastIndex)
    }
    usage.overdraftBytes = space.overdraftBytes
    space.budget = SpaceBudget(usage)
    if retention.isReported, hasReplayed {
      // A node must store what others have admitted. A leader does not borrow more for itself.
      if space.admittingTerm != core.term {
        space.overdraftLimit = max(space.overdraftLimit, budget.overdraftBytesMax)
      }
      if budget.needsOverdraft {
        usage.overdraftBytes = space.overdraftLimit
        space.budget = SpaceBudget(usage)
      }
      if usage.overdraftBytes > 0, usage.wasFull, !budget.report.isFull {
        // Growth must not get the larger overdraft of a full node.
        usage.wasFull = false
        space.budget = SpaceBudget(usage)
      }
      space.overdraftBytes = min(usage.overdraftBytes, budget.overdraftBytesMax)
      if space.overdraftBytes == 0, !budget.isShort { space.overdraftLimit = 0 }
      // The first measurement that finds the node full does not have its limit yet.
      if core.roleKind == .leader, core.terms.term(at: applied) == core.term,
        usage.wasFull || !budget.report.isFull
      {
        space.admittingTerm = core.term
      }
    }
    space.neededLogBytes = usage.segments.reduce(0) { $0 + $1.bytes }
    return usage
  }

  /// Computes the budget, reports it to the core, and frees space if necessary.
  mutating func checkSpace() {
    if space.incomingSnapshot.bytes > 0, applied >= space.incomingSnapshot.index,
      !snapshots.isTaking
    {
      // A local snapshot may have failed only because both did not fit.
      space.incomingSnapshot = (0, 0, 0)
      schedule.allowRetry()
    }
    let usage = measureSpace()
    (space.bytesUntilCheck, space.deadline) = (diskFull == nil ? budget.checkIntervalBytes : 0, nil)
    guard core.roleKind != .halted else { return }
    reportSpace()
    limitEngine(usage)
    let allowsQuarantine = budget.fitsQuarantine(snapshotBytes: newestSnapshotBytes)
    state.engine.allowQuarantine(allowsQuarantine)
    state.snapshots.allowsQuarantine = allowsQuarantine
    reclaimSpace()
    if budget.isShort || sender.isHolding { space.deadline = now + .milliseconds(100) }
  }

  private mutating func reportSpace() {
    var report = budget.report.isLimited ? budget.report : SpaceReport()
    report.isProvisional = report.isLimited && needsStateReport
    // Only the leader's cleaner may be able to unblock this node, so it must not wait for a report.
    // It must leave the margin to deletions, because nothing that it moves is freed here.
    if isBlockedByLostEntry { (report.applied, report.awaitsSnapshot) = (.max, report.isFull) }
    if diskFull != nil || cannotWrite { report.freeBytes = min(report.freeBytes, 0) }
    if cannotWrite {
      (report.isFull, report.promisedBytes, report.unusedBytes) = (true, 0, -SpaceBudget.unlimited)
    }
    let (isFull, wasFull) = (report.isFull, space.wasFull)
    // Only a snapshot shows how large the state is, and a promotion has to wait for the result.
    if budget.needsSnapshot, report.isLimited, !isActiveMember { report.isFull = true }
    let hasChanged = exchange(&space.report, with: report) != report
    // A provisional report counts all retained entries as live data, which is no reason for an alarm.
    if !report.isProvisional || cannotWrite {
      space.wasFull = isFull || wasFull && snapshotShortage != nil
    }
    if wasFull, !space.wasFull { state.report(.diskSpaceAvailable) }
    if space.wasFull, !wasFull, !cannotWrite {
      let (code, limit, remedy): (LogError.Code, _, _) =
        budget.isQuotaLower
        ? (.quotaExceeded, "quota", "raise the quota") : (.diskFull, "disk", "add space")
      let message =
        "the live data takes \(budget.liveBytes) bytes, and the threshold of a \(limit) with "
        + "\(budget.capacity) bytes is \(budget.thresholdBytes); "
        + (report.isBlocked ? "fix the failing snapshots" : "delete data") + " or \(remedy)"
      state.report(.diskFull(LogError(code, snapshotShortage ?? message)))
    }
    if hasChanged { step(.space(report)) }
  }

  private mutating func limitEngine(_ usage: SpaceBudget.Usage) {
    let (step, options) = (budget.report.stepBytes, engine.options)
    // A full node has room for four steps.
    let headroom = min(
      3 * options.reserveBytes, max(2 * options.reserveBytes, 4 * step), (usage.quota ?? .max) / 16,
      (usage.capacity ?? .max) / 4)
    // The headroom is a part of the free space. A node that writes nothing has no use for it.
    let hasGrown = exchange(&space.checkedAppendedBytes, with: appendedBytes) != appendedBytes
    let oversized = segmentToShrink
    if oversized != nil || engine.isManifestStalled {
      space.headroomBytes = 0
    } else if !budget.fits(logBytes: headroom, snapshotBytes: space.incomingSnapshot.bytes) {
      let writesSnapshot = snapshots.isTaking || space.incomingSnapshot.bytes > 0
      if hasGrown || writesSnapshot || repairer.lastCorruptIndex > 0 { space.headroomBytes = 0 }
    } else if diskFull == nil, !snapshots.isTaking, usage.capacity != nil,
      budget.report.freeBytes >= budget.report.promisedBytes
    {
      space.headroomBytes = headroom
      if now >= space.reserveRetryTime {
        space.reserveRetryTime = now + .seconds(1)
        state.engine.retryReserves()
      }
    }
    if usage.capacity != nil { state.engine.setHeadroom(bytes: space.headroomBytes) }
    // Retry a failed write with the smallest segment that holds it. Once space has returned, the
    // remaining writes share segments again, because each new segment takes several syncs.
    let needsSmallest =
      isWaitingForSpace || diskFull != nil && (usage.capacity == nil || !allFilesFit)
    state.engine.limitSegments(toBytes: needsSmallest ? 0 : step)
    state.engine.limitRepacking(toBytes: budget.repackBytesMax, padding: budget.toleranceBytes)
    limitRepacking()
    let shrinksEnds = retainsAll
    state.engine.allowShrinking(start: oversized != nil, ends: shrinksEnds)
    if let oversized, oversized.end == nil { state.engine.releaseUnusedSpace() }
    // A marker after each of the cleaner's entries would make the moved records grow. The cleaner
    // also runs for other members, which a full node cannot afford either.
    state.engine.writesMarkers =
      !budget.report.needsCleaning && !(budget.report.isFull && usage.hasCleaner)
    // Preallocation must not take the space of the next snapshot, as long as that can free any.
    // Nothing paces a follower outside of the quorum, so half a step also stays free for a repack.
    let slack = (core.roleKind == .leader ? min(step, usage.stepBytesMin) : step) / 2
    let reserved = usage.snapshotBytes + (usage.nextSnapshotBytes ?? 0) + slack
    if engine.diskBytes + reserved <= space.measuredCapacity { space.lacksRoomForSnapshot = false }
    let isStuck =
      usage.snapshotFailure == .noSpace && space.lacksRoomForSnapshot
      || diskFull != nil && !isReclaiming
    // Only a later entry can help then. Space that has not been measured yet is for the snapshot.
    let disk = usage.capacity.map {
      min($0, SpaceBudget.unlimited) - (isStuck ? usage.snapshotBytes - step : reserved)
    }
    // Each restart provides a new segment, so close to that limit a follower takes its snapshot first.
    let mayOweSnapshot =
      budget.report.awaitsSnapshot || budget.report.isBlocked || applied < recoveredLastIndex
    let isClose = budget.repackBytesMax + engine.unwrittenBytes < 5 * step / 2
    let isPaused = core.roleKind == .follower && isClose && mayOweSnapshot && !isStuck
    state.engine.isPaused = isPaused
    if isPaused { space.bytesUntilCheck = 0 }
    let quota = usage.quota ?? .max
    // A follower must store the retained entries that others have admitted, or it never sees their
    // deletion. The quota delays it only while it reclaims space.
    let mustExceed =
      diskFull != nil && core.roleKind != .leader && retention.firstIndex != nil && !isReclaiming
      && !isDeletingFiles && usage.snapshotFailure == nil
    let limit = min(
      space.logBytesMax ?? (engine.diskBytes > quota ? .max : 0), engine.diskBytes + 4 * step)
    space.logBytesMax = mustExceed ? nil : limit
    let allowed = retainsAll ? max(quota, limit) : space.overdraftBytes > 0 ? .max : quota
    state.engine.diskBytesMax = min(disk ?? .max, mustExceed ? .max : allowed)
    if budget.isShort { state.engine.dropSupersededSegments() }
    // Only a segment that has ended can be deleted.
    let active = usage.segments[usage.segments.count - 2]
    let isIdle = snapshotIndex == engine.lastIndex && active.state == .released
    let activeBytesMax = isIdle ? step / 8 : 2 * max(step, usage.stepBytesMin)
    if budget.report.promisedBytes > budget.report.freeBytes, active.bytes > activeBytesMax {
      state.engine.releaseUnusedSpace()
    }
  }

  /// Tells the engine which entries to repack. They include the retained entries that arrive after a
  /// snapshot, and are never applied.
  mutating func limitRepacking() {
    // Automatic snapshots will compact the entries that the state machine does not retain.
    let released = schedule.policy.isAutomatic ? max(retention.firstIndex ?? .max, 1) - 1 : 0
    let covered = max(applied, snapshotIndex ?? 0)
    state.engine.limitRepacking(through: min(covered, core.commitIndex), released: released)
  }

  /// Compacts the log, and starts a snapshot if space or a lagging follower calls for one.
  private mutating func reclaimSpace() {
    if let uid = core.obsoleteTransfer {
      failTransfer(uid)
      space.incomingSnapshot.index = 0
    }
    let displaced = displacedIndex
    if displaced >= firstIndex {
      step(.compact(through: displaced))
      // The transfer would take the space of the local snapshot. The leader repeats it.
      if snapshotIndex ?? 0 < displaced, takesSnapshots, core.snapshotMetadata(at: applied) != nil,
        let uid = core.partialTransfer
      {
        failTransfer(uid)
      }
    }
    let (wasHolding, isNearlyFull) = (sender.isHolding, diskFull != nil || !allFilesFit)
    sender.updateHold(within: space, bytesKept: schedule.policy.bytesKept, &state)
    compact(on: .spaceCheck(isNearlyFull: isNearlyFull || engine.shrinksStart))
    // Compaction does not remove the fallback snapshot while the entries after it are retained.
    if isNearlyFull, repairer.corruptSnapshot == nil, snapshots.olderBytes > budget.toleranceBytes {
      state.snapshots.removeObsolete(logStart: .max, on: &state.snapshotLane)
    }
    let wasYielding = space.isYielding
    space.isYielding = (wasYielding || isNearlyFull) && isDeletingFiles
    if isLowOnSpace || wasYielding || wasHolding || sender.isHolding || displaced > 0 {
      takeSnapshotIfDue()
    }
  }

  /// Gives all space that the log can spare to the snapshot that is about to be written.
  mutating func makeSpaceForSnapshot() {
    guard isLowOnSpace else { return }
    space.bytesUntilCheck = 0
    // Ending the active segment lets compaction delete it. It also spares a transfer from holding
    // that segment's entries.
    if releasedIndex >= engine.manifest.active?.firstIndex ?? 0 || sender.needsFreshSnapshot
      || budget.report.freeBytes < 0
    {
      state.engine.releaseUnusedSpace()
    }
  }

  /// Makes the headroom and the files that the node can do without yield to a leader's snapshot.
  mutating func makeSpace(forIncoming snapshot: SnapshotInfo) {
    space.incomingSnapshot = (snapshot.position.index, snapshot.boundary.index, snapshot.bytes)
    space.bytesUntilCheck = 0
  }

  /// See `NodeEvent.releaseSpace`. Repeated requests cause at most one snapshot in ten seconds.
  mutating func releaseSpace(endingHolds: Bool) {
    if !isReleasingSpace {
      let bytes = max(space.neededLogBytes + newestSnapshotBytes, nextSnapshotBytes ?? 0)
      let isSmall = bytes < engine.options.initialSegmentBytes
      space.release = (isSmall ? 0 : applied, now + .seconds(10))
      space.released = (endingHolds ? space.released.latest : 0, releasedIndex)
    }
    checkSpace()
  }

  mutating func didMeasure(capacity: Int) {
    // A snapshot that has failed for lack of space may fit now.
    if capacity - budget.report.stepBytes > exchange(&space.measuredCapacity, with: capacity) {
      schedule.allowRetry()
    }
    space.capacity = capacity
    checkSpace()
    requestInitialConfigurationIfNeeded()
  }

  /// Lowers the capacity to the size of the node's files until the next measurement.
  ///
  /// A failed write shows that the last measurement is outdated. If the node still relied on it,
  /// new entries would fill the released headroom and leave no space for deletions.
  mutating func assumeNoFreeSpace() {
    if let capacity = space.capacity { space.capacity = min(capacity, fileBytes) }
  }

  /// Releases the headroom after a write has failed.
  mutating func releaseHeadroom() {
    space.headroomBytes = 0
    space.bytesUntilCheck = 0
  }
}
