import LogFormat
import LogIO
import LogRecovery

/// Updates the watermark file on the background lane, so that appends never wait for it.
///
/// Invariant: a record describes only frames whose sync has completed.
struct WatermarkWriter: ~Copyable {
  /// The values to write next.
  private(set) var record: WatermarkRecord
  /// The time at which the next write becomes due, or `nil` if no write is scheduled.
  private(set) var deadline: Duration?
  /// Whether a write is waiting for the background lane.
  private(set) var isDue = false
  /// Whether the file is damaged, so that the next write must replace it.
  private(set) var needsRewrite = false
  /// The generation of the last write that succeeded.
  private(set) var durableGeneration: UInt64
  private var isFailing = false
  private let interval: Duration

  init(_ opened: OpenedLog, interval: Duration) {
    self.interval = interval
    record = opened.watermark ?? WatermarkRecord(incarnation: opened.manifest.incarnation)
    durableGeneration = opened.watermark?.generation ?? 0
  }

  /// Records that `segment` is durable up to `end`.
  mutating func didSync(_ segment: UID, through end: borrowing SegmentEnd, now: Duration) {
    record.segment = segment
    record.ordinal = end.ordinal
    record.last = LogPosition(term: end.term, index: end.index)
    schedule(now)
  }

  mutating func setCommitHint(_ position: LogPosition, now: Duration) {
    guard record.commit != position else { return }
    record.commit = position
    schedule(now)
  }

  /// Records the size of the cluster. The size rarely changes, so it is written without delay.
  mutating func setMemberCount(_ count: UInt32) {
    guard record.memberCount != count else { return }
    record.memberCount = count
    (deadline, isDue) = (nil, true)
  }

  mutating func setRemoved(_ isRemoved: Bool) {
    if exchange(&record.isRemoved, with: isRemoved) != isRemoved { (deadline, isDue) = (nil, true) }
  }

  mutating func schedule(_ now: Duration) {
    if deadline == nil, !isDue { deadline = now + interval }
  }

  /// Makes the scheduled write due if its deadline has passed.
  mutating func advance(to now: Duration) {
    if let deadline, deadline <= now { expedite() }
  }

  /// Makes the scheduled write, if there is one, due immediately.
  mutating func expedite() {
    if deadline != nil { (deadline, isDue) = (nil, true) }
  }

  mutating func requestRewrite() { (deadline, isDue, needsRewrite) = (nil, true, true) }

  /// Ends a write. The next one waits for a full interval if it became due in the meantime, so that
  /// a slow device still has time for the other background jobs.
  mutating func didWrite(now: Duration) {
    (durableGeneration, isFailing) = (record.generation, false)
    if isDue, !needsRewrite { (deadline, isDue) = (now + interval, false) }
  }

  /// Schedules a retry if `retries` is true.
  ///
  /// - Returns: `true` for the first of consecutive failures, which the caller should report.
  mutating func didFail(now: Duration, retries: Bool) -> Bool {
    // The retry uses the same slot, because the other one holds the only valid record.
    record.generation = durableGeneration
    if retries { schedule(now) }
    return !exchange(&isFailing, with: true)
  }

  mutating func nextTask(manifestEdit: UInt64) -> BackgroundTask? {
    guard isDue else { return nil }
    isDue = false
    record.generation += 1
    record.manifestEdit = manifestEdit
    if exchange(&needsRewrite, with: false) {
      return BackgroundTask(work: .watermark, steps: RecoveryPlan.replaceWatermark(record))
    }
    let name = WatermarkRecord.fileName
    // Without the sync, a power failure could leave a record that is much older than the interval.
    return BackgroundTask(
      work: .watermark, steps: [.write(name, record.encoded(), at: record.offset), .sync(name)])
  }
}
