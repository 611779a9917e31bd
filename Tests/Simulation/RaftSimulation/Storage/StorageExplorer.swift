import LogBuffers
import LogFormat
import LogIO
import LogRecovery
import LogStorage
package import SimulatedIO
import SimulatedStorage

/// The coverage counters and failures of one or more `StorageExplorer` runs.
package struct StorageReport: Sendable {
  package var sequences = 0
  /// The number of points at which a crash was simulated.
  package var crashPoints = 0
  /// The hashes of all recovered disk images. Merging reports removes duplicates.
  package var imageHashes: Set<UInt64> = []
  package var images: Int { imageHashes.count }
  /// The number of images from a crash during recovery. Not deduplicated across explorers.
  package var imagesDuringRecovery = 0
  /// The number of compactions submitted before an earlier truncation was written.
  package var compactionsDuringTruncation = 0
  /// The number of completed repacks in runs without faults.
  package var repacks = 0
  /// The number of injected I/O faults.
  package var faults = 0
  /// The number of images from a power loss after an I/O fault or a run with limited space.
  package var faultImages = 0
  /// The number of failures caused by a full disk or an exceeded quota.
  package var outOfSpaceFailures = 0
  /// The number of appends that succeeded after compaction freed space in a full log.
  package var appendsResumed = 0
  /// The number of findings per verdict letter. An image without findings counts as `A`.
  package var verdicts: [String: Int] = [:]
  /// The number of images with each crash outcome, including crashes during recovery.
  package var crashOutcomes: [CrashOutcome: Int] = [:]
  package var failures: [String] = []

  package init() {}

  package mutating func add(_ other: StorageReport) {
    sequences += other.sequences
    crashPoints += other.crashPoints
    imageHashes.formUnion(other.imageHashes)
    imagesDuringRecovery += other.imagesDuringRecovery
    compactionsDuringTruncation += other.compactionsDuringTruncation
    repacks += other.repacks
    faults += other.faults
    faultImages += other.faultImages
    outOfSpaceFailures += other.outOfSpaceFailures
    appendsResumed += other.appendsResumed
    verdicts.merge(other.verdicts, uniquingKeysWith: +)
    crashOutcomes.merge(other.crashOutcomes, uniquingKeysWith: +)
    failures += other.failures
  }
}

/// The limits and sampling rates of a `StorageExplorer`.
package struct ExplorationOptions: Sendable {
  /// The maximum number of images to recover per crash point.
  package var imagesPerPoint = 600
  /// For one in this many images, the explorer also simulates crashes during the image's recovery.
  package var recoveryCrashEvery: UInt64 = 40
  /// One in this many recovered logs is also appended to, closed and reopened.
  package var continueEvery: UInt64 = 25
  /// One in this many operations of a random sequence is a burst. Zero disables bursts.
  package var burstEvery: UInt64 = 4
  /// One in this many crash points is tested. Points after a clean close are always tested.
  package var pointsEvery: UInt64 = 1
  /// Whether the images of a crash point are sampled at random instead of enumerated in order.
  package var samplesImages = false

  package init() {}
}

/// Records the disk state and the valid recovery results at each crash point.
private final class CrashPointRecorder {
  struct Point {
    var state: DiskState
    var expectation: RecoveryExpectation
    var origin: CrashOrigin
  }

  var expectation = RecoveryExpectation(logs: [LogModel()], hardStates: [HardState()])
  var points: [Point] = []

  func add(_ state: DiskState, _ origin: CrashOrigin = .crash) {
    points.append(Point(state: state, expectation: expectation, origin: origin))
  }
}

