package import LogFormat
import Synchronization

/// Lets a reader find out how far the log has been truncated since the reader last checked.
///
/// The engine records truncations. Readers can query them without holding the driver's mutex.
///
/// Invariants:
/// - `count` increases in the same engine step that makes the truncated entries unreadable.
/// - Only the marks that readers hold take memory.
package final class TruncationHistory: Sendable {
  /// A point in the history.
  package final class Mark: Sendable {
    /// The number of earlier truncations.
    package let count: Int
    /// The lowest index of all later truncations.
    fileprivate let lowest = Atomic(LogIndex.max)

    fileprivate init(count: Int) { self.count = count }
  }

  private struct WeakMark { weak var mark: Mark? }

  private let counter = Atomic<Int>(0)
  private let marks = Mutex((current: Mark(count: 0), earlier: [WeakMark]()))

  package init() {}

  /// The number of completed truncations.
  package var count: Int { counter.load(ordering: .acquiring) }
  package var mark: Mark { marks.withLock { $0.current } }

  /// Records a completed truncation that removed the entries after `lastIndex`.
  package func record(after lastIndex: LogIndex) {
    marks.withLock { marks in
      marks.earlier.removeAll { $0.mark == nil }
      marks.earlier.append(WeakMark(mark: marks.current))
      for case let mark? in marks.earlier.lazy.map(\.mark) {
        // `Atomic.min` compares these as signed integers in Swift 6.3.
        mark.lowest.store(min(lastIndex, mark.lowest.load(ordering: .relaxed)), ordering: .relaxed)
      }
      marks.current = Mark(count: marks.current.count + 1)
      counter.store(marks.current.count, ordering: .releasing)
    }
  }

  /// Moves `mark` to the present, and returns the lowest index of the truncations that it passed.
  package func advance(_ mark: inout Mark) -> LogIndex? {
    guard count != mark.count else { return nil }
    let old = mark
    let (new, lowest) = marks.withLock { ($0.current, old.lowest.load(ordering: .relaxed)) }
    mark = new
    return lowest
  }
}
