import LogFormat

/// Determines when a node takes automatic snapshots and how much of the log it keeps afterwards.
///
/// A snapshot is due when either `logBytes` or `entries` is reached. After a snapshot, the node
/// compacts its log, but keeps:
/// - Recent entries for lagging followers, as limited by `entriesKept` and `bytesKept`.
/// - All entries after the previous snapshot, so that the node can fall back to that snapshot if
///   the newest one becomes corrupt.
/// - On a leader, the snapshot and the entries that a follower needs in order to finish catching
///   up, while that follower makes progress and the space is available.
///
/// If space is short, the node takes snapshots earlier, unless both triggers are disabled, and
/// gives up the first two.
///
/// Entries that the state machine retains are never compacted. Once it has released whole segments
/// that are together at least as large as the last snapshot, a snapshot is due, unless both
/// triggers are disabled. An idle node gives up the previous snapshot to delete those segments.
public struct SnapshotPolicy: Hashable, Sendable {
  /// The log growth, in bytes, that triggers a snapshot. The default is 64 MiB, and `nil` disables
  /// this trigger.
  ///
  /// The log must also have grown by the size of the previous snapshot, which bounds write
  /// amplification for a large state. While the state machine retains entries, it must have grown
  /// by eight times that size. If the log has a quota, a snapshot is due at the latest when the log
  /// has grown by a quarter of the quota.
  public var logBytes: Int? = 64 << 20
  /// The number of applied entries that triggers a snapshot. The default, `nil`, disables this
  /// trigger.
  ///
  /// Set this to limit the number of entries that a node replays when it restarts.
  public var entries: UInt64?
  /// The delay before a failed snapshot is retried. The default is 10 seconds.
  ///
  /// The delay doubles with each consecutive failure, up to 10 minutes, unless space is short.
  public var retryInterval = Duration.seconds(10)
  /// The number of entries to keep for lagging followers, counting back from the newest snapshot's
  /// last index. These entries let a follower catch up without a snapshot transfer. The default is
  /// 10,000.
  public var entriesKept: UInt64 = 10_000
  /// The maximum number of bytes of the log to keep for lagging followers. The default is 256 MiB.
  ///
  /// This limit takes precedence over `entriesKept`. It is applied to whole segments, counting back
  /// from the end of the log. The newest non-empty segment counts as within the limit even if it is
  /// larger.
  public var bytesKept = 256 << 20

  /// The log growth, in bytes, at which a snapshot is due even if `logBytes` or the previous
  /// snapshot is larger. It is a quarter of the log's quota, or `Int.max` if there is no quota. It
  /// has no effect if `logBytes` is `nil`.
  private(set) var logBytesMax = Int.max

  /// Creates the default policy.
  public init() {}

  /// A policy that disables automatic snapshots.
  public static var onRequest: SnapshotPolicy {
    var policy = SnapshotPolicy()
    policy.logBytes = nil
    return policy
  }

  var isAutomatic: Bool { logBytes != nil || entries != nil }

  /// Returns the policy adjusted for a log of at most `quota` bytes.
  ///
  /// The growth between snapshots and `bytesKept` are each limited to a quarter of the quota. This
  /// leaves space for the worst case, in which the log holds the entries of two snapshot intervals,
  /// the entries appended while the second snapshot is written, and partly compacted segments.
  func adjustedForQuota(_ quota: Int?) -> SnapshotPolicy {
    guard let quota else { return self }
    var policy = self
    policy.logBytesMax = quota / 4
    policy.bytesKept = min(bytesKept, quota / 4)
    return policy
  }
}

/// Tracks the growth of the log and decides when a `SnapshotPolicy` calls for a snapshot.
struct SnapshotSchedule {
  let policy: SnapshotPolicy
  /// The growth of the log since the newest published snapshot.
  private var bytesSinceSnapshot: Int
  /// The growth of the log since the state was captured for the next snapshot.
  private var bytesSinceCapture = 0
  private var notBefore = Duration.zero
  /// Why the last attempt has failed, unless the disk has grown since.
  private(set) var failure: SpaceBudget.SnapshotFailure?
  /// The backoff to apply after the next failure.
  private var backoff: Duration
  private static let backoffMax = Duration.seconds(600)
  /// The time of the last request or failure since a snapshot was published, the number of entries
  /// at that request, and whether the request before it had the same number.
  private var lastAttempt: (time: Duration, entries: UInt64, isRepeat: Bool)?
  /// The delay before an urgent snapshot is retried, if the state may have shrunk in the meantime.
  private static let urgentRetryInterval = Duration.seconds(1)

