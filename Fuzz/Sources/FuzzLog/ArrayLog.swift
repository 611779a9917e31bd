import FuzzSupport
import LogFormat
import LogStorage

/// An in-memory reference model of the log.
struct ArrayLog: Equatable {
  var firstIndex: LogIndex = 1
  /// The term of the entry at `firstIndex - 1`.
  var previousTerm: Term = 0
  var entries: [Entry] = []

  var lastIndex: LogIndex { firstIndex + LogIndex(entries.count) - 1 }
  var lastTerm: Term { entries.last?.term ?? previousTerm }

  /// Returns the term at `index`, which must be in `firstIndex - 1...lastIndex`.
  func term(at index: LogIndex) -> Term {
    index < firstIndex ? previousTerm : entries[Int(index - firstIndex)].term
  }

  mutating func truncate(after index: LogIndex) { entries.removeLast(Int(lastIndex - index)) }

  mutating func compact(through index: LogIndex) {
    guard index >= firstIndex else { return }
    previousTerm = term(at: index)
    entries.removeFirst(Int(index - firstIndex) + 1)
    firstIndex = index + 1
  }
}

extension ArrayLog {
  /// Creates a model from the entries read from a directory.
  init(_ contents: DirectoryContents) {
    self.init(
      firstIndex: contents.firstIndex ?? 1, previousTerm: contents.previousTerm,
      entries: contents.entries)
  }
}

/// The expected log and hard state after the request with `ticket` has been written.
struct LogState {
  var log = ArrayLog()
  var hardState = HardState()
  var ticket: Ticket = 0
}
