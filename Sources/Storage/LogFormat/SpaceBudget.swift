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
    /// The uncompressed size of the entries, and of the live records among them.
    package var entryBytes = 0, recordBytes = 0
    /// The uncompressed size of the records in later segments that must move before this one is free.
    package var overhangBytes = 0
    /// The largest uncompressed size of records that may have to move in one entry.
    package var extentBytes = 0

    package init(_ state: State, bytes: Int) { (self.state, self.bytes) = (state, bytes) }

    fileprivate var packedBytes: Int { bytes - paddingBytes }
    fileprivate var liveBytes: Int {
      Int(Double(packedBytes) * min(Double(recordBytes) / Double(max(entryBytes, 1)), 1))
    }
    /// What the cleaner would write for this segment.
    fileprivate var movedBytes: Int { min(liveBytes, recordBytes) }
  }

  /// What a log and its snapshots occupy, and what they may occupy.
  package struct Usage: Sendable {
    /// The limit for the log, and the limit for the log and the snapshots together.
    package var quota: Int?, capacity: Int?
    /// The size of the files that do not grow with the log.
    package var overheadBytes = 0
    /// The step on a small disk, which must cover a batch and an extent.
    package var stepBytesMin = 1 << 20
    /// Oldest first.
    package var segments: [Segment] = []
    /// The size of the newest snapshot.
    package var snapshotBytes = 0
    /// An upper bound on the size of the next snapshot, or `nil` if snapshots are not automatic.
    package var nextSnapshotBytes: Int?
    /// Whether entries have been applied since the newest snapshot.
    package var hasNewState = false
    package var hasSnapshotFailed = false
    /// Whether a cleaner can move the live records of retained segments.
    package var hasCleaner = false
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
  /// Whether a snapshot must free space, or show how much is needed, before it is due.
  package let needsSnapshot: Bool
  private let segments: [Segment]
  /// The space that remains after the next snapshot has been written.
  private let (quotaFree, diskFree): (Int, Int)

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
    let step = Self.stepBytes(
      of: min(quota, disk) - usage.overheadBytes, atLeast: usage.stepBytesMin)
    let (released, unapplied) = (total(.released), total(.unapplied))
    let log = usage.overheadBytes + total(.retained) + released + unapplied
    let (newest, next) = (usage.snapshotBytes, usage.nextSnapshotBytes ?? 0)
    quotaFree = quota - log
    // The snapshot after the next one must fit too.
    diskFree = disk - log - next - max(newest, next - released)
    let free = min(quotaFree, diskFree)

    // The next snapshot may turn out to be no larger than the newest.
    let diskFreeLater = disk - log - 2 * min(newest, next)
    let isAutomatic = usage.nextSnapshotBytes != nil
    let snapshotGain = isAutomatic ? min(quotaFree, diskFreeLater) + released - free : 0
    let takesSnapshots = isAutomatic && !usage.hasSnapshotFailed
    let withoutCleaning =
      free + total(.retained, \.paddingBytes) + (takesSnapshots ? snapshotGain + unapplied : 0)
    let cleaningGain =
      takesSnapshots && usage.hasCleaner
      ? Self.cleaningGain(usage.segments, free: withoutCleaning, step: step) : 0
    let attainable = withoutCleaning + cleaningGain

    isQuotaLower = quotaFree <= (takesSnapshots ? diskFreeLater : diskFree)
    capacity = isQuotaLower ? quota : disk
    liveBytes = capacity - attainable
    let isFull = attainable < 10 * step + (usage.wasFull ? step / 2 : 0)
    // Snapshots are cheap, and start when half of the space for growth is used. Cleaning is cheaper
    // the later it starts. Both keep room for the largest request, if the live data allows it.
    let line = SpaceUse.growth.reservedBytes(step: step)
    let room = max(
      (withoutCleaning - line) / 2, (attainable - line) / 4, min(attainable - line - step, 2 * step)
    )
    let goal = isFull ? min(attainable, line - step / 2) : line + room
    let needsCleaning = withoutCleaning < goal
    // Each round of cleaning costs a snapshot, so let the cleaner use most of the free space first.
    let isCleaning = needsCleaning && free > 3 * step
    needsSnapshot =
      isAutomatic && usage.hasNewState
      && (free < goal && snapshotGain >= step / 8 && !isCleaning
        || isFull && (newest > step / 4 && !isQuotaLower || usage.hasSnapshotFailed))
    var report = SpaceReport()
    // Amounts below an eighth of a step are not reclaimed.
    (report.freeBytes, report.promisedBytes, report.stepBytes) = (free, goal - step / 4, step)
    (report.isFull, report.needsCleaning) = (isFull, needsCleaning)
    report.countsSnapshots = isAutomatic && diskFree - line < 2 * (quotaFree - line)
    self.report = report
  }

  /// Returns the space that moving the live records would free. That stops at the first segment
  /// whose records do not fit.
  private static func cleaningGain(_ segments: [Segment], free: Int, step: Int) -> Int {
    let retained = segments.lazy.filter { $0.state == .retained }
    var gain = 0
    for segment in retained {
      let room = free + gain - SpaceUse.cleaning.reservedBytes(step: step)
      // The cleaner's entries take up to half a step, however little this segment needs.
      let entry = segment.recordBytes > 0 ? max(segment.extentBytes, step / 2) + 2 * Layout.page : 0
      guard max(segment.movedBytes + segment.overhangBytes, entry) <= room else { break }
      gain += segment.packedBytes - segment.liveBytes
    }
    // Cleaning always leaves a first segment that is partly moved.
    return max(gain - min(retained.first.map { $0.bytes + $0.extentBytes } ?? 0, step), 0)
  }

  // MARK: Decisions

  /// The value of `liveBytes` above which growth is rejected.
  package var thresholdBytes: Int { capacity - 10 * report.stepBytes }
  /// Whether requests wait, or soon will, until space has been reclaimed.
  package var isShort: Bool { report.isFull || report.freeBytes < report.promisedBytes }
  /// The disk space for the temporary file of a repack.
  package var repackBytesMax: Int { diskFree }
  /// The entries after which the archive needs a new base. Those until the next snapshot take at most
  /// the rest of the space for growth, so that every restore point fits.
  package var restoredEntryBytesMax: Int { max((thresholdBytes - liveBytes) / 4, report.stepBytes) }
  /// The padding that the log may keep, and the growth after which to decide again.
  package var toleranceBytes: Int { report.stepBytes / 4 }

  /// Returns whether the node can keep this much more than it needs, for a reader, a follower or the
  /// archive, or in case of corruption.
  package func fits(logBytes: Int, snapshotBytes: Int = 0) -> Bool {
    min(quotaFree, diskFree - snapshotBytes) - logBytes >= 3 * report.stepBytes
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
