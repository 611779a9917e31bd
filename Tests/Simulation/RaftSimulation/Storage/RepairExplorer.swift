import LogBuffers
import LogFormat
import LogIO
import LogRecovery
import LogStorage
import SimulatedIO
import SimulatedStorage

/// The coverage counters and failures of one or more `RepairExplorer` runs.
package struct RepairReport: Sendable {
  /// The number of repairs that ran without a crash.
  package var repairs = 0
  /// The number of repairs that reported data loss.
  package var repairsWithLoss = 0
  /// The number of logs that crashed while their last entry was being replaced, leaving a torn
  /// write.
  package var tornTails = 0
  /// The number of byte ranges zeroed before a torn tail.
  package var corruptionsBeforeTornTail = 0
  /// The number of points at which a crash during repair was simulated.
  package var crashPoints = 0
  /// The number of crash images on which repair ran a second time.
  package var images = 0
  /// The number of crash images in which the first repair had not taken effect, so that the log
  /// still refused to open.
  package var unrepairedImages = 0
  /// For each verdict letter, the number of damaged logs that refused to open because of that
  /// verdict.
  package var verdicts: [String: Int] = [:]
  package var failures: [String] = []

  package init() {}

  package mutating func add(_ other: RepairReport) {
    repairs += other.repairs
    repairsWithLoss += other.repairsWithLoss
    tornTails += other.tornTails
    corruptionsBeforeTornTail += other.corruptionsBeforeTornTail
    crashPoints += other.crashPoints
    images += other.images
    unrepairedImages += other.unrepairedImages
    verdicts.merge(other.verdicts, uniquingKeysWith: +)
    failures += other.failures
  }
}

