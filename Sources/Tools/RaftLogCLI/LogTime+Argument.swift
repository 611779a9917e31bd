import ArgumentParser
import LogFormat
import LogStorage

#if canImport(FoundationEssentials)
  import FoundationEssentials
#else
  import Foundation
#endif

extension LogTime {
  /// Parses the value of a command-line option.
  static func parse(_ text: String) throws -> LogTime {
    let style = Date.ISO8601FormatStyle(includingFractionalSeconds: text.contains("."))
    // Round down, like the times of entries.
    let digits = text.dropFirst(19).first == "." ? text.dropFirst(20).prefix(while: \.isNumber) : ""
    let rounded = digits.count > 3 ? String(text.prefix(23) + text[digits.endIndex...]) : text
    guard isWellFormed(text), let date = try? style.parse(rounded), date.timeIntervalSince1970 >= 0
    else {
      throw ValidationError(
        "use an RFC 3339 time after 1969 with a zone, such as 2026-03-01T14:30:00Z or "
          + "2026-03-01T15:30:00.250+01:00")
    }
    return LogTime(date)
  }

  /// Foundation ignores trailing text, and turns February 31 into a day in March.
  private static func isWellFormed(_ text: String) -> Bool {
    let (style, fields) = (Date.ISO8601FormatStyle(), text.prefix(19) + "Z")
    let rest = text.dropFirst(19)
    let zone = rest.first == "." ? rest.dropFirst().drop(while: \.isNumber) : rest
    let shape = zone.map { $0.isNumber ? "0" : $0 == "-" ? "+" : $0 }
    return ["Z", "+00", "+0000", "+00:00"].contains(String(shape)) && Int(zone.suffix(2)) ?? 0 < 60
      && (try? style.parse(String(fields))).map(style.format) == String(fields)
  }
}