/// Tests crash recovery by simulating a power loss before every disk mutation of a workload.
///
/// The explorer recovers the possible disk images at each crash point, and checks that:
///
/// - The log equals the acknowledged state plus a prefix of the pending requests. After a process
///   kill on a healthy disk, all written entries survive.
/// - The term and vote come from one `save`, no older than the last acknowledged one.
/// - A crash alone is never classified as corruption, a lost or foreign file, an unsupported
///   format, or a bad header or footer. It is ambiguous only if garbage was injected.
/// - After recovery, no finding is more severe than `recoverable`. A clean shutdown leaves none.
///
/// `CrashImages` omits intermediate versions of an unsynced sector, mixtures of old and new file
/// sizes, and file systems that reorder writes across a sync. Runs are deterministic, and each
/// failure includes the seed and operations that reproduce it.
///
/// To add an operation, add a case to `StorageOperation` and implement it in
/// `StorageDriver.perform`. I/O errors belong in `exploreFaults`.
package final class StorageExplorer {
  private let exploration: ExplorationOptions
  let options: EngineOptions
  private var random: SplitMix64
  private let seed: UInt64
  /// Chooses which operations become bursts. This generator is separate so that these choices do
  /// not affect the values drawn from `random`.
  private var burstRandom: SplitMix64
  package internal(set) var report = StorageReport()
  /// Receives images that were recovered successfully.
  package var visitor: (any CrashVisitor)?
  private var operations: [StorageOperation] = []

  package init(seed: UInt64, exploration: ExplorationOptions = ExplorationOptions()) {
    self.seed = seed
    self.exploration = exploration
    random = SplitMix64(seed: seed)
    burstRandom = SplitMix64(seed: ~seed)
    var options = Self.tinyOptions(&random)
    (options.bulkWriteBytes, options.zeroFillBytes) = (6 << 10, 8 << 10)
    self.options = options
  }

  /// Returns random options with limits so small that rare events, such as segment rollover, occur
  /// every few entries.
  static func tinyOptions(_ random: inout SplitMix64) -> EngineOptions {
    var options = EngineOptions()
    options.segmentBytes = EngineOptions.segmentBytesMin << Int(random.next() % 2)
    options.initialSegmentBytes = EngineOptions.segmentBytesMin
    options.entryBytesMax = 8 << 10
    options.batchBytesMax = 8 << 10
    options.manifestPreallocationBytes = 1 << 10
    options.reserveBytes = random.next() % 4 == 0 ? 4096 : 0
    options.compression = random.next() % 4 == 0 ? .lz4 : .none
    options.syncMode =
      switch random.next() % 4 {
      case 0: .never
      case 1: .interval(.milliseconds(20))
      default: .always
      }
    var peek = random
    if peek.next() >> 63 == 0 {
      (options.paddingBytesMax, options.repackIdleDelay) = (0, .milliseconds(40))
    }
    return options
  }

  /// Runs the operations, then tests recovery at the crash points, which lie before each disk
  /// mutation and after each operation. If `pointsEvery` is greater than 1, a sample of the points
  /// is tested.
  package func explore(_ operations: [StorageOperation]) {
    report.sequences += 1
    self.operations = operations
    let disk = SimulatedDisk()
    let driver = StorageDriver(disk: disk, options: options, seed: random.next())
    let recorder = CrashPointRecorder()
    disk.willMutate = { recorder.add($0) }
    driver.onExpectation = { recorder.expectation = $0 }
    do {
      for operation in operations {
        try driver.perform(operation)
        recorder.expectation = driver.expectation
        recorder.add(disk.state, operation == .close ? .close : .crash)
      }
      disk.willMutate = nil
      try driver.finish()
    } catch {
      fail(error, image: nil)
      return
    }
    report.compactionsDuringTruncation += driver.compactionsDuringTruncation
    report.repacks += driver.repacks
    for point in recorder.points where point.origin == .close || shouldTestCrashPoint() {
      exploreCrash(point.state, point.expectation, point.origin)
    }
  }

  /// Returns `true` with a probability of 1 in `pointsEvery`.
  private func shouldTestCrashPoint() -> Bool {
    exploration.pointsEvery <= 1 || random.next() % exploration.pointsEvery == 0
  }

  /// Recovers and checks the images of one crash point. For a crash during recovery, `original` is
  /// the image that was being recovered.
  private func exploreCrash(
    _ state: DiskState, _ expectation: RecoveryExpectation, _ origin: CrashOrigin,
    whileRecovering original: DiskImage? = nil
  ) {
    let isNested = original != nil
    report.crashPoints += 1
    let images = CrashImages(
      state: state, directory: random.next() % 2 == 0 ? .ordered : .weak,
      allowsGarbage: random.next() % 3 == 0, exhaustiveMax: isNested ? 3 : 8)
    var remaining = isNested ? min(24, exploration.imagesPerPoint) : exploration.imagesPerPoint
    var generator = random.split()
    func shouldStop(afterChecking image: DiskImage) -> Bool {
      guard remaining > 0, report.failures.count < 5 else { return true }
      guard report.imageHashes.insert(image.hash).inserted else { return false }
      remaining -= 1
      for outcome in image.outcomes { report.crashOutcomes[outcome, default: 0] += 1 }
      if isNested { report.imagesDuringRecovery += 1 }
      var image = image
      // Garbage from the first crash may still be on disk.
      image.hasGarbage = image.hasGarbage || original?.hasGarbage == true
      recover(image, expectation, origin)
      return remaining == 0
    }
    guard exploration.samplesImages else {
      return images.forEach(using: &generator) { !shouldStop(afterChecking: $0) }
    }
    // Limit the attempts, because samples can repeat and a crash point may have only one image.
    for _ in 0..<2 * remaining
    where shouldStop(afterChecking: images.randomImage(using: &generator)) { break }
  }

  private func recover(
    _ image: DiskImage, _ expectation: RecoveryExpectation, _ origin: CrashOrigin
  ) {
    let disk = SimulatedDisk(image.state)
    var recoveryStates: [DiskState] = []
    let crashesAgain =
      origin != .recovery && random.next() % exploration.recoveryCrashEvery == 0
    if crashesAgain { disk.willMutate = { recoveryStates.append($0) } }
    do {
      let recovered = try RecoveredImage.open(disk, options: options, seed: random.next())
      disk.willMutate = nil
      for finding in recovered.plan.findings {
        report.verdicts[finding.verdict.rawValue, default: 0] += 1
      }
      if recovered.plan.findings.isEmpty { report.verdicts["A", default: 0] += 1 }
      try recovered.check(expectation, hasGarbage: image.hasGarbage)
      if image.hasGarbage { try ReaderOracle.sample(image.state) }
      try notifyVisitor(image, recovered, on: disk, origin)
      if random.next() % exploration.continueEvery == 0 {
        try checkWritable(disk, recovered)
      }
      // Check a crash during recovery against the original expectation, not against `recovered`.
      // The two recoveries may keep different unacknowledged entries, because discarding garbage
      // can also discard such entries.
      for state in recoveryStates where shouldTestCrashPoint() {
        exploreCrash(state, expectation, .recovery, whileRecovering: image)
      }
    } catch {
      fail(error, image: image)
    }
  }

  private func notifyVisitor(
    _ image: DiskImage, _ recovered: RecoveredImage, on disk: SimulatedDisk, _ origin: CrashOrigin
  ) throws(SimulationFailure) {
    guard let visitor, visitor.wants(origin) else { return }
    let names = operations.map(\.rawValue).joined(separator: " ")
    visitor.visit(
      try CrashedDirectory(
        image, origin, "seed \(seed), [\(names)]", recovered: recovered, on: disk))
  }

  /// Checks that a recovered log accepts appends and retains them across restarts.
  private func checkWritable(_ disk: SimulatedDisk, _ recovered: RecoveredImage)
    throws(SimulationFailure)
  {
    let driver = StorageDriver(disk: disk, options: options, seed: random.next())
    driver.expect(recovered.model, recovered.hardState)
    for operation in [StorageOperation.append, .large, .kill, .append] {
      try driver.perform(operation)
    }
    try driver.finish()
  }

  func nextRandom() -> UInt64 { random.next() }

  private func fail(_ failure: SimulationFailure, image: DiskImage?) {
    let files = image?.files.map { "\($0.name):\($0.content.count)" }.joined(separator: " ") ?? ""
    fail(failure, operations, files)
  }

  func fail(_ failure: SimulationFailure, _ operations: [StorageOperation], _ context: String) {
    let names = operations.map(\.rawValue).joined(separator: " ")
    report.failures.append("seed \(seed), [\(names)]: \(failure) {\(context)}")
  }
}

extension StorageExplorer {
  /// The number of distinct sequences of three operations.
  package static var sequencesOfThree: Int {
    let count = StorageOperation.allCases.count
    return count * count * count
  }

  /// Returns the three-operation sequence with the given number, in `0..<sequencesOfThree`.
  package static func sequence(_ number: Int) -> [StorageOperation] {
    let all = StorageOperation.allCases
    let count = all.count
    return [all[number / count / count % count], all[number / count % count], all[number % count]]
  }

  /// Returns a random sequence of 4 to 12 operations.
  package func randomSequence() -> [StorageOperation] {
    let candidates = StorageOperation.allCases.filter { $0 != .burst }
    let count = 4 + Int(random.next() % 9)
    let chosen = (0..<count).map { _ in candidates[Int(random.next() % UInt64(candidates.count))] }
    guard exploration.burstEvery > 0 else { return chosen }
    return chosen.map { burstRandom.next() % exploration.burstEvery == 0 ? .burst : $0 }
  }
}
