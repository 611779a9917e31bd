/// The term and index that identify a log entry.
///
/// Two logs that contain the same position are identical up to that position (Log Matching, Raft
/// section 5.3). The log with the greater last position is more up-to-date (section 5.4.1).
public struct LogPosition: Hashable, Sendable, Comparable {
  /// The term of the entry.
  public var term: Term
  /// The index of the entry.
  public var index: LogIndex

  /// Creates a position. The default position precedes the first entry of any log.
  public init(term: Term = 0, index: LogIndex = 0) {
    self.term = term
    self.index = index
  }

  /// Orders positions by term, then by index.
  public static func < (a: LogPosition, b: LogPosition) -> Bool {
    (a.term, a.index) < (b.term, b.index)
  }
}

extension LogPosition: CustomStringConvertible {
  /// The position formatted as `index@term`.
  public var description: String { "\(index)@\(term)" }
}
