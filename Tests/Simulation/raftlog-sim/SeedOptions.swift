import ArgumentParser

/// The seed selection options shared by the subcommands.
struct SeedOptions: ParsableArguments {
  @Option(help: "The seeds to run: FIRST-LAST, or N as shorthand for 1-N.")
  var seeds: SeedRange?

  @Option(help: "Run only this seed.")
  var seed: UInt64?

  func validate() throws {
    if seeds != nil, seed != nil {
      throw ValidationError("--seed and --seeds are mutually exclusive.")
    }
  }

  /// Returns the selected seeds, or `1...last` if neither option was given.
  func range(defaultLast last: UInt64) -> ClosedRange<UInt64> {
    if let seed { return seed...seed }
    return seeds?.range ?? 1...last
  }
}

/// A range of seeds, parsed from `FIRST-LAST` or `N`.
struct SeedRange: ExpressibleByArgument {
  let range: ClosedRange<UInt64>

  init?(argument: String) {
    let parts = argument.split(separator: "-", omittingEmptySubsequences: false)
    let bounds = parts.compactMap { UInt64($0) }
    guard bounds.count == parts.count, bounds.count <= 2, let last = bounds.last else { return nil }
    let first = bounds.count == 1 ? 1 : bounds[0]
    guard first <= last else { return nil }
    range = first...last
  }
}
