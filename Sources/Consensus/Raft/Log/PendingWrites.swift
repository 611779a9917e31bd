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

/// Tracks writes that have been issued but are not yet durable, and detects disk stalls.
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
    var since: Duration
  }

  private var writes: [Write] = []
  private var done = 0
  private var lastID = WriteID(rawValue: 0)
  /// The most recent pending hard state write.
  package private(set) var hardState: WriteID?
  /// The total size of the entries in pending writes.
  package private(set) var bytes = 0

  private let patienceRange: ClosedRange<Duration>
  /// The peak latency of recent writes. Decays by one eighth with each completion.
  private var recentTime = Duration.zero
  private var lastDone = Duration.zero

  package var isEmpty: Bool { done == writes.count }
  private var live: ArraySlice<Write> { writes[done...] }

  /// Creates an empty tracker whose stall timeout adapts to disk latency within the given range.
  package init(patience: ClosedRange<Duration>) { self.patienceRange = patience }

  package mutating func begin(last: LogIndex?, bytes: Int, at now: Duration) -> WriteID {
    lastID.rawValue += 1
    writes.append(Write(id: lastID, last: last, bytes: bytes, since: now))
    self.bytes += bytes
    if last == nil { hardState = lastID }
    return lastID
  }

  /// Returns the first pending write that makes `index` durable, if any.
  package func write(covering index: LogIndex) -> WriteID? {
    live.first { $0.last.map { $0 >= index } ?? false }?.id
  }

  package mutating func truncate(after index: LogIndex) {
    for i in done..<writes.count {
      if let last = writes[i].last { writes[i].last = min(last, index) }
    }
  }

  /// Completes the write `id` and all earlier writes.
  ///
  /// - Returns: Whether `id` was pending, and the last index that these writes made durable, if
  ///   any.
  package mutating func finish(_ id: WriteID, at now: Duration) -> (isKnown: Bool, last: LogIndex?)
  {
    guard id <= lastID, let first = live.first, id >= first.id else { return (false, nil) }
    var last: LogIndex?
    learn(now - max(first.since, lastDone))
    lastDone = now
    while let write = live.first, write.id <= id {
      last = max(last ?? 0, write.last ?? 0)
      bytes -= write.bytes
      if hardState == write.id { hardState = nil }
      done += 1
    }
    if done == writes.count || done > 64 {
      writes.removeFirst(done)
      done = 0
    }
    return (true, last == 0 ? nil : last)
  }

  // MARK: Stalls

  /// The time at which the oldest pending write counts as stalled, or `nil` if none is pending.
  ///
  /// Every completion restarts the timeout, so a long queue that makes progress is not a stall.
  package var stallDeadline: Duration? {
    live.first.map { max($0.since, lastDone) + patience }
  }

  /// Four times the recent peak latency, so that a consistently slow disk is given more time.
  private var patience: Duration {
    min(max(recentTime * 4, patienceRange.lowerBound), patienceRange.upperBound)
  }

  /// Updates the latency estimate. Samples are clamped to the current timeout so that one long hang
  /// does not inflate the estimate.
  private mutating func learn(_ latency: Duration) {
    // Use a shift, because dividing a `Duration` would dominate the cost of this path.
    let eighth = Duration(attoseconds: recentTime.attoseconds >> 3)
    recentTime = max(recentTime - eighth, min(latency, patience))
  }
}
