import ArgumentParser
import CLogPOSIX
import RaftLogToolSupport
import Synchronization

/// Runs a simulation for each seed of a range on several threads, and shows the progress.
struct SeedSearch {
  /// No new runs start after this many failures.
  private static let failuresMax = 5

  private(set) var completed = 0
  private var failedSeeds: [UInt64] = []
  private var hash: UInt64 = 0

  static func run(
    _ seeds: ClosedRange<UInt64>, threads: Int,
    _ simulate: @escaping @Sendable (UInt64) -> (traceHash: UInt64, hasFailed: Bool)
  ) throws -> SeedSearch {
    raftlog_report_seed_on_trap()
    let remaining = Mutex(Optional(seeds.makeIterator()))
    let search = Mutex(SeedSearch())
    let progress = Mutex(ProgressLine("runs"))
    try runThreads(threads) { _ in
      while let seed = remaining.withLock({ $0?.next() }) {
        raftlog_set_current_seed(seed)
        let result = simulate(seed)
        let completed = search.withLock { search in
          search.completed += 1
          // Combine with XOR so that the hash does not depend on the order in which runs finish.
          search.hash ^= result.traceHash &* (seed | 1)
          if result.hasFailed { search.failedSeeds.append(seed) }
          if search.failedSeeds.count >= failuresMax { remaining.withLock { $0 = nil } }
          return search.completed
        }
        progress.withLock { $0.show(completed, of: seeds.count) }
      }
    }
    progress.withLock { $0.clear() }
    return search.withLock { $0 }
  }

  static func line(_ label: String, _ value: any CustomStringConvertible) {
    print(label + String(repeating: " ", count: max(1, 48 - label.count)) + "\(value)")
  }

  /// Prints the end of a report, and throws if a run failed.
  func printVerdict() throws {
    Self.line("trace hash", String(hash, radix: 16))
    Self.line("failures", failedSeeds.count)
    guard failedSeeds.isEmpty else {
      // Repeat the seeds, because the failure reports may have scrolled out of view.
      Self.line("failed seeds", failedSeeds.map(String.init).joined(separator: " "))
      throw ExitCode(1)
    }
  }
}
