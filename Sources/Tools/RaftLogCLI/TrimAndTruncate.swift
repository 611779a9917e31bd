import ArgumentParser
import LogRecovery
import LogStorage
import RaftLogToolSupport

/// The `raftlog trim` command.
struct Trim: RaftlogCommand {
  static let configuration = CommandConfiguration(
    abstract: "Permanently deletes all entries up to and including an index.",
    discussion: """
      Deletes the OLDEST entries. For example, --through 100 deletes entries 1 to 100 and keeps \
      entry 101 and all later entries. Segment files that hold only deleted entries are removed.

      WARNING: This cannot be undone. The command takes no snapshot and does not ask for \
      confirmation. It works only on a standalone log, not on a cluster node's directory.
      """)

  @OptionGroup var data: DataOptions

  @Option(help: .init("The last entry to DELETE. Later entries are kept.", valueName: "index"))
  var through: UInt64

  func execute() throws -> ExitStatus {
    let through = through
    return try withExistingLog(data) { log in
      try await log.trim(before: min(through, .max - 1) + 1)
      StandardError.line("the log begins at entry \(log.firstIndex)")
    }
  }
}

/// The `raftlog truncate` command.
struct Truncate: RaftlogCommand {
  static let configuration = CommandConfiguration(
    abstract: "Permanently deletes all entries after an index.",
    discussion: """
      Deletes the NEWEST entries. For example, --after 100 deletes entry 101 and all later \
      entries, and keeps entries 1 to 100.

      WARNING: This cannot be undone. The command deletes even acknowledged entries and does not \
      ask for confirmation. It works only on a standalone log, not on a cluster node's directory.
      """)

  @OptionGroup var data: DataOptions

  @Option(help: .init("The last entry to KEEP. Later entries are deleted.", valueName: "index"))
  var after: UInt64

  func execute() throws -> ExitStatus {
    let after = after
    return try withExistingLog(data) { log in
      try await log.truncate(after: after)
      StandardError.line("the log ends at entry \(log.appendedIndex)")
    }
  }
}

/// Opens an existing log, calls `body` and closes the log.
private func withExistingLog(
  _ data: DataOptions, _ body: @escaping @Sendable (SegmentedLog) async throws -> Void
) throws -> ExitStatus {
  var options = LogOptions()
  options.createsIfMissing = false
  let log = try SegmentedLog.open(data.path, options: options)
  log.reportRecovery()
  do {
    try blocking { try await body(log) }
  } catch let error as LogError where error.code == .outOfRange || error.code == .trimmed {
    let range = log.rangeDescription
    try? blocking { try await log.close() }
    throw CommandFailure(.noLog, "\(error.message); \(data.path) holds \(range)")
  } catch {
    try? blocking { try await log.close() }
    throw error
  }
  try blocking { try await log.close() }
  return .clean
}

extension SegmentedLog {
  /// The range of stored entries, for error messages.
  fileprivate var rangeDescription: String {
    let (first, last) = (firstIndex, appendedIndex)
    return last < first ? "no entries (next index \(first))" : RangeFormat.entries(first, last)
  }
}
