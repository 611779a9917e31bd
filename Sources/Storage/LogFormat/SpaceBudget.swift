/// Makes every decision about the disk space of a log, from plain numbers. Sizes are in bytes.
///
/// The unit of the policy is the *step*, which is a 64th of the capacity and the size of a segment.
/// Each kind of request must leave a number of steps free; see `SpaceUse`. The last ten steps never
/// hold live data, so whatever is written there is garbage, and can be reclaimed.
///
/// Invariant: a request waits only for space that the decisions here will reclaim.
package struct SpaceBudget: Sendable {
  /// A segment after the boundary of the newest snapshot. Earlier ones are kept only if they `fit`.
  package struct Segment: Sendable {
    package enum State: Sendable {
      /// The state machine needs some of its entries.
      case retained
      /// The next snapshot frees it.
      case released
      /// Its entries have not been applied, so they are not live data yet.
      case unapplied
    }

    package var state: State
    /// The stored size.
    package var bytes: Int
    /// The part of `bytes` that a repack is about to free.
    package var paddingBytes = 0
    /// Any other padding of small frames, and the space that a crash has left after the last entry.
    package var emptyBytes = 0
    /// The part of `bytes` that is known to lie outside of the retained entries.
    package var releasedBytes = 0
    /// The uncompressed size of the entries, and of the live records among them.
    package var entryBytes = 0, recordBytes = 0
    /// The uncompressed size of the records in later segments that must move before this one is free.
    package var overhangBytes = 0
    /// The largest uncompressed size of records that may have to move in one entry.
    package var extentBytes = 0

    package init(_ state: State, bytes: Int) { (self.state, self.bytes) = (state, bytes) }

    fileprivate var packedBytes: Int { bytes - paddingBytes }
    private var liveBytesMax: Int { min(packedBytes - emptyBytes, bytes - releasedBytes) }
    fileprivate var liveBytes: Int {
      let share = min(Double(recordBytes) / Double(max(entryBytes, 1)), 1)
      return min(Int(Double(packedBytes - emptyBytes) * share), liveBytesMax)
    }
    /// The part of `liveBytes` that is garbage if only the live records are compressible.
    fileprivate var doubtfulBytes: Int {
      max(liveBytes - max(packedBytes - emptyBytes - (entryBytes - recordBytes), 0), 0)
    }
    /// What the cleaner would write for this segment.
    fileprivate var movedBytes: Int { min(liveBytes, recordBytes) }
    /// The same if the live records were compressible only together with the garbage.
    fileprivate var movedBytesMax: Int { min(liveBytesMax, recordBytes) }

    /// Returns the space that the cleaner needs in order to free this segment. Its entries take up to
    /// a step, however little the segment holds.
    fileprivate func cleaningBytes(step: Int) -> Int {
      recordBytes > 0 ? max(movedBytesMax + overhangBytes, extentBytes, step) + step / 4 : 0
    }
  }

  package enum SnapshotFailure: Sendable {
    /// A deletion may make the state fit.
    case noSpace
    /// The snapshot keeps its space until the cause is gone.
    case other
  }

  /// What a log and its snapshots occupy, and what they may occupy.
  package struct Usage: Sendable {
    /// The limit for the log, and the limit for the log and the snapshots together.
    package var quota: Int?, capacity: Int?
    /// The last measurement of `capacity`, which a failed write does not lower.
    package var measuredCapacity = 0
    /// See `SpaceBudget.overdraftBytesMax`.
    package var overdraftBytes = 0
    /// The size of the files that do not grow with the log.
    package var overheadBytes = 0
    /// The step on a small disk, which must cover a batch and an extent.
    package var stepBytesMin = 1 << 20
    /// Oldest first.
    package var segments: [Segment] = []
    /// The size of the newest snapshot.
    package var snapshotBytes = 0
    /// What compression saves in that snapshot. A small change can lose it, so it counts as live.
    package var savedSnapshotBytes = 0
    /// An upper bound on the size of the next snapshot, or `nil` if snapshots are not automatic.
    package var nextSnapshotBytes: Int?
    /// Whether entries have been applied since the newest snapshot.
    package var hasNewState = false
    /// The most by which those entries can have changed the size of the state, if that is known.
    package var stateChangeBytes: Int?
    /// Why the last attempt at a snapshot failed, if it did.
    package var snapshotFailure: SnapshotFailure?
    /// Whether a cleaner can move the live records of retained segments.
    package var hasCleaner = false
    /// Whether those segments hold only what the cleaner has packed since the last command. Any gain
    /// that remains is then an error of the estimates, for which requests must not wait.
    package var isCleaned = false
    /// The previous value of `SpaceReport.isFull`.
    package var wasFull = false

    package init() {}
  }

  /// Stands for a missing limit, and leaves room for arithmetic.
  package static let unlimited = 1 << 60

  /// What a leader needs to know in order to admit requests.
  package let report: SpaceReport
  /// The limit that leaves less space, and whether that is the quota.
  package let capacity: Int, isQuotaLower: Bool
  /// The part of `capacity` that cannot be reclaimed. On a disk, it includes two snapshots.
  package let liveBytes: Int
  /// The most that the live data and two snapshots can take once the next has measured the state.
  package let liveBytesMax: Int
  /// The value of `liveBytes` above which growth is rejected.
  package let thresholdBytes: Int
  /// Whether a snapshot must free space, or show how much is needed, before it is due.
  package let needsSnapshot: Bool
  /// How far the log must be allowed to exceed a lowered quota, so that the cleaner can shrink it.
  package let overdraftBytesMax: Int
  /// Whether deliveries or cleaning have no room without such an overdraft.
  package let needsOverdraft: Bool
  private let segments: [Segment]
  /// The space that remains after the next snapshot has been written.
  private let (quotaFree, diskFree): (Int, Int)
  /// The room for a leader's snapshot on the measured disk, beside the log and without it.
  private let incomingRoom: (withLog: Int, withoutLog: Int)

  /// Returns the step, and thus the largest segment, for a disk, a quota or an amount of data.
  package static func stepBytes(of capacity: Int, atLeast minimum: Int) -> Int {
    max(min(max(capacity / 64, minimum), capacity / 16) / Layout.page, 1) * Layout.page
  }

  package init(_ usage: Usage) {
    segments = usage.segments
    func total(_ state: Segment.State, _ bytes: (Segment) -> Int = { $0.bytes }) -> Int {
      usage.segments.reduce(0) { $0 + ($1.state == state ? bytes($1) : 0) }
    }
    let quota = min(usage.quota ?? .max, Self.unlimited)
    let disk = min(usage.capacity ?? .max, Self.unlimited)
    let diskStep = Self.stepBytes(of: disk - usage.overheadBytes, atLeast: usage.stepBytesMin)
    let quotaStep = Self.stepBytes(of: quota - usage.overheadBytes, atLeast: usage.stepBytesMin)
    // Cleaning needs a margin in proportion to the records, which can exceed a lowered quota.
    let step = min(
      max(quotaStep, Self.stepBytes(of: total(.retained, \.liveBytes), atLeast: 0)), diskStep)
    let (released, unapplied) = (total(.released), total(.unapplied))
    // A segment or a record from a larger disk needs more than the floor, which then grows.
    let largest = usage.segments.max { $0.cleaningBytes(step: step) < $1.cleaningBytes(step: step) }
    let excess = max((largest?.cleaningBytes(step: step) ?? 0) - 5 * step / 2, 0)
    let log = usage.overheadBytes + total(.retained) + released + unapplied + excess
    let (newest, next) = (usage.snapshotBytes, usage.nextSnapshotBytes ?? 0)
    let spare = usage.measuredCapacity - usage.overheadBytes - newest
    incomingRoom = (spare - total(.retained) - released - unapplied - 3 * diskStep, spare)
    // A full node repays only what exceeds its goal, which it could otherwise never reach.
    overdraftBytesMax = max(log + (usage.wasFull ? 9 : 7) * step - quota, 0)
    let overdraft = min(usage.overdraftBytes, overdraftBytesMax)
    quotaFree = quota + overdraft - log
    // A quota must not lower the floor of the disk, because the data outlives the quota.
    let diskExcess = max(SpaceUse.deletion.reservedBytes(step: diskStep - step) - excess, 0)
    // The snapshot after the next one must fit too.
    diskFree = disk - diskExcess - log - next - max(newest, next - released)
    let free = min(quotaFree, diskFree)
    let cleanerBytes = excess + min(quotaFree - free, diskExcess)

    // The next snapshot may turn out to be no larger than the newest.
    let uncompressed = newest + usage.savedSnapshotBytes
    let diskFreeLater = disk - diskExcess - log - 2 * min(uncompressed, next)
    let isAutomatic = usage.nextSnapshotBytes != nil
    let snapshotGain = isAutomatic ? min(quotaFree, diskFreeLater) + released - free : 0
    let takesSnapshots = isAutomatic && usage.snapshotFailure == nil
    let withoutCleaning =
      free + total(.retained, \.paddingBytes) + (takesSnapshots ? snapshotGain + unapplied : 0)
    let cleans = takesSnapshots && usage.hasCleaner
    let (cleaningGain, possibleGain) =
      cleans && !usage.isCleaned
      ? Self.cleaningGain(usage.segments, free: withoutCleaning, excess: cleanerBytes, step: step)
      : (0, 0)
    let attainable = withoutCleaning + cleaningGain

    isQuotaLower = quotaFree <= (takesSnapshots ? diskFreeLater : diskFree)
    capacity = isQuotaLower ? quota : disk
    liveBytes = (isQuotaLower ? quota + overdraft : disk - diskExcess) - attainable
    liveBytesMax = liveBytes + 2 * max(next - (isQuotaLower ? 0 : uncompressed), 0)
    thresholdBytes =
      isQuotaLower ? quota - 10 * min(quotaStep, step) : disk - diskExcess - 10 * step
    needsOverdraft = cleans && isQuotaLower && attainable < 27 * step / 4
    let isFull = attainable - overdraft < 10 * step + (usage.wasFull ? step / 2 : 0)
    // Snapshots are cheap, and start when half of the space for growth is used. Cleaning is cheaper
    // the later it starts. Both keep room for the largest request, if the live data allows it.
    let line = SpaceUse.growth.reservedBytes(step: step)
    let room = max(
      (withoutCleaning - line) / 2, (attainable - line) / 4, min(attainable - line - step, 2 * step)
    )
    let goal = isFull ? min(attainable + possibleGain, line - step / 2) : line + room
    // Only moving the records shows whether the estimate of their size is too high. That matters
    // a step before the threshold, where large requests are already rejected.
    let needsCleaning =
      withoutCleaning < goal || attainable - overdraft < 11 * step && possibleGain > 0
    // Each round of cleaning costs a snapshot, so let the cleaner use most of the free space first.
    // It goes below the floor only to free one segment, because a restart needs room there too.
    let isAboveFloor = free > SpaceUse.deletion.reservedBytes(step: step)
    let isCleaning = needsCleaning && isAboveFloor
    // Only a snapshot shows how much a full node's state has shrunk, and it may abort a transfer.
    let mayHaveShrunk = uncompressed > step / 4 && usage.stateChangeBytes ?? .max >= step / 8
    needsSnapshot =
      isAutomatic && usage.hasNewState
      && (free < goal && snapshotGain >= step / 8 && !isCleaning
        || isFull && (mayHaveShrunk && !isQuotaLower || !takesSnapshots))
    var report = SpaceReport()
    // Amounts below an eighth of a step are not reclaimed.
    (report.freeBytes, report.promisedBytes, report.stepBytes) = (free, goal - step / 4, step)
    (report.isFull, report.needsCleaning) = (isFull, needsCleaning)
    report.cleanerBytes = cleanerBytes
    report.awaitsSnapshot = needsSnapshot && !isAboveFloor && released >= step / 8
    // Without a cleaner there is no overdraft, and only a deletion helps a log above its quota.
    report.unusedBytes =
      min(disk - log - newest, cleans ? quotaFree : .max) + excess - min(step, usage.stepBytesMin)
    // If a snapshot clearly fits, its failure has another cause, whatever the error says.
    // Far above the floor, deletions are safe even if the measurement is outdated.
    let measuredFree = usage.measuredCapacity - log - newest - next
    let keepsRoom =
      measuredFree + excess >= 2 * diskStep && min(measuredFree - diskExcess, quotaFree) < 6 * step
    report.isBlocked =
      isAutomatic && usage.hasNewState
      && (usage.snapshotFailure == .other || usage.snapshotFailure == .noSpace && keepsRoom)
    let copies = usage.hasCleaner ? 3 : 2
    report.copies = isAutomatic && diskFree - line < copies * (quotaFree - line) ? copies : 1
    self.report = report
  }

  /// Returns the space that moving the live records would free, and how much more it may turn out to
  /// be. That stops at the first segment whose records do not fit.
  private static func cleaningGain(_ segments: [Segment], free: Int, excess: Int, step: Int) -> (
    Int, Int
  ) {
    let retained = segments.lazy.filter { $0.state == .retained }
    var (gain, doubtful) = (0, 0)
    for segment in retained {
      let room = free + excess + gain - SpaceUse.cleaning.reservedBytes(step: step)
      guard segment.cleaningBytes(step: step) <= room else { break }
      gain += segment.packedBytes - segment.liveBytes
      // Moving an oversized segment also returns the space that is kept for that.
      let isOversized = segment.movedBytesMax > 2 * max(step, segment.extentBytes)
      doubtful += isOversized ? segment.movedBytesMax : segment.doubtfulBytes
    }
    // Cleaning always leaves a first segment that is partly moved, and doubt about the last.
    let remainder = min(retained.first.map { $0.bytes + $0.extentBytes } ?? 0, step)
    let certain = max(gain - remainder, 0)
    // Close to the floor, deletions depend on even a small possible gain.
    let needed = min(gain + doubtful - remainder, 5 * step - free) - certain
    return (certain, max(doubtful - 2 * step, needed, 0))
  }

  // MARK: Decisions

  /// Whether requests wait, or soon will, until space has been reclaimed.
  package var isShort: Bool { report.isFull || report.freeBytes < report.promisedBytes }
  /// The disk space for the temporary file of a repack.
  package var repackBytesMax: Int { diskFree + report.cleanerBytes }
  /// The entries after which the archive needs a new base. Those until the next snapshot take at most
  /// the rest of the space for growth, so that every restore point fits.
  package var restoredEntryBytesMax: Int { max((thresholdBytes - liveBytes) / 4, report.stepBytes) }
  /// The padding that the log may keep.
  package var toleranceBytes: Int { report.stepBytes / 4 }
  /// The growth after which to decide again.
  package var checkIntervalBytes: Int { max(min(toleranceBytes, report.unusedBytes / 4), 1) }

  /// Returns whether the node can keep this much more than it needs, for a reader, a follower or the
  /// archive, or in case of corruption.
  package func fits(logBytes: Int, snapshotBytes: Int = 0) -> Bool {
    min(quotaFree, diskFree - snapshotBytes) - logBytes >= 3 * report.stepBytes
  }

  /// Returns whether a leader's snapshot of this size needs the space of the log, and would then fit.
  package func mustDeleteLog(forSnapshotBytes bytes: Int) -> Bool {
    bytes > incomingRoom.withLog && bytes < incomingRoom.withoutLog
  }

  /// Returns whether the disk stays below the threshold if the node quarantines a snapshot and eight
  /// segments, which it never reclaims.
  package func fitsQuarantine(snapshotBytes: Int) -> Bool {
    diskFree - snapshotBytes >= (10 + 8) * report.stepBytes
  }

  /// Returns the uncompressed size of the oldest live records, if moving them frees more than their
  /// size plus `slackBytes`. That keeps the log below about twice its live data.
  package func recordBytesWorthMoving(slackBytes: Int) -> Int? {
    var (records, profit) = (0, 0)
    for segment in segments where segment.state == .retained {
      records += segment.recordBytes
      profit += segment.packedBytes - 2 * segment.movedBytes
      if profit > min(slackBytes, 8 * report.stepBytes) { return records }
    }
    return nil
  }
}
