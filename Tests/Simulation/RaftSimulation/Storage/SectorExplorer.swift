import LogFormat
import LogIO
import LogRecovery
import LogStorage
import SimulatedIO
import SimulatedStorage
import SystemPackage

/// The coverage counters and failures of a `SectorExplorer`.
package struct SectorReport: Sendable {
  /// The number of sectors made unreadable.
  package var sectors = 0
  /// The number of injected errors on opening a file.
  package var files = 0
  /// The number of injected transient read errors.
  package var reads = 0
  /// The number of cases in which the log refused to open.
  package var failedOpens = 0
  /// The number of cases in which the log opened despite the fault.
  package var successfulOpens = 0
  /// The number of cases that produced each verdict letter.
  package var verdicts: [String: Int] = [:]
  package var failures: [String] = []
}

/// Tests recovery with unreadable sectors, files that cannot be opened and transient read errors.
///
/// The explorer checks these invariants:
///
/// - A reader never returns a payload that was not written.
/// - Unreadable data is reported as an I/O error, not as corruption or a missing file. It never
///   causes a manifest rebuild.
/// - The log either opens with all acknowledged entries or refuses to open. If it refuses, all
///   entries are available once the fault is removed.
package struct SectorExplorer {
  private let log: StoppedLog
  /// For each file name, the length of the prefix that the log uses. A full scan must report an I/O
  /// error if any sector in this prefix is unreadable.
  private let extents: [String: Int]
  package private(set) var report = SectorReport()

  /// Uses a small log with several segments.
  package init(stop: StopKind, seed: UInt64) throws {
    try self.init(StoppedLog(small: stop, seed: seed))
  }

  /// Uses a log with several batches per segment and a suffix that was truncated and rewritten.
  package init(manyBatches stop: StopKind, seed: UInt64) throws {
    try self.init(StoppedLog(manyBatches: stop, seed: seed))
  }

  private init(_ log: StoppedLog) throws {
    self.log = log
    let evidence = try DirectoryEvidence.collect(SimulatedDisk(log.image.state), depth: .full)
    var extents: [String: Int] = [:]
    for file in evidence.files
    where ManifestHeader.names.contains(file.name) || VoteFile.names.contains(file.name) {
      extents[file.name] = file.size
    }
    for segment in evidence.segments {
      // Until an ended segment is sealed, the bytes after its recorded end are unused.
      let end = segment.record.seal == nil ? segment.record.end?.offset : nil
      extents[segment.record.fileName] = end ?? segment.fileBytes
    }
    self.extents = extents
  }

  /// The total number of sectors in all files.
  package var sectors: Int { log.image.files.reduce(0) { $0 + Self.sectors(of: $1.content.count) } }

  private static func sectors(of bytes: Int) -> Int {
    (bytes + DiskState.sectorBytes - 1) / DiskState.sectorBytes
  }

  private static let openErrors: [Errno] = [
    .ioError, .permissionDenied, .isDirectory, .tooManySymbolicLinkLevels,
  ]

  /// Tests every kind of fault.
  package mutating func exploreAll() {
    failEachSector()
    failBothCopies()
    failEachOpen()
    failEachRead()
  }

  /// Makes each sector of each file unreadable in turn.
  package mutating func failEachSector() {
    for file in log.image.files {
      for sector in 0..<Self.sectors(of: file.content.count) {
        report.sectors += 1
        let expectsIOError = sector * DiskState.sectorBytes < extents[file.name] ?? 0
        runCase(
          [.unreadable(file: file.name, sector: sector)], expectsIOError: expectsIOError,
          "\(file.name), sector \(sector)")
      }
    }
  }

  /// Makes one sector unreadable in each copy of the manifest, for every pair of sectors. Repeats
  /// this for the two copies of the hard state.
  package mutating func failBothCopies() {
    for names in [ManifestHeader.names, VoteFile.names] {
      let counts = names.map { Self.sectors(of: extents[$0] ?? 0) }
      for first in 0..<counts[0] {
        for second in 0..<counts[1] {
          report.sectors += 2
          runCase(
            [
              .unreadable(file: names[0], sector: first),
              .unreadable(file: names[1], sector: second),
            ], expectsIOError: true,
            "\(names[0]), sector \(first), and \(names[1]), sector \(second)")
        }
      }
    }
  }

  /// Makes each file fail to open in turn, with each error in `openErrors`.
  package mutating func failEachOpen() {
    for file in log.image.files {
      for errno in Self.openErrors {
        report.files += 1
        runCase(
          [.unopenable(file: file.name, errno: errno.rawValue)],
          expectsIOError: extents[file.name] != nil, "\(file.name) cannot be opened: \(errno)")
      }
    }
  }

  /// Counts the reads in a fault-free recovery, then repeats the recovery that many times. In the
  /// Nth run, the Nth read fails with a transient error.
  package mutating func failEachRead() {
    let baseline = SimulatedDisk(log.image.state)
    guard (try? LogOpener.open(baseline, options: log.options, seed: 1, reporter: .silent)) != nil,
      baseline.readCount > 0
    else {
      report.failures.append("\(log.stop) stop: the log failed to open without any faults")
      return
    }
    for call in 1...baseline.readCount {
      guard report.failures.count < 5 else { return }
      report.reads += 1
      do {
        try checkRecovery([.failRead(call: call, errno: Errno.ioError.rawValue)])
      } catch {
        report.failures.append("\(log.stop) stop, read \(call): \(error)")
      }
    }
  }

  /// Scans and opens the log with the given faults. `expectsIOError` is `true` if the faults affect
  /// data that a full scan must read.
  private mutating func runCase(_ faults: [SimulatedFault], expectsIOError: Bool, _ context: String)
  {
    guard report.failures.count < 5 else { return }
    do {
      let diagnosis = try checkScan(faults, expectsIOError: expectsIOError)
      for verdict in Set(diagnosis.findings.map(\.verdict)) {
        report.verdicts[verdict.rawValue, default: 0] += 1
      }
      try checkRecovery(faults)
      try ReaderOracle.sample(log.image.state, faults: faults, intact: log.image)
    } catch {
      report.failures.append("\(log.stop) stop, \(context): \(error)")
    }
  }

  private func disk(_ faults: [SimulatedFault]) -> SimulatedDisk {
    let disk = SimulatedDisk(log.image.state)
    disk.faults = faults
    return disk
  }

  /// The verdicts that would misreport unreadable data as missing or invalid.
  private static let misdiagnoses: Set<Verdict> = [
    .manifestLost, .corruptManifest, .voteLost, .lostFile, .uninitialized, .unsupported, .foreign,
  ]

  /// Checks the findings, the readable entries and the repair plan without opening the log.
  private func checkScan(_ faults: [SimulatedFault], expectsIOError: Bool) throws -> Diagnosis {
    let disk = disk(faults)
    let diagnosis = Diagnosis(try DirectoryEvidence.collect(disk, depth: .full))
    if expectsIOError, diagnosis.severity != .inputOutput {
      throw SimulationFailure(
        description: "expected an I/O error, found \(diagnosis.severity): \(diagnosis.findings)")
    }
    try check(diagnosis)
    try check(Diagnosis(try DirectoryEvidence.collect(disk)))
    try checkReplay(diagnosis, disk)
    try checkRepairPlan(diagnosis, disk)
    return diagnosis
  }

  private func check(_ diagnosis: Diagnosis) throws(SimulationFailure) {
    for finding in diagnosis.findings where Self.misdiagnoses.contains(finding.verdict) {
      throw SimulationFailure(description: "a read error was misdiagnosed as \(finding)")
    }
  }

  private func checkReplay(_ diagnosis: Diagnosis, _ disk: SimulatedDisk) throws {
    guard let view = LogView(diagnosis, in: disk) else {
      guard diagnosis.blockingFindings.contains(where: { $0.verdict == .inputOutput }) else {
        throw SimulationFailure(description: "no manifest: \(diagnosis.findings)")
      }
      return
    }
    var errors: [LogError] = []
    try log.model.checkReplay(of: view, diagnosis) { errors.append($0) }
    for error in errors where error.code != .storage {
      throw SimulationFailure(description: "\(error.code): \(error)")
    }
  }

  /// Checks that repair does not rebuild a manifest that is merely unreadable. The check also
  /// passes if no repair plan can be made.
  private func checkRepairPlan(
    _ diagnosis: Diagnosis, _ disk: SimulatedDisk
  ) throws(SimulationFailure) {
    var random = SplitMix64(seed: 1)
    let plan: RepairPlan
    do throws(LogError) {
      plan = try RepairPlan.make(
        for: diagnosis, in: disk, accepting: [], keep: .before, using: &random)
    } catch {
      return
    }
    if let reason = plan.reasons.first(where: { $0.contains("manifest is rebuilt") }) {
      throw SimulationFailure(description: "repair would replace an unreadable manifest: \(reason)")
    }
  }

  /// Checks that the log either opens intact, or refuses to open and leaves the directory
  /// unchanged.
  private mutating func checkRecovery(_ faults: [SimulatedFault]) throws {
    let disk = disk(faults)
    let plan: RecoveryPlan
    do {
      plan = try LogOpener.open(disk, options: log.options, seed: 1, reporter: .silent)
    } catch {
      report.failedOpens += 1
      try requireUntouched(disk, error)
      disk.faults = []
      let recovered = try RecoveredImage.open(disk, options: log.options, seed: 2)
      try requireIntact(recovered.model, recovered.hardState)
      return
    }
    report.successfulOpens += 1
    disk.faults = []
    try requireIntact(try RecoveredImage.read(disk), plan.opened.hardState)
  }

  private func requireUntouched(
    _ disk: SimulatedDisk, _ error: LogError
  ) throws(SimulationFailure) {
    guard error.code == .storage, error.findings.isEmpty || error.storageError != nil else {
      throw SimulationFailure(description: "expected an I/O error, found \(error.code): \(error)")
    }
    guard disk.state.image.hash == log.image.hash else {
      throw SimulationFailure(description: "a failed open modified the directory: \(error)")
    }
  }

  private func requireIntact(
    _ model: LogModel, _ hardState: HardState
  ) throws(SimulationFailure) {
    guard model == log.model else {
      throw SimulationFailure(
        description: "recovered entries \(model.firstIndex)-\(model.lastIndex) differ from the "
          + "acknowledged entries \(log.model.firstIndex)-\(log.model.lastIndex)")
    }
    guard hardState == log.hardState else {
      throw SimulationFailure(description: "recovered \(hardState), expected \(log.hardState)")
    }
  }
}
