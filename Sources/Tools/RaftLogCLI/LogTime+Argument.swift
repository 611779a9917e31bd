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
    guard let date = try? style.parse(text), date.timeIntervalSince1970 >= 0 else {
      throw ValidationError(
        "use an RFC 3339 time with a zone, such as 2026-03-01T14:30:00Z or "
          + "2026-03-01T15:30:00.250+01:00")
    }
    return LogTime(date)
  }
}
