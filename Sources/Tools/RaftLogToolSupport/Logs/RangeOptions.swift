package import ArgumentParser
package import LogFormat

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

  package func validate() throws {
    if from == 0 { throw ValidationError("--from 0: indices start at 1.") }
    if to == 0 { throw ValidationError("--to 0: indices start at 1.") }
    if let from, let to, to < from {
      throw ValidationError("--to \(to) must not be less than --from \(from).")
    }
  }
}
