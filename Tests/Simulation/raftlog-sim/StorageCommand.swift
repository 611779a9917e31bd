import ArgumentParser
import RaftLogToolSupport
import RaftSimulation
import SimulatedIO
import Synchronization

#if canImport(Darwin)
  import Darwin
#elseif canImport(Musl)
  import Musl
#else
  import Glibc
#endif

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

  @OptionGroup var seedOptions: SeedOptions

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

  @Option(help: "The number of worker threads.")
  var threads = 2

  func validate() throws {
    guard threads >= 1, threads <= 64 else {
      throw ValidationError("--threads must be between 1 and 64, got \(threads).")
    }
    guard !exhaustive || !faults else {
      throw ValidationError("--exhaustive and --faults are mutually exclusive.")
    }
    guard part == nil || exhaustive else {
      throw ValidationError("--part requires --exhaustive.")
    }
    guard sequences >= 1 else {
      throw ValidationError("--sequences must be at least 1, got \(sequences).")
    }
  }

  func run() throws {
    let seeds = seedOptions.range(defaultLast: 20)
    let total = Mutex(StorageReport())
    let next = Mutex<WorkItem?>(WorkItem(seed: seeds.lowerBound, number: 0))
    let clock = ContinuousClock()
    let start = clock.now
    let progress = StorageProgress(seeds: seeds)
    try runThreads(threads) { _ in
      while let item = next.withLock({ next in claimWorkItem(&next, seeds, total) }) {
        let report = explore(item, progress)
        total.withLock { sum in
          sum.add(report)
          progress.update(states: sum.images)
        }
      }
    }
    progress.clear()
    let report = total.withLock { $0 }
    printReport(report, elapsed: clock.now - start)
    guard report.failures.isEmpty else { throw ExitCode(1) }
    guard faults ? report.faults > 0 : report.sequences > 0 else {
      print("no sequences or faults were tested")
      throw ExitCode(1)
    }
    guard report.images >= atLeast else {
      print("tested only \(report.images) distinct states; --at-least requires \(atLeast)")
      throw ExitCode(1)
    }
  }

  /// A subset of one seed's sequences, run by its own explorer.
  private struct WorkItem {
    var seed: UInt64
    var number: Int
  }

  /// The number of work items per seed. It is independent of the thread count to keep results
  /// reproducible.
  private var itemsPerSeed: Int { exhaustive ? 16 : 1 }

  /// Returns the next work item, or `nil` if the worker should stop.
  ///
  /// The `--states` limit takes effect between seeds. The failure limit takes effect between items.
  private func claimWorkItem(
    _ next: inout WorkItem?, _ seeds: ClosedRange<UInt64>, _ total: borrowing Mutex<StorageReport>
  ) -> WorkItem? {
    guard let item = next else { return nil }
    let (statesTested, failures) = total.withLock { ($0.images, $0.failures.count) }
    if failures >= 5 { return nil }
    if item.number == 0, let states, statesTested >= states { return nil }
    if item.number + 1 < itemsPerSeed {
      next = WorkItem(seed: item.seed, number: item.number + 1)
    } else {
      next = item.seed < seeds.upperBound ? WorkItem(seed: item.seed + 1, number: 0) : nil
    }
    return item
  }

  private func explore(_ item: WorkItem, _ progress: StorageProgress) -> StorageReport {
    let explorer = StorageExplorer(seed: item.seed)
    if exhaustive {
      let part = part ?? SequenceShard.all
      let count = StorageExplorer.sequencesOfThree
      for number in stride(from: item.number, to: count, by: itemsPerSeed)
      where part.contains(number / itemsPerSeed) {
        explorer.explore(StorageExplorer.sequence(number))
        progress.recordSequence(seed: item.seed)
        if explorer.report.failures.count >= 5 { break }
      }
    } else if faults {
      for _ in 0..<sequences {
        explorer.exploreFaults(explorer.randomSequence())
        explorer.exploreFaults(explorer.randomSequence(), runsSerially: false)
        explorer.exploreSpaceLimits(explorer.diskFillingSequence())
        progress.recordSequence(seed: item.seed)
        if explorer.report.failures.count >= 5 { break }
      }
    } else {
      for _ in 0..<sequences {
        explorer.explore(explorer.randomSequence())
        progress.recordSequence(seed: item.seed)
        if explorer.report.failures.count >= 5 { break }
      }
    }
    return explorer.report
  }

  private func printReport(_ report: StorageReport, elapsed: Duration) {
    for failure in report.failures { print("FOUND \(failure)") }
    let seconds = Double(elapsed.components.seconds) + Double(elapsed.components.attoseconds) / 1e18
    print("sequences           \(report.sequences)")
    print("crash points        \(report.crashPoints)")
    print("distinct states     \(report.images)")
    print("  during recovery   \(report.imagesDuringRecovery)")
    for outcome in CrashOutcome.allCases {
      let name = "  \(outcome)" + String(repeating: " ", count: max(0, 18 - outcome.rawValue.count))
      print("\(name)\(report.crashOutcomes[outcome] ?? 0)")
    }
    print("compactions during truncation  \(report.compactionsDuringTruncation)")
    print("injected I/O errors \(report.faults)")
    print("  power-loss states \(report.faultImages)")
    print("out-of-space errors \(report.outOfSpaceFailures)")
    print("  appends resumed   \(report.appendsResumed)")
    print("failures            \(report.failures.count)")
    print("states per second   \(Int(Double(report.images) / max(seconds, 0.001)))")
    for (verdict, count) in report.verdicts.sorted(by: { $0.key < $1.key }) {
      print("verdict @\(verdict)          \(count)")
    }
  }
}

/// One of N disjoint subsets of the exhaustive sequences, parsed from `K/N`. K starts at 1.
struct SequenceShard: ExpressibleByArgument {
  var number: Int
  var count: Int

  static let all = SequenceShard(number: 1, count: 1)

  init(number: Int, count: Int) {
    self.number = number
    self.count = count
  }

  init?(argument: String) {
    let fields = argument.split(separator: "/", omittingEmptySubsequences: false)
    guard fields.count == 2, let number = Int(fields[0]), let count = Int(fields[1]),
      number >= 1, number <= count
    else { return nil }
    self.init(number: number, count: count)
  }

  func contains(_ i: Int) -> Bool { i % count == number - 1 }
}

/// Shows a progress line if standard error is a terminal.
private final class StorageProgress: Sendable {
  private struct Counts {
    var sequences = 0
    var states = 0
  }

  private let seeds: ClosedRange<UInt64>
  private let counts = Mutex(Counts())
  private let isTerminal = isatty(STDERR_FILENO) == 1

  init(seeds: ClosedRange<UInt64>) { self.seeds = seeds }

  func recordSequence(seed: UInt64) {
    counts.withLock { counts in
      counts.sequences += 1
      guard isTerminal else { return }
      show(
        "\r\u{1B}[Kseed \(seed) of \(seeds.lowerBound)-\(seeds.upperBound), "
          + "\(counts.sequences) sequences, \(counts.states) states")
    }
  }

  /// Updates the total number of distinct states after a work item finishes.
  func update(states: Int) { counts.withLock { $0.states = states } }

  func clear() {
    if isTerminal { show("\r\u{1B}[K") }
  }

  private func show(_ text: String) {
    let bytes = Array(text.utf8)
    _ = unsafe bytes.withUnsafeBytes { unsafe write(STDERR_FILENO, $0.baseAddress, $0.count) }
  }
}
