public import LogFormat

/// A file that a node has found to be corrupt, stale or missing, and the progress of its repair.
public struct DamagedFile: Hashable, Sendable {
  /// The progress of a repair.
  public enum State: String, Sendable {
    /// The node is repairing the file, or is waiting for a leader to replace the lost data.
    case repairing
    /// The file has been replaced or is no longer needed.
    case repaired
    /// No reachable node has an intact copy of some of the entries. The node keeps trying.
    case unrepairable
  }

  /// The name of the file, relative to the data directory.
  public var name: String
  /// A human-readable description of the check that failed.
  public var fault: String
  /// The index of the first affected entry, or `nil` if no entries are affected.
  public var firstIndex: LogIndex?
  /// The index of the last affected entry, or `nil` if there is none or it is unknown.
  public var lastIndex: LogIndex?
  /// The progress of the repair.
  public var state = State.repairing

  package init(name: String, fault: String, firstIndex: LogIndex?, lastIndex: LogIndex?) {
    self.name = name
    self.fault = fault
    self.firstIndex = firstIndex
    self.lastIndex = lastIndex
  }

  /// The affected entries as `5-9`, as `5-` if the end is unknown, or as `none`.
  package var entries: String {
    firstIndex.map { "\($0)-\(lastIndex.map(String.init) ?? "")" } ?? "none"
  }
}
