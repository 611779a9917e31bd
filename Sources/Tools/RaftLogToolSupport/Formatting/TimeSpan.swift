/// A duration with a unit, such as `500ms`, `90s`, `30m`, `24h` or `7d`.
package struct TimeSpan: Hashable, Sendable {
  package var duration: Duration

  private static let units: [(name: String, milliseconds: Int64)] = [
    ("ms", 1), ("s", 1000), ("m", 60_000), ("h", 3_600_000), ("d", 86_400_000),
  ]

  /// Parses `text`. Returns `nil` if it is malformed, zero or longer than 1,000 years.
  package init?(_ text: String) {
    let digits = text.prefix { $0.isASCII && $0.isNumber }
    let unit = text.dropFirst(digits.count).drop { $0 == " " }
    guard let number = Int64(digits), let factor = Self.units.first(where: { $0.name == unit }),
      1...(1000 * 365 * 86_400_000 / factor.milliseconds) ~= number
    else { return nil }
    duration = .milliseconds(number * factor.milliseconds)
  }
}
