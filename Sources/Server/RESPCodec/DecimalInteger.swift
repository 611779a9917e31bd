// Integers as Redis reads them, in requests and in values: one way to write each.

import LogBuffers

extension Int64 {
  /// The number that `text` spells; nil for blanks, a plus, a leading zero, and what does not fit.
  package init?(decimal text: RawSpan) {
    guard !text.isEmpty, text.byteCount <= 20 else { return nil }
    let isNegative = text.byte(at: 0) == UInt8(ascii: "-")
    let start = isNegative ? 1 : 0
    guard start < text.byteCount else { return nil }
    if text.byte(at: start) == UInt8(ascii: "0") {
      guard text.byteCount == 1 else { return nil }
      self = 0
      return
    }
    // Downwards: the smallest number has no positive counterpart.
    var value: Int64 = 0
    for i in start..<text.byteCount {
      let digit = text.byte(at: i) &- UInt8(ascii: "0")
      guard digit <= 9 else { return nil }
      let (shifted, overflow) = value.multipliedReportingOverflow(by: 10)
      let (next, wrapped) = shifted.subtractingReportingOverflow(Int64(digit))
      guard !overflow, !wrapped else { return nil }
      value = next
    }
    guard isNegative || value != .min else { return nil }
    self = isNegative ? value : -value
  }

  /// The number that `text` spells.
  package init?(decimal text: [UInt8]) {
    let bytes = text.rawSpan
    self.init(decimal: bytes)
  }
}
