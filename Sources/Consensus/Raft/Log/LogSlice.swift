public import LogFormat

/// A cluster configuration and its location in the log.
public struct ConfigurationEntry: Hashable, Sendable {
  /// The index of the log entry that contains the configuration.
  public var index: LogIndex
  /// The cluster membership as of that entry.
  public var configuration: Configuration

  /// Creates an entry for the configuration stored at `index`.
  public init(index: LogIndex, configuration: Configuration) {
    self.index = index
    self.configuration = configuration
  }
}

/// Metadata for a non-empty range of consecutive log entries.
///
/// The core never sees entry payloads. The sender of a message attaches the batches that contain
/// the entries. The receiver derives the slice from those batches, so the metadata cannot disagree
/// with the data.
public struct LogSlice: Hashable, Sendable {
  /// The indices of the entries. The lowest valid index is 1.
  public let indices: ClosedRange<LogIndex>
  /// The run-length encoded terms of the entries.
  ///
  /// The first run starts at `first`. Both the index and the term increase from run to run.
  public let runs: TermRuns
  /// The total size in bytes of the batches that contain the entries.
  public let bytes: Int
  /// The configuration entries within `indices`, in index order.
  ///
  /// An outgoing message can omit those that the sender's snapshot includes. The receiver needs all
  /// of them, so a transport must take them from the entries.
  public let configurations: [ConfigurationEntry]

  /// The index of the first entry.
  public var first: LogIndex { indices.lowerBound }
  /// The index of the last entry.
  public var last: LogIndex { indices.upperBound }
  /// The term and index of the last entry.
  public var lastPosition: LogPosition { LogPosition(term: runs.last!.term, index: last) }

  /// Creates a slice, or returns `nil` if the arguments are out of range or out of order.
  public init?(
    _ indices: ClosedRange<LogIndex>, runs: TermRuns, bytes: Int,
    configurations: [ConfigurationEntry] = []
  ) {
    guard indices.lowerBound >= 1, bytes >= 0, let first = runs.first,
      first.firstIndex == indices.lowerBound, runs.last!.firstIndex <= indices.upperBound
    else { return nil }
    for i in 1..<runs.count
    where runs[i - 1].firstIndex >= runs[i].firstIndex || runs[i - 1].term >= runs[i].term {
      return nil
    }
    for (a, b) in zip(configurations, configurations.dropFirst()) where a.index >= b.index {
      return nil
    }
    guard configurations.allSatisfy({ indices.contains($0.index) }) else { return nil }
    self.indices = indices
    self.runs = runs
    self.bytes = bytes
    self.configurations = configurations
  }

  /// Creates a slice whose entries all have the same term. Traps if the arguments are invalid.
  public init(
    _ indices: ClosedRange<LogIndex>, term: Term, bytes: Int,
    configurations: [ConfigurationEntry] = []
  ) {
    let run = TermRun(firstIndex: indices.lowerBound, term: term)
    guard let slice = LogSlice(indices, runs: [run], bytes: bytes, configurations: configurations)
    else { fatalError("invalid log slice: entries \(indices), \(bytes) bytes") }
    self = slice
  }

  /// Returns the slice without the entries before `index`. The result keeps the original `bytes`,
  /// because the sizes of individual entries are unknown.
  func suffix(from index: LogIndex) -> LogSlice {
    guard index > first else { return self }
    require(index <= last, "suffix must contain at least one entry")
    let firstRun = runs.lastIndex { $0.firstIndex <= index }!
    var runs = TermRuns(runs[firstRun...])
    runs[0].firstIndex = index
    let rest = LogSlice(
      index...last, runs: runs, bytes: bytes,
      configurations: configurations.filter { $0.index >= index })
    return rest!
  }
}
