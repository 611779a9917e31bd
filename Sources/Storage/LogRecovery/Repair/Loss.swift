package import LogFormat

/// An inclusive range of entries that a repair loses, or that an operator agrees to lose.
///
/// A loss with an unknown end is *open-ended*. Only another open-ended range covers it, because
/// accepting a bounded range does not imply accepting the loss of later entries.
package struct Loss: Hashable, Sendable {
  package var first: LogIndex
  /// The last lost index, or `nil` if it is unknown.
  package var last: LogIndex?

  package init(first: LogIndex, last: LogIndex? = nil) {
    self.first = first
    self.last = last
  }

  package init(_ range: ClosedRange<LogIndex>) {
    self.init(first: range.lowerBound, last: range.upperBound)
  }

  package var isOpenEnded: Bool { last == nil }

  package func contains(_ index: LogIndex) -> Bool {
    index >= first && index <= last ?? .max
  }

  /// Returns whether this range contains every entry that `other` may contain.
  package func covers(_ other: Loss) -> Bool {
    guard first <= other.first else { return false }
    guard let last else { return true }
    return other.last.map { $0 <= last } ?? false
  }

  /// Whether the range is known to contain no entries.
  var isEmpty: Bool { last.map { $0 < first } ?? false }

  /// Sorts `losses` and merges ranges that overlap or are adjacent.
  static func merged(_ losses: [Loss]) -> [Loss] {
    var merged: [Loss] = []
    for loss in losses.sorted(by: { $0.first < $1.first }) {
      let canMerge = merged.last.map { loss.first <= $0.last ?? .max || loss.first - 1 == $0.last }
      guard canMerge == true else {
        merged.append(loss)
        continue
      }
      if let previousLast = merged[merged.count - 1].last {
        merged[merged.count - 1].last = loss.last.map { max(previousLast, $0) }
      }
    }
    return merged
  }
}

extension [Loss] {
  /// Returns whether these ranges together contain every entry that `losses` may contain.
  package func cover(_ losses: [Loss]) -> Bool {
    let merged = Loss.merged(self)
    return losses.allSatisfy { loss in merged.contains { $0.covers(loss) } }
  }
}

extension Loss: CustomStringConvertible {
  /// The range as text, such as `entry 3`, `entries 3-7` or `entries from 3 onward`.
  package var description: String { RangeFormat.entries(first, last) }

  /// The range in the syntax of `walinspect repair --accept-loss`: `3`, `3-7` or the open-ended
  /// `3-`.
  package var argumentValue: String {
    guard let last else { return "\(first)-" }
    return first == last ? "\(first)" : "\(first)-\(last)"
  }
}