/// Tests that offline repair is crash-safe.
///
/// The explorer damages a log until it refuses to open, repairs it, and simulates a crash before
/// each disk mutation of the repair. It then repairs each crash image and checks these invariants:
///
/// - The second repair reports no loss beyond the losses that the first repair reported.
/// - The log has exactly the same entries as after an uninterrupted repair.
/// - `quarantine/` contains the original of each manifest or segment that was modified or removed,
///   except for empty and dropped segments. The second repair leaves existing quarantined files
///   unchanged.
package struct RepairExplorer {
  private enum InjectedFault: String, CaseIterable {
    /// Flips one bit after the header of a segment.
    case bitFlip
    /// Deletes a segment other than the last.
    case segmentMissing
    /// Deletes the last segment.
    case lastSegmentMissing
    /// Deletes or corrupts both copies of the manifest.
    case manifestsMissing, manifestsCorrupt
  }

  /// An uninterrupted repair, which serves as the reference for interrupted repairs.
  private struct CompletedRepair {
    var damaged: DiskImage
    var plan: RepairPlan
    var keep: RepairPlan.Keep
    /// The disk state before each mutation, followed by the final state.
    var states: [DiskState]
    var repairedLog: LogModel
    var context: String
  }

  private let seed: UInt64
  private var random: SplitMix64
  private let options: EngineOptions
  private let imagesPerPoint: Int
  private var imageHashes: Set<UInt64> = []
  package private(set) var report = RepairReport()

  /// Creates an explorer.
  ///
  /// - Parameters:
  ///   - seed: Determines the workload, the damage and the crash images.
  ///   - imagesPerPoint: The maximum number of images to test per crash point.
  package init(seed: UInt64, imagesPerPoint: Int = 8) {
    self.seed = seed
    self.imagesPerPoint = imagesPerPoint
    random = SplitMix64(seed: seed)
    var options = StorageExplorer.tinyOptions(&random)
    // Sync every request, so that all completed requests are durable.
    options.syncMode = .always
    options.reserveBytes = 0
    self.options = options
  }

  /// Writes a log, makes up to `count` damaged copies, and tests the repair of each copy with every
  /// `RepairPlan.Keep` policy.
  package mutating func explore(corruptions count: Int = 6) {
    do {
      let written = try writeLog()
      for _ in 0..<count {
        guard let (damaged, description) = try damage(written.image, isTorn: written.isTorn) else {
          continue
        }
        for keep in RepairPlan.Keep.allCases {
          let context = "seed \(seed), \(description), keep \(keep.rawValue)"
          try explore(damaged, written.model, keep, context)
          if report.failures.count >= 5 { return }
        }
      }
    } catch {
      report.failures.append("seed \(seed): \(error)")
    }
  }

  // MARK: Writing and damaging a log

  private mutating func writeLog() throws(SimulationFailure)
    -> (image: DiskImage, model: LogModel, isTorn: Bool)
  {
    let disk = SimulatedDisk()
    let driver = StorageDriver(disk: disk, options: options, seed: random.next())
    driver.runsSerially = true
    let kinds: [StorageOperation] = [
      .append, .batch, .large, .hardState, .idle, .append, .large, .truncate, .append,
    ]
    for _ in 0..<6 + Int(random.next() % 8) {
      try driver.perform(kinds[Int(random.next() % UInt64(kinds.count))])
    }
    let before = driver.expectation.logs[0]
    let isTorn = random.next() % 2 == 0
    if isTorn, let torn = try tearLastWrite(driver, disk, before) {
      return (torn, before, true)
    }
    // Finish any pending requests.
    try driver.perform(.idle)
    let model = driver.expectation.logs[0]
    if random.next() % 2 == 0 { try driver.perform(.close) } else { driver.crash() }
    return (disk.state.image, model, false)
  }

  /// Returns the image of a crash during a write that replaces the last entry, or `nil` if no
  /// attempt produced a torn frame.
  private mutating func tearLastWrite(
    _ driver: StorageDriver, _ disk: SimulatedDisk, _ model: LogModel
  ) throws(SimulationFailure) -> DiskImage? {
    try driver.requestReplacement()
    for _ in 0..<40 {
      // Stop once the truncation is durable, because recovery can no longer return the old suffix.
      guard driver.expectation.logs[0] == model else { return nil }
      if disk.state.inodes.contains(where: { $0.unsyncedSectors.count > 1 }) {
        for _ in 0..<4 {
          if let image = try tornImage(disk.state, model) { return image }
        }
      }
      try driver.step()
    }
    return nil
  }

  /// Samples a crash image and checks that recovery discards its torn batch and keeps the previous
  /// entries. Returns the image, or `nil` if it has no torn batch.
  private mutating func tornImage(
    _ state: DiskState, _ model: LogModel
  ) throws(SimulationFailure) -> DiskImage? {
    let image = CrashImages(state: state, directory: .ordered, allowsGarbage: false)
      .randomImage(using: &random)
    let findings = try SimulatedDisk(image.state).diagnose().findings
    guard findings.contains(where: { $0.verdict == .tornBody }) else { return nil }
    let opened = try RecoveredImage.open(
      SimulatedDisk(image.state), options: options, seed: random.next())
    guard opened.model == model else {
      throw SimulationFailure(description: "a torn frame changed acknowledged entries: \(findings)")
    }
    report.tornTails += 1
    return image
  }

  /// Returns a damaged copy of the log that refuses to open, or `nil` if ten attempts fail to
  /// produce one.
  private mutating func damage(
    _ image: DiskImage, isTorn: Bool
  ) throws(SimulationFailure) -> (DiskImage, description: String)? {
    for _ in 0..<10 {
      var damaged = image
      var descriptions: [String] = []
      var faults: [InjectedFault] = []
      // If the log ends in a torn frame, sometimes zero part of the data before that frame. This is
      // a difficult case, because the torn frame's header may be the only proof that the earlier
      // data was durable.
      let zeroedRange = isTorn && random.next() % 2 == 0 ? zeroBeforeTornTail(&damaged) : nil
      if let zeroedRange {
        faults.append(.bitFlip)
        descriptions.append(zeroedRange)
      }
      for _ in 0..<(descriptions.isEmpty ? 1 : 0) + random.next() % 2 {
        let fault = InjectedFault.allCases[
          Int(random.next() % UInt64(InjectedFault.allCases.count))]
        // Allow at most one fault other than a bit flip. If the manifest and a segment were both
        // lost, repair might be unable to detect that the segment is missing.
        let canCombine = faults.allSatisfy { $0 == .bitFlip } || fault == .bitFlip
        guard canCombine, let description = inject(fault, into: &damaged) else { continue }
        faults.append(fault)
        descriptions.append(description)
      }
      let diagnosis = try SimulatedDisk(damaged.state).diagnose()
      guard !diagnosis.blockingFindings.isEmpty else { continue }
      try ReaderOracle.sample(damaged.state, intact: image)
      if zeroedRange != nil { report.corruptionsBeforeTornTail += 1 }
      for letter in Set(diagnosis.blockingFindings.map(\.verdict.rawValue)) {
        report.verdicts[letter, default: 0] += 1
      }
      return (damaged, descriptions.joined(separator: ", "))
    }
    return nil
  }

  /// Zeroes a page of the last segment, or only the first 64 bytes of the page, where a frame
  /// header would be.
  ///
  /// - Returns: A description of the damage, or `nil` if the segment has no suitable page.
  private mutating func zeroBeforeTornTail(_ image: inout DiskImage) -> String? {
    let segments = image.files.indices.filter { SegmentName(image.files[$0].name) != nil }
    guard let i = segments.last else { return nil }
    let used = image.files[i].content.lastIndex { $0 != 0 } ?? 0
    let pages = (used - Layout.segmentHeader) / Layout.page
    // Exclude the last used page, which belongs to the torn frame.
    guard pages > 0 else { return nil }
    let start = Layout.segmentHeader + Int(random.next() % UInt64(pages)) * Layout.page
    let count = random.next() % 2 == 0 ? Layout.page : Layout.frameHeader
    image.files[i].content.replaceSubrange(
      start..<start + count, with: repeatElement(0, count: count))
    return "\(image.files[i].name) zeroed at bytes \(start)-\(start + count - 1)"
  }

  /// Applies a fault to `image` and returns its description, or `nil` if the image has no suitable
  /// target.
  private mutating func inject(_ fault: InjectedFault, into image: inout DiskImage) -> String? {
    let segments = image.files.indices.filter { SegmentName(image.files[$0].name) != nil }
    switch fault {
    case .bitFlip:
      guard !segments.isEmpty else { return nil }
      let i = segments[Int(random.next() % UInt64(segments.count))]
      let used = image.files[i].content.lastIndex { $0 != 0 } ?? 0
      guard used > Layout.segmentHeader else { return nil }
      let range = UInt64(used + 1 - Layout.segmentHeader)
      let offset = Layout.segmentHeader + Int(random.next() % range)
      image.files[i].content[offset] ^= 1 << UInt8(random.next() % 8)
      return "\(image.files[i].name) flipped at byte \(offset)"
    case .segmentMissing, .lastSegmentMissing:
      guard segments.count > 1 else { return nil }
      let i =
        fault == .lastSegmentMissing
        ? segments[segments.count - 1]
        : segments[Int(random.next() % UInt64(segments.count - 1))]
      return "\(image.files.remove(at: i).name) removed"
    case .manifestsMissing:
      image.files.removeAll { ManifestHeader.names.contains($0.name) }
    case .manifestsCorrupt:
      for i in image.files.indices where ManifestHeader.names.contains(image.files[i].name) {
        image.files[i].content[20] ^= 1
      }
    }
    return fault.rawValue
  }

  // MARK: Repairing

  private mutating func explore(
    _ damaged: DiskImage, _ model: LogModel, _ keep: RepairPlan.Keep, _ context: String
  ) throws(SimulationFailure) {
    let repaired: CompletedRepair
    do throws(SimulationFailure) {
      repaired = try repair(damaged, model, keep, context)
    } catch {
      report.failures.append("\(context): \(error)")
      return
    }
    report.repairs += 1
    report.repairsWithLoss += repaired.plan.losses.isEmpty ? 0 : 1
    for (number, state) in repaired.states.enumerated() {
      report.crashPoints += 1
      let images = CrashImages(
        state: state, directory: random.next() % 2 == 0 ? .ordered : .weak,
        allowsGarbage: random.next() % 3 == 0, exhaustiveMax: 3)
      for _ in 0..<imagesPerPoint {
        let image = images.randomImage(using: &random)
        guard imageHashes.insert(image.hash).inserted else { continue }
        report.images += 1
        do throws(SimulationFailure) {
          try repairAgain(image, repaired)
        } catch {
          report.failures.append("\(context), crash after \(number) disk mutations: \(error)")
          if report.failures.count >= 5 { return }
        }
      }
    }
  }

  private func plan(
    _ diagnosis: Diagnosis, on disk: SimulatedDisk, accepting: [Loss], acceptsStale: Bool,
    _ keep: RepairPlan.Keep,
    seed: UInt64
  ) throws(SimulationFailure) -> RepairPlan {
    var generator = SplitMix64(seed: seed)
    let sizes = RecoveryOptions(
      segmentBytes: options.initialSegmentBytes,
      manifestPreallocationBytes: options.manifestPreallocationBytes)
    do {
      return try RepairPlan.make(
        for: diagnosis, in: disk, accepting: accepting, acceptsStale: acceptsStale, keep: keep,
        options: sizes,
        using: &generator)
    } catch {
      throw SimulationFailure(description: "repair planning failed: \(error)")
    }
  }

  private func execute(
    _ plan: RepairPlan, on disk: SimulatedDisk
  ) throws(SimulationFailure) {
    var executor = DiskExecutor(directory: disk)
    do {
      try executor.run(plan.steps)
    } catch {
      throw SimulationFailure(description: "repair failed: \(error)")
    }
  }

  /// Repairs the log without a crash and checks that every lost entry was reported.
  private mutating func repair(
    _ damaged: DiskImage, _ model: LogModel, _ keep: RepairPlan.Keep, _ context: String
  ) throws(SimulationFailure) -> CompletedRepair {
    let disk = SimulatedDisk(damaged.state)
    let diagnosis = try disk.diagnose()
    let plan = try plan(
      diagnosis, on: disk, accepting: [Loss(first: 1)], acceptsStale: true, keep,
      seed: random.next())
    var states: [DiskState] = []
    disk.willMutate = { states.append($0) }
    try execute(plan, on: disk)
    disk.willMutate = nil
    states.append(disk.state)
    try checkOriginalsPreserved(damaged, on: disk)
    let opened = try RecoveredImage.open(disk, options: options, seed: random.next())
    for (entry, index) in zip(model.entries, model.firstIndex...) {
      let isInAmbiguousTail = diagnosis.findings.contains {
        $0.verdict == .ambiguousTail && index >= $0.firstIndex ?? 1 && index <= $0.lastIndex ?? .max
      }
      guard !isInAmbiguousTail, !plan.losses.contains(where: { $0.contains(index) }) else {
        continue
      }
      guard opened.model.entry(index) == entry else {
        throw SimulationFailure(
          description: "entry \(index) is missing or changed, but the losses are \(plan.losses)")
      }
    }
    return CompletedRepair(
      damaged: damaged, plan: plan, keep: keep, states: states, repairedLog: opened.model,
      context: context)
  }

  /// Repairs the image of an interrupted repair, accepting only the losses that the first repair
  /// reported.
  private mutating func repairAgain(
    _ image: DiskImage, _ first: CompletedRepair
  ) throws(SimulationFailure) {
    let disk = SimulatedDisk(image.state)
    let diagnosis = try disk.diagnose()
    if diagnosis.isUninitialized { throw SimulationFailure(description: "the log is missing") }
    try ReaderOracle.sample(image.state)
    if !diagnosis.blockingFindings.isEmpty { report.unrepairedImages += 1 }
    let second = try plan(
      diagnosis, on: disk, accepting: first.plan.losses, acceptsStale: !first.plan.stale.isEmpty,
      first.keep,
      seed: random.next())
    guard second.isAccepted else {
      throw SimulationFailure(
        description: "the second repair would lose \(second.losses), but the first reported "
          + "\(first.plan.losses)")
    }
    try execute(second, on: disk)
    try checkOriginalsPreserved(first.damaged, on: disk)
    for file in image.files where file.name.hasPrefix("quarantine/") {
      guard disk.state.content(of: file.name) == file.content else {
        throw SimulationFailure(description: "the second repair modified \(file.name)")
      }
    }
    let opened = try RecoveredImage.open(disk, options: options, seed: random.next()).model
    guard opened.firstIndex == first.repairedLog.firstIndex,
      opened.entries == first.repairedLog.entries
    else {
      throw SimulationFailure(
        description: "entries \(opened.firstIndex)-\(opened.lastIndex) differ from entries "
          + "\(first.repairedLog.firstIndex)-\(first.repairedLog.lastIndex) of an uninterrupted repair"
      )
    }
  }

  /// Checks that each manifest and segment of `damaged` is either unchanged on `disk` or has an
  /// exact copy in `quarantine/`. Empty and dropped segments are exempt.
  private func checkOriginalsPreserved(
    _ damaged: DiskImage, on disk: SimulatedDisk
  ) throws(SimulationFailure) {
    let quarantined = disk.state.entries.filter { $0.key.hasPrefix("quarantine/") }
      .map { disk.state.inodes[$0.value].content }
    // Segments that the manifest lists as dropped have no live entries and may be deleted.
    let manifest = try SimulatedDisk(damaged.state).diagnose().evidence.manifest
    let dropped = Set((manifest?.state.dropped ?? []).map(\.description))
    for file in damaged.files where !dropped.contains(file.name) {
      let isSegment = SegmentName(file.name) != nil
      guard isSegment || ManifestHeader.names.contains(file.name) else { continue }
      // A segment without frames has no data to preserve.
      if isSegment, file.content.dropFirst(Layout.segmentHeader).allSatisfy({ $0 == 0 }) {
        continue
      }
      guard disk.state.content(of: file.name) == file.content || quarantined.contains(file.content)
      else {
        throw SimulationFailure(description: "\(file.name) was modified but not quarantined")
      }
    }
  }
}

extension DiskState {
  /// Returns the current contents of a file, or `nil` if the file does not exist.
  fileprivate func content(of name: String) -> [UInt8]? {
    entries[name].map { inodes[$0].content }
  }
}
