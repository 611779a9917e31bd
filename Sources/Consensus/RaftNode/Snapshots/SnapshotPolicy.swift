// SnapshotPolicy: when a node takes snapshots without being asked, and what its log keeps behind them.
//
// What must always hold: snapshots write no more than the log does, however large the state is, unless the log has a cap;
// what is let go is in a snapshot that is kept, and in the log behind an older one, in case the newest goes bad.

import LogFormat

public struct SnapshotPolicy: Hashable, Sendable {
  /// One is due when the log has grown by so many bytes since the last one, and by as many as that has. Nil: never.
  public var logBytes: Int? = 64 << 20
  /// One is due when the log has grown by so many entries, too: each start applies what no snapshot has. Nil: never.
  public var entries: UInt64?
  /// Time that passes before another one is tried, after one that failed.
  public var pause = Duration.seconds(10)
  /// The most entries that stay for followers that lag a little, and get a snapshot otherwise.
  public var entriesKept: UInt64 = 10_000
  /// The most bytes of them, to the next segment.
  public var bytesKept = 256 << 20

  /// How long a log may become that has a cap, even if the snapshot is larger.
  private(set) var logBytesMax = Int.max

  public init() {}

  /// None but those that somebody asks for.
  public static var onRequest: SnapshotPolicy {
    var policy = SnapshotPolicy()
    policy.logBytes = nil
    return policy
  }

  /// With a log that takes no more than `cap` bytes. Two snapshots' entries are in it at worst, what has come while the
  /// second one was written, and segments that are not needed any more but in part.
  func fitting(_ cap: Int?) -> SnapshotPolicy {
    guard let cap else { return self }
    var policy = self
    policy.logBytesMax = cap / 4
    policy.bytesKept = min(bytesKept, cap / 4)
    return policy
  }
}

/// How much has come since the last snapshot.
struct SnapshotSchedule {
  let policy: SnapshotPolicy
  /// Bytes that the log has taken since the last snapshot that is kept, and since the state was captured for the next.
  private var grown: Int
  private var grownSinceCapture = 0
  private var notBefore = Duration.zero
  /// How long the next failure keeps others away.
  private var pause: Duration
  private static let pauseMax = Duration.seconds(600)
  /// True while the log has reached its cap: nothing more comes in before something goes.
  var isFull = false

  /// - Parameter grown: bytes of the log behind the newest snapshot.
  init(_ policy: SnapshotPolicy, grown: Int) {
    self.policy = policy
    self.grown = grown
    pause = policy.pause
  }

  /// A batch takes whole pages, and another one with a marker behind it where the log is idle then.
  mutating func appended(batch: Int) {
    let bytes = Layout.pages(Layout.frame + batch) + Layout.page
    grown += bytes
    grownSinceCapture += bytes
  }

  mutating func captured() { grownSinceCapture = 0 }

  mutating func kept() {
    grown = grownSinceCapture
    notBefore = .zero
    pause = policy.pause
  }

  /// One that takes long to fail, on a disk that is almost full, is not begun again at once.
  mutating func failed(at now: Duration) {
    notBefore = now + pause
    pause = min(pause * 2, Self.pauseMax)
  }

  /// Whether it is time for one; asked again only after a pause: the state machine may not want one.
  ///
  /// - Parameters:
  ///   - entries: those that were applied since the last snapshot.
  ///   - bytes: what they take, of a node that was just started and is not done with its log: a snapshot of the first of
  ///     them would leave the others to the next start, and the one after that. Nil for what the log has grown by.
  ///   - lastBytes: the size of the last snapshot.
  mutating func isDue(
    entries: UInt64, bytes: Int? = nil, lastBytes: Int, at now: Duration
  ) -> Bool {
    guard entries > 0, now >= notBefore else { return false }
    let isLong =
      policy.logBytes.map {
        isFull || (bytes ?? grown) >= min(max($0, lastBytes), policy.logBytesMax)
      }
      ?? false
    let isMany = policy.entries.map { entries >= $0 } ?? false
    guard isLong || isMany else { return false }
    notBefore = now + policy.pause
    return true
  }
}