  init(_ policy: SnapshotPolicy, bytesSinceSnapshot: Int) {
    self.policy = policy
    self.bytesSinceSnapshot = bytesSinceSnapshot
    backoff = policy.retryInterval
  }

  /// Records the growth of the log for an appended batch. The estimate is the worst case: the
  /// frame's size rounded up to whole pages, plus one page for the sync marker that follows if the
  /// log becomes idle. Returns that estimate.
  mutating func didAppend(batchBytes: Int) -> Int {
    let bytes = Layout.roundUpToPage(Layout.frameHeader + batchBytes) + Layout.page
    bytesSinceSnapshot += bytes
    bytesSinceCapture += bytes
    return bytes
  }

  mutating func didCapture() { bytesSinceCapture = 0 }

  mutating func didPublish() {
    bytesSinceSnapshot = bytesSinceCapture
    (notBefore, failure) = (.zero, nil)
    lastAttempt = nil
    backoff = policy.retryInterval
  }

  /// Delays the next snapshot after a failure. The delay grows exponentially, because on a nearly
  /// full disk each attempt writes a lot of data before it fails.
  mutating func didFail(_ cause: SpaceBudget.SnapshotFailure, at now: Duration) {
    (notBefore, failure) = (now + backoff, cause)
    lastAttempt = (now, lastAttempt?.entries ?? 0, lastAttempt?.isRepeat ?? false)
    backoff = min(backoff * 2, Self.backoffMax)
  }

  /// Forgets a failure whose cause may be gone.
  mutating func allowRetry() { if failure != nil { (notBefore, failure) = (.zero, nil) } }

  /// Returns whether to request a snapshot now.
  ///
  /// A result of `true` delays the next request by `policy.retryInterval`. This limits the rate of
  /// requests if the state cannot be captured. Publishing a snapshot ends the delay.
  ///
  /// - Parameters:
  ///   - entries: The number of entries applied since the last snapshot.
  ///   - bytes: The log growth to compare with the policy, or `nil` to use the total growth since
  ///     the last snapshot. While the node replays its log at startup, it passes the size of the
  ///     entries that it has applied since that snapshot. The total includes unapplied entries, so
  ///     it could trigger a snapshot early in the replay, which would cover few of the entries.
  ///   - lastSnapshotBytes: The size of the last snapshot.
  ///   - retainsEntries: Whether the state machine retains entries.
  ///   - reclaimsSpace: Whether a snapshot is needed to delete released segments.
  ///   - isUrgent: Whether the node is short of space. The backoff then does not grow, and new
  ///     entries, which may be deletions, end it. Each state gets two quick attempts, because the
  ///     first competes with the release of the log's unused space.
  ///   - now: The current monotonic time.
  mutating func isDue(
    entries: UInt64, bytes: Int? = nil, lastSnapshotBytes: Int, retainsEntries: Bool,
    reclaimsSpace: Bool, isUrgent: Bool, at now: Duration
  ) -> Bool {
    guard entries > 0 else { return false }
    let isUrgent = isUrgent && policy.isAutomatic
    if now < notBefore {
      guard isUrgent, let last = lastAttempt, now >= last.time + Self.urgentRetryInterval,
        entries != last.entries || !last.isRepeat || now >= last.time + policy.retryInterval
      else { return false }
    }
    // A snapshot does not shrink a retained log. It only shortens the replay at the next start.
    let growthMin = retainsEntries ? 8 * lastSnapshotBytes : lastSnapshotBytes
    let reachedByteLimit =
      policy.logBytes.map {
        (bytes ?? bytesSinceSnapshot) >= min(max($0, growthMin), policy.logBytesMax)
      }
      ?? false
    let reachedEntryLimit = policy.entries.map { entries >= $0 } ?? false
    guard reachedByteLimit || reachedEntryLimit || reclaimsSpace || isUrgent else { return false }
    lastAttempt = (now, entries, entries == lastAttempt?.entries)
    notBefore = now + policy.retryInterval
    return true
  }
}
