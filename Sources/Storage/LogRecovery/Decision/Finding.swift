public import LogFormat

/// A condition found in a log directory, with its location and verdict.
public struct Finding: Hashable, Sendable {
  /// The classification, which determines how recovery handles the condition.
  public var verdict: Verdict
  package var evidence: Evidence
  /// The name of the affected file, relative to the log directory.
  public var file: String
  /// The byte offset in the file, if the finding has a specific position.
  public var offset: Int?
  /// The index of the first affected entry, or `nil` if the finding is not about entries.
  public var firstIndex: LogIndex?
  /// The index of the last affected entry. If this is `nil` and `firstIndex` is set, the end of the
  /// range is unknown.
  public var lastIndex: LogIndex?
  /// Readable entries that may be stale because a damaged or discarded frame may have truncated
  /// them.
  public var possiblyTruncated: ClosedRange<LogIndex>?
  /// A human-readable description of the check that failed.
  public var detail: String
  /// How recovery handles the condition, including any manual step. A cluster member repairs damage
  /// that keeps a standalone log from opening, so this can differ from `Verdict.action`.
  public var action: String
  /// The read errors associated with the finding, if any.
  public var failure: ReadFailure?

  /// The byte ranges that could not be read because of I/O errors.
  public var unreadable: [Range<Int>] { failure?.unreadable ?? [] }
  /// The verdict's severity, or `inputOutput` if the finding involves a read error.
  public var severity: Verdict.Severity { failure == nil ? verdict.severity : .inputOutput }

  package init(
    _ verdict: Verdict, evidence: Evidence, file: String, offset: Int? = nil,
    firstIndex: LogIndex? = nil, lastIndex: LogIndex? = nil, detail: String,
    failure: ReadFailure? = nil
  ) {
    self.verdict = verdict
    action = verdict.action
    self.evidence = evidence
    self.file = file
    self.offset = offset
    self.firstIndex = firstIndex
    self.lastIndex = lastIndex
    self.detail = detail
    self.failure = failure
    possiblyTruncated = nil
  }

  package init(
    deciding evidence: Evidence, file: String, offset: Int? = nil, firstIndex: LogIndex? = nil,
    lastIndex: LogIndex? = nil, detail: String, failure: ReadFailure? = nil
  ) {
    self.init(
      Verdict.decide(evidence), evidence: evidence, file: file, offset: offset,
      firstIndex: firstIndex, lastIndex: lastIndex, detail: detail, failure: failure)
  }

  /// The affected range as text, such as `entries 5-9`, or `nil` if there is no such range.
  public var rangeDescription: String? {
    guard let firstIndex else { return nil }
    if let lastIndex, lastIndex < firstIndex { return nil }
    return RangeFormat.entries(firstIndex, lastIndex)
  }
}

extension Finding: CustomStringConvertible {
  /// A one-line summary with the verdict, location, affected entries, detail and read errors.
  public var description: String {
    var line = "\(verdict.title) [\(verdict.rawValue)] \(file)"
    if let offset { line += " at byte \(offset)" }
    if let rangeDescription { line += ", \(rangeDescription)" }
    line += ": \(detail)"
    guard let failure else { return line }
    return line + (detail.isEmpty ? "" : "; ") + "\(failure)"
  }
}
