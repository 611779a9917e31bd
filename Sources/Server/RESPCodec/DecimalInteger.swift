import LogBuffers

// Integer parsing for requests and stored values. As in Redis, only the canonical form is valid.
extension Int64 {
  /// Parses an ASCII decimal integer.
  ///
  /// Returns `nil` if `text` is out of range or is not in canonical form, for example because it
  /// has whitespace, a plus sign or a leading zero.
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
    // Accumulate a negative value, because `Int64.min` has no positive counterpart.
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

  /// Parses an ASCII decimal integer in canonical form.
  package init?(decimal text: [UInt8]) {
    let bytes = text.rawSpan
    self.init(decimal: bytes)
  }
}
