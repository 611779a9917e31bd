import ArgumentParser
import RaftSimulation
import SimulatedIO
import Synchronization

/// The `raftlog-sim storage` command, which runs `StorageExplorer` for each seed.
struct StorageCommand: ParsableCommand {
  static let configuration = CommandConfiguration(
    commandName: "storage",
    abstract: "Tests crash recovery of the write-ahead log.",
    discussion: """
      Runs random operation sequences on a simulated disk and simulates a crash before every disk \
      mutation. Each combination of surviving unsynced writes is a crash state, which is recovered \
      and checked against a model of the log. States are sampled if there are too many to test. \
      The results for a seed do not depend on the number of threads. The default seeds are 1-20.
      """)

  @OptionGroup var options: SearchOptions

  @Flag(help: "Run every sequence of three operations instead of random sequences.")
  var exhaustive = false

  @Option(help: "K/N: split the sequences into N parts and run only part K. Requires --exhaustive.")
  var part: SequenceShard?

  @Flag(help: "Instead of crashes, test a full disk and an I/O error at each disk call.")
  var faults = false

  @Option(help: "The number of random sequences per seed.")
  var sequences = 40

  @Option(help: "Stop starting new seeds after testing this many distinct crash states in total.")
  var states: Int?

  @Option(help: "Fail if fewer than this many distinct crash states were tested in total.")
  var atLeast = 0

  func validate() throws {
    guard !exhaustive || !faults else {
      throw ValidationError("--exhaustive and --faults are mutually exclusive.")
    }
    guard part == nil || exhaustive else {
      throw ValidationError("--part requires --exhaustive.")
    }
    try requireAtLeastOne(sequences, "--sequences")
  }

  /// The number of explorers that share a seed's sequences. It is independent of the thread count
  /// to keep results reproducible.
  private var explorersPerSeed: Int { exhaustive ? 16 : 1 }

  func run() throws {
    let search = options.search(defaultLast: 20, partsPerSeed: explorersPerSeed)
    let total = Mutex(StorageReport())
    let finishedSequences = Atomic(0)
    try search.run(until: { total.withLock { $0.images } >= states ?? .max }) { seed, number in
      let explorer = StorageExplorer(seed: seed)
      for sequence in sequenceNumbers(ofExplorer: number)
      where explorer.report.failures.count < SeedSearch.failuresMax {
        explore(sequence, with: explorer)
        let finished = finishedSequences.add(1, ordering: .relaxed).newValue
        let images = total.withLock { $0.images }
        search.showProgress("seed \(seed), \(finished) sequences, \(images) states")
      }
      total.withLock { $0.add(explorer.report) }
      search.report(failures: explorer.report.failures, of: seed)
    }
    let report = total.withLock { $0 }
    printReport(report, search)
    try search.finish()
    try search.require(
      faults ? report.faults > 0 : report.sequences > 0, "no sequences or faults were tested")
    try search.require(
      report.images >= atLeast,
      "tested only \(report.images) distinct states; --at-least requires \(atLeast)")
  }

  private func sequenceNumbers(ofExplorer number: Int) -> any Sequence<Int> {
    guard exhaustive else { return 0..<sequences }
    return stride(from: number, to: StorageExplorer.sequencesOfThree, by: explorersPerSeed)
      .filter { part?.contains($0 / explorersPerSeed) ?? true }
  }

  private func explore(_ sequence: Int, with explorer: StorageExplorer) {
    if exhaustive {
      explorer.explore(StorageExplorer.sequence(sequence))
    } else if faults {
      explorer.exploreFaults(explorer.randomSequence())
      explorer.exploreFaults(explorer.randomSequence(), runsSerially: false)
      explorer.exploreSpaceLimits(explorer.diskFillingSequence())
    } else {
      explorer.explore(explorer.randomSequence())
    }
  }

  private func printReport(_ report: StorageReport, _ search: SeedSearch) {
    search.printRow("sequences", report.sequences)
    search.printRow("crash points", report.crashPoints)
    search.printRow("distinct states", report.images)
    search.printRow("  during recovery", report.imagesDuringRecovery)
    for outcome in CrashOutcome.allCases {
      search.printRow("  \(outcome)", report.crashOutcomes[outcome] ?? 0)
    }
    search.printRow("compactions during truncation", report.compactionsDuringTruncation)
    search.printRow("repacks", report.repacks)
    search.printRow("injected I/O errors", report.faults)
    search.printRow("  power-loss states", report.faultImages)
    search.printRow("out-of-space errors", report.outOfSpaceFailures)
    search.printRow("  appends resumed", report.appendsResumed)
    search.printRow("states per second", Int(Double(report.images) / search.elapsedSeconds))
    search.printLine(describeVerdicts(report.verdicts))
  }
}

/// One of N disjoint subsets of the exhaustive sequences, parsed from `K/N`. K starts at 1.
struct SequenceShard: ExpressibleByArgument {
  var number: Int
  var count: Int

  init?(argument: String) {
    let fields = argument.split(separator: "/", omittingEmptySubsequences: false)
    guard fields.count == 2, let number = Int(fields[0]), let count = Int(fields[1]),
      number >= 1, number <= count
    else { return nil }
    self.number = number
    self.count = count
  }

  func contains(_ i: Int) -> Bool { i % count == number - 1 }
}
