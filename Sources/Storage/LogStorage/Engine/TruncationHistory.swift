package import LogFormat
import LogRecovery
import Synchronization

/// Lets a reader find out how far the log has been truncated since the reader last checked.
///
/// The engine records truncations. Readers can query them without holding the driver's mutex.
///
/// Invariants:
/// - `count` increases in the same engine step that makes the truncated entries unreadable.
/// - The reported index may be lower than the actual truncation point, but is never higher.
package final class TruncationHistory: Sendable {
  private struct Truncation {
    let number: Int
    let lastIndex: LogIndex
  }

  private let counter = Atomic<Int>(0)
  /// The recorded truncations, oldest first. A new truncation removes all records whose `lastIndex`
  /// is at or above its own, so the array is also sorted by `lastIndex`.
  private let truncations = Mutex<[Truncation]>([])
  private static let truncationsMax = 64

  package init() {}

  /// The number of completed truncations.
  package var count: Int { counter.load(ordering: .acquiring) }

  /// Records a completed truncation that removed the entries after `lastIndex`.
  package func record(after lastIndex: LogIndex) {
    truncations.withLock { truncations in
      let next = counter.load(ordering: .relaxed) + 1
      while let last = truncations.last, last.lastIndex >= lastIndex { truncations.removeLast() }
      truncations.append(Truncation(number: next, lastIndex: lastIndex))
      if truncations.count > Self.truncationsMax {
        // Limit memory use by merging the two oldest records into one that has the newer number and
        // the lower index. A reader that last checked between those two truncations will rewind
        // further than necessary, which is safe.
        truncations[1] = Truncation(
          number: truncations[1].number, lastIndex: truncations[0].lastIndex)
        truncations.removeFirst()
      }
      counter.store(next, ordering: .releasing)
    }
  }

  /// Returns the lowest index that the log has been truncated to since the caller last checked,
  /// together with the current truncation count. `count` is the truncation count that the caller
  /// saw at its last check.
  ///
  /// Returns `nil` if there have been no further truncations.
  package func lowest(since count: Int) -> (lastIndex: LogIndex, count: Int)? {
    guard self.count != count else { return nil }
    return truncations.withLock { truncations in
      let i = truncations.partitioningIndex { $0.number > count }
      guard i < truncations.count else { return nil }
      return (truncations[i].lastIndex, counter.load(ordering: .relaxed))
    }
  }
}
