import LogBuffers
package import LogIO

/// Writes simulated crash images to real directories, for testing the command-line tools against
/// the simulator's results.
///
/// Each image goes in a numbered directory such as `00001`, and its expected results go in
/// `00001.expected`. Existing files are never overwritten. Seeds contribute equal shares. Clean
/// closes make up 10% of the images, and crashes during recovery make up 30%.
package final class ImageWriter: CrashVisitor {
  private let path: String
  private let directory: POSIXDirectory
  private let total: Int
  /// The target number of images per origin.
  private let totals: [CrashOrigin: Int]
  /// The number of images per origin that should exist once the current seed has been explored.
  private var quotas: [CrashOrigin: Int] = [:]
  package private(set) var written: [CrashOrigin: Int] = [:]
  /// The I/O error that stopped the writer, if any.
  package private(set) var failure: StorageError?

  /// The maximum number of workloads per seed, in case a seed cannot produce its share.
  private static let sequencesMax = 100

  /// Creates a writer.
  ///
  /// - Parameters:
  ///   - path: The output directory, which is created if necessary. It must not contain images.
  ///   - count: The number of images to write. Must be positive.
  package init(path: String, count: Int) throws(StorageError) {
    precondition(count >= 1, "count must be positive")
    self.path = path
    total = count
    directory = try POSIXDirectory(path: path, create: true)
    let (close, recovery) = (count / 10, count * 3 / 10)
    totals = [.close: close, .recovery: recovery, .crash: count - recovery - close]
  }

  /// The number of images written.
  package var count: Int { written.values.reduce(0, +) }

  /// Samples crash points from each seed until that seed has produced its share of the images.
  ///
  /// - Parameters:
  ///   - seeds: The seeds to explore, in ascending order.
  ///   - every: The sampling rate. One in this many crash points is tested.
  /// - Returns: The combined report of all seeds, including failures.
  package func run(seeds: ClosedRange<UInt64>, every: UInt64) -> StorageReport {
    var exploration = ExplorationOptions()
    exploration.pointsEvery = every
    exploration.imagesPerPoint = 1
    exploration.samplesImages = true
    exploration.recoveryCrashEvery = 1
    // Use no more seeds than images, because the extra seeds would have no share.
    let last = min(seeds.upperBound - seeds.lowerBound, UInt64(total) - 1)
    var report = StorageReport()
    for number in 0...last {
      updateQuotas(Int(number) + 1, of: Int(last) + 1)
      let explorer = StorageExplorer(seed: seeds.lowerBound + number, exploration: exploration)
      explorer.visitor = self
      for _ in 0..<Self.sequencesMax where wantsAny && explorer.report.failures.isEmpty {
        explorer.explore(explorer.randomSequence())
      }
      report.add(explorer.report)
      if !report.failures.isEmpty || failure != nil { break }
    }
    return report
  }

  /// Sets the quotas to the combined share of the first `seeds` seeds. An unused share carries over
  /// to the next seed.
  private func updateQuotas(_ seeds: Int, of seedCount: Int) {
    quotas = totals.mapValues { ($0 * seeds + seedCount - 1) / seedCount }
  }

  private var wantsAny: Bool { CrashOrigin.allCases.contains(where: wants) }

  package func wants(_ origin: CrashOrigin) -> Bool {
    failure == nil && written[origin, default: 0] < quotas[origin, default: 0]
  }

  package func visit(_ crashed: CrashedDirectory) {
    let number = String(count + 1)
    let name = String(repeating: "0", count: max(0, 5 - number.count)) + number
    do {
      // Create the `.expected` file first. If an image with this number already exists, the call
      // fails before the image's directory is modified.
      let expected = try directory.open("\(name).expected", .create)
      try directory.makeDirectory(name)
      try crashed.write(to: POSIXDirectory(path: "\(path)/\(name)"))
      try expected.write(Bytes(crashed.expectation), at: 0)
      written[crashed.origin, default: 0] += 1
    } catch {
      failure = error
    }
  }
}
