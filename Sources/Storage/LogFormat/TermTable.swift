/// A run-length encoded map from log index to term.
///
/// The table covers the indices from `firstIndex - 1` through `lastIndex`. Lookup time is
/// logarithmic in the number of leader changes.
public struct TermTable: Hashable, Sendable {
  /// One run per term, in strictly increasing order of both index and term.
  public private(set) var runs: [TermRun] = []
  /// The first index of the log.
  public private(set) var firstIndex: LogIndex
  /// The term of the entry at `firstIndex - 1`.
  public private(set) var previousTerm: Term
  /// The last index of the log, or `firstIndex - 1` if the log is empty.
  public private(set) var lastIndex: LogIndex

  /// Creates a table for an empty log that starts at `firstIndex`, which must be at least 1.
  public init(firstIndex: LogIndex, previousTerm: Term) {
    self.firstIndex = firstIndex
    self.previousTerm = previousTerm
    lastIndex = firstIndex - 1
  }

  /// The term of the last entry, or `previousTerm` if the log is empty.
  public var lastTerm: Term { runs.last?.term ?? previousTerm }

  /// The position of the last entry, or of the entry before `firstIndex` if the log is empty.
  package var last: LogPosition { LogPosition(term: lastTerm, index: lastIndex) }

  /// Returns whether the table has the given term at the given index.
  package func contains(_ position: LogPosition) -> Bool {
    term(at: position.index) == position.term
  }

  /// Returns the term at `index`, or `nil` if the table does not cover that index.
  ///
  /// The term at `firstIndex - 1` is available because the AppendEntries consistency check needs
  /// it.
  public func term(at index: LogIndex) -> Term? {
    if index == firstIndex - 1 { return previousTerm }
    guard index >= firstIndex, index <= lastIndex else { return nil }
    var low = 0
    var high = runs.count
    while low + 1 < high {
      let middle = (low + high) / 2
      if runs[middle].firstIndex <= index { low = middle } else { high = middle }
    }
    return runs[low].term
  }

  /// Extends the table through `index` with entries of `term`.
  ///
  /// - Precondition: `index > lastIndex` and `term >= lastTerm`.
  public mutating func append(through index: LogIndex, term: Term) {
    precondition(
      index > lastIndex && term >= lastTerm, "index must increase and term must not decrease")
    if runs.last?.term != term { runs.append(TermRun(firstIndex: lastIndex + 1, term: term)) }
    lastIndex = index
  }

  /// Extends the table through index `last`, taking the terms from `newRuns`. Indices that the
  /// table already covers keep their terms.
  public mutating func append(_ newRuns: TermRuns, through last: LogIndex) {
    for i in 0..<newRuns.count {
      let run = newRuns[i]
      let end = i + 1 < newRuns.count ? newRuns[i + 1].firstIndex - 1 : last
      if end > lastIndex, run.firstIndex <= last { append(through: min(end, last), term: run.term) }
    }
  }

  /// Removes the entries after `index`, which must be at least `firstIndex - 1`.
  public mutating func truncate(after index: LogIndex) {
    precondition(index >= firstIndex - 1, "cannot truncate compacted entries")
    guard index < lastIndex else { return }
    while let run = runs.last, run.firstIndex > index { runs.removeLast() }
    lastIndex = index
  }

  /// Removes the entries through `index` and keeps the term at `index` as `previousTerm`.
  ///
  /// - Precondition: `index <= lastIndex`.
  public mutating func compact(through index: LogIndex) {
    guard index >= firstIndex else { return }
    guard let term = term(at: index) else {
      preconditionFailure("cannot compact past the last index")
    }
    while runs.count > 1, runs[1].firstIndex <= index + 1 { runs.removeFirst() }
    if index == lastIndex { runs = [] } else { runs[0].firstIndex = index + 1 }
    firstIndex = index + 1
    previousTerm = term
  }
}
