/// A byte count with an optional binary or decimal unit, such as `4096`, `64MiB` or `250 MB`.
package struct ByteSize: Hashable, Sendable {
  package var bytes: Int

  private static let units: [(name: String, bytes: Int)] = [
    ("kib", 1 << 10), ("mib", 1 << 20), ("gib", 1 << 30), ("tib", 1 << 40), ("kb", 1000),
    ("mb", 1_000_000), ("gb", 1_000_000_000), ("tb", 1_000_000_000_000), ("b", 1),
  ]

  /// Parses `text`. Returns `nil` if it is malformed or the size overflows `Int`.
  package init?(_ text: String) {
    let digits = text.prefix { $0.isASCII && $0.isNumber }
    let unit = text.dropFirst(digits.count).drop { $0 == " " }.lowercased()
    let factor = unit.isEmpty ? 1 : Self.units.first { $0.name == unit }?.bytes
    guard let number = Int(digits), let factor else { return nil }
    let (bytes, isTooLarge) = number.multipliedReportingOverflow(by: factor)
    guard !isTooLarge else { return nil }
    self.bytes = bytes
  }
}
