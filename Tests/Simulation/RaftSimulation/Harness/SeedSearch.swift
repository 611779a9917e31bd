import ArgumentParser
import CLogSeed
import RaftLogToolSupport
import Synchronization

/// Runs a simulation for each seed of a range on several threads, and reports its progress and
/// failures.
///
/// Scripts rely on two things: each failure starts a line with `FOUND`, and a search that found a
/// failure exits with status 1.
package final class SeedSearch: Sendable {
  /// No new runs start after this many failures.
  package static let failuresMax = 5

  private struct State {
    var next: (seed: UInt64, part: Int)?
    var completedParts = 0
    var failures = 0
    var failedSeeds: Set<UInt64> = []
    var error: (any Error)?
    let progress = ProgressLine("runs")
    var showsBar = true
  }

  private let seeds: ClosedRange<UInt64>
  private let threads: Int
  private let partsPerSeed: Int
  private let output: @Sendable (String) -> Void
  private let state: Mutex<State>
  private let start = ContinuousClock.now

  /// Prepares a search. If `partsPerSeed` is greater than 1, threads can share one seed's work.
  package init(
    seeds: ClosedRange<UInt64>, threads: Int, partsPerSeed: Int = 1,
    output: @escaping @Sendable (String) -> Void = { print($0) }
  ) {
    self.seeds = seeds
    self.threads = threads
    self.partsPerSeed = partsPerSeed
    self.output = output
    state = Mutex(State(next: (seeds.lowerBound, 0)))
  }

  var completedSeeds: Int { state.withLock { $0.completedParts } / partsPerSeed }
  package var elapsedSeconds: Double { max((ContinuousClock.now - start) / .seconds(1), 0.001) }

  // MARK: Running

  /// Calls `simulate` for each part of each seed, and prints how many seeds ran.
  ///
  /// The search ends early if `simulate` throws, after `failuresMax` failures, or if `isDone`
  /// returns `true` before a new seed.
  package func run(
    until isDone: @escaping @Sendable () -> Bool = { false },
    _ simulate: @escaping @Sendable (_ seed: UInt64, _ part: Int) throws -> Void
  ) throws {
    let partCount = (Double(seeds.upperBound - seeds.lowerBound) + 1) * Double(partsPerSeed)
    try runThreads(threads) { [self] _ in
      while let (seed, part) = claimPart(unless: isDone) {
        raftlog_set_current_seed(seed)
        do { try simulate(seed, part) } catch { state.withLock { $0.error = $0.error ?? error } }
        state.withLock {
          $0.completedParts += 1
          if $0.showsBar { $0.progress.show(fraction: Double($0.completedParts) / partCount) }
        }
      }
    }
    state.withLock { $0.progress.clear() }
    if let error = state.withLock({ $0.error }) { throw error }
    printRow("seeds", completedSeeds)
    printRow("seeds per minute", Int(Double(completedSeeds) * 60 / elapsedSeconds))
  }

  private func claimPart(unless isDone: () -> Bool) -> (seed: UInt64, part: Int)? {
    state.withLock { state in
      guard let (seed, part) = state.next, state.error == nil, state.failures < Self.failuresMax,
        part > 0 || !isDone()
      else { return nil }
      if part + 1 < partsPerSeed {
        state.next = (seed, part + 1)
      } else {
        state.next = seed < seeds.upperBound ? (seed + 1, 0) : nil
      }
      return (seed, part)
    }
  }

  /// Replaces the progress bar, for a search in which the share of finished seeds says little.
  package func showProgress(_ text: String) {
    state.withLock {
      $0.showsBar = false
      $0.progress.show(text)
    }
  }

  // MARK: Reporting

  package func report(failures: [String], of seed: UInt64) {
    for failure in failures {
      printLine("FOUND \(failure)")
      state.withLock {
        $0.failures += 1
        $0.failedSeeds.insert(seed)
      }
    }
  }

  package func printLine(_ text: String) {
    state.withLock {
      $0.progress.clear()
      output(text)
    }
  }

  package func printRow(_ label: String, _ value: some CustomStringConvertible) {
    printLine(label + String(repeating: " ", count: max(1, 52 - label.count)) + "\(value)")
  }

  /// Prints the end of the report, and throws exit status 1 if a run failed.
  package func finish() throws {
    let (failures, failedSeeds) = state.withLock { ($0.failures, $0.failedSeeds.sorted()) }
    printRow("failures", failures)
    guard failures > 0 else { return }
    // Repeat the seeds, because the failure reports may have scrolled out of view.
    printRow("failed seeds", failedSeeds.map(String.init).joined(separator: " "))
    throw ExitCode(1)
  }

  /// Prints `complaint` and throws exit status 1 if the search did not test enough.
  package func require(_ isSufficient: Bool, _ complaint: String) throws {
    guard !isSufficient else { return }
    printLine(complaint)
    throw ExitCode(1)
  }
}
