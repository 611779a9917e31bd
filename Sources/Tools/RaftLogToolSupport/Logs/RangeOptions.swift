package import ArgumentParser
package import LogFormat
package import LogRecovery

/// The `--from` and `--to` options, which select a range of entries.
package struct RangeOptions: ParsableArguments {
  @Option(help: .init("The first index to include.", valueName: "index"))
  package var from: UInt64?

  @Option(help: .init("The last index to include.", valueName: "index"))
  package var to: UInt64?

  package init() {}

  /// The selected range. The default includes all entries.
  package var indices: ClosedRange<LogIndex> { (from ?? 1)...(to ?? .max) }

  /// Whether either option was specified.
  package var isLimited: Bool { from != nil || to != nil }

  /// Throws if either option names an entry before the log's first.
  package func require(start: LogIndex, of path: String) throws(LogError) {
    guard let missing = from ?? to, missing < start else { return }
    throw LogError(.trimmed, "\(path): entry \(missing) was trimmed; the log begins at \(start)")
  }

  /// Throws if `--from` is beyond the entry that follows the log's last.
  package func require(end: LogIndex, of path: String) throws(LogError) {
    guard let from, from - 1 > end else { return }
    throw LogError(.outOfRange, "\(path): cannot read from \(from); the log ends at \(end)")
  }

  package func validate() throws {
    if from == 0 { throw ValidationError("--from 0: indices start at 1.") }
    if to == 0 { throw ValidationError("--to 0: indices start at 1.") }
    if let from, let to, to < from {
      throw ValidationError("--to \(to) must not be less than --from \(from).")
    }
  }
}
