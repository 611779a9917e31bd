package import LogFormat

/// Identifies a storage write. Writes must complete in the order of their IDs.
public struct WriteID: Hashable, Sendable, Comparable {
  /// The sequence number of the write, starting at 1.
  public var rawValue: UInt64

  /// Creates an ID from a sequence number.
  public init(rawValue: UInt64) { self.rawValue = rawValue }

  /// Returns whether `a` was issued before `b`.
  public static func < (a: WriteID, b: WriteID) -> Bool { a.rawValue < b.rawValue }
}

extension WriteID: CustomStringConvertible {
  /// The sequence number prefixed with "W", for example "W12".
  public var description: String { "W\(rawValue)" }
}

/// Tracks writes that have been issued but are not yet durable, and measures their latency.
///
/// Invariants:
/// - Writes complete in the order they were issued.
/// - A completed write never reports an entry as durable if that entry was truncated while the
///   write was pending (ra#516).
package struct PendingWrites {
  private struct Write {
    var id: WriteID
    /// The last index that this write makes durable, or `nil` for a hard state write.
    var last: LogIndex?
    var bytes: Int
    var issuedAt: Duration
  }

  private var writes: [Write] = []
  private var completedCount = 0
  private var lastID = WriteID(rawValue: 0)
  /// The most recent pending hard state write.
  package private(set) var hardState: WriteID?
  /// The total size of the entries in pending writes.
  package private(set) var bytes = 0

  /// The peak latency of recent writes. Halves with each completion.
  private var recentLatency = Duration.zero
  private var lastCompletionTime = Duration.zero

  package var isEmpty: Bool { completedCount == writes.count }
  /// The last entry of the oldest pending write that has not been truncated since.
  var lastIndexOfOldest: LogIndex? { pending.first?.last }
  private var pending: ArraySlice<Write> { writes[completedCount...] }

  package init() {}

  package mutating func issue(last: LogIndex?, bytes: Int, at now: Duration) -> WriteID {
    lastID.rawValue += 1
    writes.append(Write(id: lastID, last: last, bytes: bytes, issuedAt: now))
    self.bytes += bytes
    if last == nil { hardState = lastID }
    return lastID
  }

  /// Returns the first pending write whose entries end at or after `index`, if any. When that write
  /// completes, the log is durable through `index`.
  package func write(covering index: LogIndex) -> WriteID? {
    pending.first { $0.last.map { $0 >= index } ?? false }?.id
  }

  package mutating func truncate(after index: LogIndex) {
    for i in completedCount..<writes.count {
      if let last = writes[i].last { writes[i].last = min(last, index) }
    }
  }

  /// Stops messages from waiting for the hard state. Its write still completes in order.
  mutating func completeHardState() { hardState = nil }

  /// Completes the write `id` and all earlier writes.
  ///
  /// - Returns: Whether `id` was pending, and the last index that these writes made durable, if
  ///   any.
  package mutating func complete(_ id: WriteID, at now: Duration) -> (
    isKnown: Bool, last: LogIndex?
  ) {
    guard id <= lastID, let first = pending.first, id >= first.id else { return (false, nil) }
    var last: LogIndex?
    recordLatency(now - max(first.issuedAt, lastCompletionTime))
    lastCompletionTime = now
    while let write = pending.first, write.id <= id {
      last = max(last ?? 0, write.last ?? 0)
      bytes -= write.bytes
      if hardState == write.id { hardState = nil }
      completedCount += 1
    }
    if completedCount == writes.count || completedCount > 64 {
      writes.removeFirst(completedCount)
      completedCount = 0
    }
    return (true, last == 0 ? nil : last)
  }

  // MARK: Latency

  /// Returns how long the oldest pending write has been in progress, or zero if none is pending.
  ///
  /// Every completion restarts the count, so a long queue that makes progress is not a stall.
  package func timeWithoutProgress(at now: Duration) -> Duration {
    pending.first.map { now - max($0.issuedAt, lastCompletionTime) } ?? .zero
  }

  /// Returns the peak latency of recent writes, including the write in progress.
  package func latency(at now: Duration) -> Duration {
    max(recentLatency, timeWithoutProgress(at: now))
  }

  private mutating func recordLatency(_ latency: Duration) {
    // Use a shift, because dividing a `Duration` would dominate the cost of this path.
    recentLatency = max(Duration(attoseconds: recentLatency.attoseconds >> 1), latency)
  }
}
