package import Logging

/// Limits how often a log message repeats within an interval, and counts the lines that it omits.
///
/// The table is keyed by the constant text of a message, and holds only hashes of the lines that
/// were admitted. Its size therefore does not depend on the values in the metadata.
package struct LogMessageLimiter<Line> {
  private struct Usage {
    /// The number of admitted lines for each hash of the metadata.
    var admitted: [Int: Int] = [:]
    var admittedCount = 0
    var suppressedCount = 0
    var lastSuppressed: Line?
  }

  /// The number of lines with the same message and metadata that one interval admits.
  package static var identicalLinesMax: Int { 5 }
  /// The number of lines with the same message that one interval admits.
  package static var similarLinesMax: Int { 100 }
  /// The number of messages that have limits of their own. Any others share one limit.
  package static var messagesMax: Int { 128 }

  private var usage: [String: Usage] = [:]
  /// Whether a line was suppressed in this interval.
  package private(set) var hasSuppressedLines = false

  package init() {}

  /// Returns whether to log `line`, which has the given message and metadata.
  package mutating func admit(_ line: Line, message: String, metadata: Logger.Metadata) -> Bool {
    let key = usage[message] != nil || usage.count < Self.messagesMax ? message : ""
    let hash = metadata.mapValues { "\($0)" }.hashValue
    var entry = usage.removeValue(forKey: key) ?? Usage()
    defer { usage[key] = entry }
    guard entry.admittedCount < Self.similarLinesMax,
      entry.admitted[hash, default: 0] < Self.identicalLinesMax
    else {
      entry.suppressedCount += 1
      entry.lastSuppressed = line
      hasSuppressedLines = true
      return false
    }
    entry.admitted[hash, default: 0] += 1
    entry.admittedCount += 1
    return true
  }

  /// Starts a new interval.
  ///
  /// - Returns: For each message with suppressed lines, the last of them and their number.
  package mutating func endInterval() -> [(last: Line, count: Int)] {
    defer { self = Self() }
    return usage.sorted { $0.key < $1.key }.compactMap { _, entry in
      entry.lastSuppressed.map { ($0, entry.suppressedCount) }
    }
  }
}
