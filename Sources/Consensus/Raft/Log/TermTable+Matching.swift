package import LogFormat

// Queries for the AppendEntries consistency check. Their cost is independent of the number of
// entries: lookups use binary search over the term runs, and range operations visit only the runs
// in the range.
extension TermTable {
  /// Returns the offset in `runs` of the run that contains `index`, which must be in the log.
  private func run(of index: LogIndex) -> Int {
    var (low, high) = (0, runs.count)
    while low + 1 < high {
      let middle = (low + high) / 2
      if runs[middle].firstIndex <= index { low = middle } else { high = middle }
    }
    return low
  }

  /// Returns the last log index of run `i`.
  private func end(ofRun i: Int) -> LogIndex {
    i + 1 < runs.count ? runs[i + 1].firstIndex - 1 : lastIndex
  }

  /// Returns the terms of the entries in `range`, which must be within the log.
  package func runs(in range: ClosedRange<LogIndex>) -> TermRuns {
    require(
      range.lowerBound >= firstIndex && range.upperBound <= lastIndex,
      "entries \(range) are outside the log's range \(firstIndex)...\(lastIndex)")
    var i = run(of: range.lowerBound)
    var found: TermRuns = [TermRun(firstIndex: range.lowerBound, term: runs[i].term)]
    while i + 1 < runs.count, runs[i + 1].firstIndex <= range.upperBound {
      i += 1
      found.append(runs[i])
    }
    return found
  }

  /// Returns the index of the first entry in `slice` that is missing from this log or has a
  /// different term, or `nil` if all entries match.
  ///
  /// - Precondition: `slice` does not start before `firstIndex`.
  package func findConflict(with slice: LogSlice) -> LogIndex? {
    require(slice.first >= firstIndex, "cannot compare compacted entries")
    var index = slice.first
    var sliceRun = 0
    while index <= slice.last {
      guard index <= lastIndex else { return index }
      while sliceRun + 1 < slice.runs.count, slice.runs[sliceRun + 1].firstIndex <= index {
        sliceRun += 1
      }
      let logRun = run(of: index)
      guard runs[logRun].term == slice.runs[sliceRun].term else { return index }
      let sliceRunEnd =
        sliceRun + 1 < slice.runs.count ? slice.runs[sliceRun + 1].firstIndex - 1 : slice.last
      index = min(end(ofRun: logRun), sliceRunEnd) + 1
    }
    return nil
  }

  /// Returns the last position at or before `index` whose term is at most `term`, or the position
  /// before the first entry if there is none.
  ///
  /// If another log has an entry with `term` at `index`, the two logs cannot match anywhere after
  /// the returned position. After a failed consistency check, leaders and followers use the result
  /// to backtrack by a term at a time instead of an entry at a time (end of Raft section 5.3).
  package func lastPosition(upTo index: LogIndex, termAtMost term: Term) -> LogPosition {
    let beforeFirst = LogPosition(term: previousTerm, index: firstIndex - 1)
    var (low, high) = (0, runs.count)
    // Binary search for the first run whose term is greater than `term`.
    while low < high {
      let middle = (low + high) / 2
      if runs[middle].term <= term { low = middle + 1 } else { high = middle }
    }
    let end = low < runs.count ? runs[low].firstIndex - 1 : lastIndex
    let found = min(index, end)
    guard found >= firstIndex else { return beforeFirst }
    return LogPosition(term: self.term(at: found)!, index: found)
  }
}
