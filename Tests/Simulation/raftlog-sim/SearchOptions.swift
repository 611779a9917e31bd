import ArgumentParser
import CLogSeed
import RaftSimulation

/// The options of a command that runs a `SeedSearch`.
struct SearchOptions: ParsableArguments {
  @OptionGroup var seedOptions: SeedOptions

  @Option(help: "The number of worker threads.")
  var threads = 2

  func validate() throws {
    guard (1...64).contains(threads) else {
      throw ValidationError("--threads must be between 1 and 64, got \(threads).")
    }
  }

  /// Returns a search of the selected seeds, or of `1...last` if no option selects any.
  ///
  /// Call this only once, because it installs the handler that prints the seed after a trap.
  func search(defaultLast last: UInt64, partsPerSeed: Int = 1) -> SeedSearch {
    raftlog_report_seed_on_trap()
    return SeedSearch(
      seeds: seedOptions.range(defaultLast: last), threads: threads, partsPerSeed: partsPerSeed)
  }
}

/// The options of a command that runs an `Explorer` for each seed.
struct ExplorerOptions: ParsableArguments {
  /// The end of the command's help text.
  static let discussion = """
    A failing run prints its seed and a reduced list of actions that still fails. The default \
    seeds are 1-1000.
    """

  @OptionGroup var searchOptions: SearchOptions

  @Flag(inversion: .prefixedNo, help: "Reduce each failing run to a shorter list of actions.")
  var shrink = true

  var seed: UInt64? { searchOptions.seedOptions.seed }

  func check(steps: Int, trace: Bool = false) throws {
    try requireAtLeastOne(steps, "--steps")
    guard !trace || seed != nil else { throw ValidationError("--trace requires --seed.") }
  }

  func explore(
    requiresCoverage: Bool = false, _ makeExplorer: @escaping @Sendable (UInt64) -> some Explorer
  ) throws {
    try searchOptions.search(defaultLast: 1000)
      .explore(shrinks: shrink, requiresCoverage: requiresCoverage, makeExplorer)
  }
}

func requireAtLeastOne(_ value: some BinaryInteger, _ option: String) throws {
  guard value >= 1 else { throw ValidationError("\(option) must be at least 1, got \(value).") }
}

/// Formats the number of cases for each verdict letter of recovery.
func describeVerdicts(_ counts: [String: Int]) -> String {
  "verdicts: "
    + counts.sorted { $0.key < $1.key }.map { "@\($0.key) \($0.value)" }.joined(separator: ", ")
}
