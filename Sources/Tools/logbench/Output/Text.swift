// Text: measured numbers as people read them.

import RaftLogToolSupport

enum Text {
  /// The lowest and the highest of `values`.
  static func range(_ values: [Double], _ places: Int) -> String {
    guard let low = values.min(), let high = values.max() else { return "" }
    return "\(TextFormat.decimal(low, places))-\(TextFormat.decimal(high, places))"
  }

  static func share(_ done: Int, of total: Int) -> String { "\(done * 100 / max(total, 1))%" }
}
