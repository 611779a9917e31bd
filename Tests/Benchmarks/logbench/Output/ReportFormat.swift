import RaftLogToolSupport

/// Formats numbers for tables and progress messages.
enum ReportFormat {
  /// Formats the range of `values` as `min-max` with the given number of decimal places.
  static func range(_ values: [Double], _ places: Int) -> String {
    guard let low = values.min(), let high = values.max() else { return "" }
    return "\(TextFormat.decimal(low, places))-\(TextFormat.decimal(high, places))"
  }

  static func percentage(_ done: Int, of total: Int) -> String { "\(done * 100 / max(total, 1))%" }
}
