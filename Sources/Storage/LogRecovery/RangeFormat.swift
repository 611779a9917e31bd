package import LogFormat

/// Formats counts and index ranges for findings, errors and repair plans.
package enum RangeFormat {
  /// Returns text such as `entry 5`, `entries 5-9` or `no entries`. Pass `nil` for `last` if the
  /// end of the range is unknown.
  package static func entries(_ first: LogIndex, _ last: LogIndex?) -> String {
    guard let last else { return "entries from \(first) onward" }
    if last < first { return "no entries" }
    return first == last ? "entry \(first)" : "entries \(first)-\(last)"
  }

  package static func entries(_ range: ClosedRange<LogIndex>) -> String {
    entries(range.lowerBound, range.upperBound)
  }

  /// Returns a count with its noun, such as `1 batch` or `3 batches`.
  /// Scripts parse the result, so it has no thousands separators.
  package static func count(_ value: Int, _ singular: String, _ plural: String) -> String {
    "\(value) \(value == 1 ? singular : plural)"
  }
}
