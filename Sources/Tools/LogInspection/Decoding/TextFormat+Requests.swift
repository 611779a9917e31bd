import RaftLogToolSupport

#if canImport(FoundationEssentials)
  import FoundationEssentials
#else
  import Foundation
#endif

extension TextFormat {
  /// Formats a key or a command argument, in quotes unless it is a plain word.
  static func argument(_ bytes: [UInt8], bytesMax: Int = .max) -> String {
    let text = escaped(Array(bytes.prefix(bytesMax)))
    if bytes.count > bytesMax { return "\"\(text)\"... (\(count(bytes.count)) bytes)" }
    let isPlain = text.utf8.allSatisfy { (0x21...0x7E).contains($0) && $0 != UInt8(ascii: "\\") }
    return isPlain && !text.isEmpty ? text : "\"\(text)\""
  }

  /// Formats a Unix time as in RFC 3339, or as a number if its year has more than four digits.
  static func time(milliseconds: UInt64) -> String {
    guard milliseconds < 253_402_300_800_000 else { return "\(milliseconds) ms after the epoch" }
    // Format the fraction separately, because a `Date` cannot represent it exactly.
    let seconds = Date(timeIntervalSince1970: Double(milliseconds / 1000)).ISO8601Format()
    return "\(seconds.dropLast()).\(String(1000 + milliseconds % 1000).dropFirst())Z"
  }
}
