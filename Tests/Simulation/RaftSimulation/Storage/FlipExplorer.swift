import LogBuffers
import LogFormat
import LogIO
import LogRecovery
import LogStorage
import SimulatedIO

/// The coverage counters and failures of a `FlipExplorer`.
package struct FlipReport: Sendable {
  /// The number of bytes in which a bit was flipped.
  package var bytes = 0
  /// The number of truncated file lengths tested.
  package var lengths = 0
  /// The number of misdirected pages tested.
  package var pages = 0
  /// The number of cases, keyed by the letter of their most severe verdict. A case without findings
  /// counts as `A`.
  package var verdicts: [String: Int] = [:]
  package var failures: [String] = []
}

/// Tests that bit flips, truncated files and misdirected pages never cause silent data loss.
///
/// The explorer checks these invariants:
///
/// - A reader never returns a payload that was not written.
/// - Every entry that cannot be read is covered by a finding.
/// - If the log opens, recovery reports every entry that it discarded.
package struct FlipExplorer {
  private let log: StoppedLog
  package private(set) var report = FlipReport()

  /// Uses a small log with several segments.
  package init(stop: StopKind, seed: UInt64) throws {
    log = try StoppedLog(small: stop, seed: seed)
  }

  /// Uses a log with several batches per segment and a suffix that was truncated and rewritten.
  package init(misdirecting stop: StopKind, seed: UInt64) throws {
    log = try StoppedLog(manyBatches: stop, seed: seed)
  }

  /// Uses a small log that crashed after a single write of `batches` batches.
  package init(lastWriteOf batches: Int, seed: UInt64) throws {
    log = try StoppedLog(lastWriteOf: batches, seed: seed)
  }

  private var image: DiskImage { log.image }
  private var model: LogModel { log.model }

  /// The total size of all files.
  package var bytes: Int { image.files.reduce(0) { $0 + $1.content.count } }

  /// Tests a single bit flip at every `step`-th byte of each file.
  package mutating func flipAll(every step: Int = 1) {
    for (i, file) in image.files.enumerated() {
      for offset in stride(from: 0, to: file.content.count, by: step) {
        guard report.failures.count < 5 else { return }
        var corrupted = image
        // Rotate through all eight bit positions.
        corrupted.files[i].content[offset] ^= 1 << UInt8((offset / step) % 8)
        report.bytes += 1
        runCase(corrupted, "\(file.name) at byte \(offset)")
      }
    }
  }

  /// Truncates the last segment file to each shorter length in turn.
  package mutating func truncateAll() {
    guard let i = image.files.lastIndex(where: { SegmentName($0.name) != nil }) else { return }
    let file = image.files[i]
    for length in file.content.indices {
      guard report.failures.count < 5 else { return }
      var corrupted = image
      corrupted.files[i].content.removeLast(file.content.count - length)
      report.lengths += 1
      runCase(corrupted, "\(file.name) truncated to \(length) bytes")
    }
  }

  /// Simulates misdirected reads and writes by copying each page over every other page of the same
  /// segment.
  ///
  /// In the active segment, a page that contains a sector of zeros is not copied. Overwriting the
  /// last batch with such a page is indistinguishable from a torn write.
  package mutating func misdirectAll() {
    let manifest = try? SimulatedDisk(image.state).diagnose().evidence.manifest
    let active = image.files.firstIndex { $0.name == manifest?.state.active?.fileName }
    for (i, file) in image.files.enumerated() where SegmentName(file.name) != nil {
      let count = file.content.count / Layout.page
      for source in 0..<count where i != active || !hasZeroSector(file, source) {
        for target in 0..<count where target != source {
          guard report.failures.count < 5 else { return }
          var corrupted = image
          corrupted.files[i].content.replaceSubrange(
            Self.page(target), with: file.content[Self.page(source)])
          report.pages += 1
          runCase(corrupted, "\(file.name), page \(source) copied over page \(target)")
        }
      }
    }
  }

  private static func page(_ number: Int) -> Range<Int> {
    number * Layout.page..<(number + 1) * Layout.page
  }

  /// Returns whether the page contains a sector of zeros.
  private func hasZeroSector(_ file: (name: String, content: [UInt8]), _ page: Int) -> Bool {
    stride(from: page * Layout.page, to: (page + 1) * Layout.page, by: Layout.sector).contains {
      file.content[$0..<$0 + Layout.sector].allSatisfy { $0 == 0 }
    }
  }

  private mutating func runCase(_ corrupted: DiskImage, _ context: String) {
    do {
      let verdict = try checkScan(corrupted)
      report.verdicts[verdict?.rawValue ?? "A", default: 0] += 1
      try checkRecovery(corrupted)
      try ReaderOracle.sample(corrupted.state, intact: log.image, every: 512)
    } catch {
      report.failures.append("\(log.stop) stop, \(context): \(error)")
    }
  }

  /// Checks all readable entries without opening the log. Returns the most severe verdict, or `nil`
  /// if there are no findings.
  private func checkScan(_ corrupted: DiskImage) throws -> Verdict? {
    let disk = SimulatedDisk(corrupted.state)
    let diagnosis = Diagnosis(try DirectoryEvidence.collect(disk, depth: .full))
    let mostSevere = diagnosis.findings.max { $0.verdict.severity < $1.verdict.severity }?.verdict
    guard let view = LogView(diagnosis, in: disk) else {
      guard diagnosis.severity >= .corrupt else {
        throw SimulationFailure(description: "no manifest, but severity is \(diagnosis.severity)")
      }
      return mostSevere
    }
    try model.checkReplay(of: view, diagnosis)
    return mostSevere
  }

  /// Checks that the log refuses to open, opens intact or reports its losses.
  private func checkRecovery(_ corrupted: DiskImage) throws(SimulationFailure) {
    let disk = SimulatedDisk(corrupted.state)
    let plan: RecoveryPlan
    do {
      plan = try LogOpener.open(disk, options: log.options, seed: 1, reporter: .silent)
    } catch {
      guard !error.findings.isEmpty else {
        throw SimulationFailure(description: "the log refused to open without a finding: \(error)")
      }
      return
    }
    // The log may open with corrupt entries, because corruption in a sealed segment is detected
    // only when the entries are read.
    guard let recovered = try RecoveredImage.read(disk, toleratesCorruption: true) else { return }
    let lost = model.indices.filter { $0 > recovered.lastIndex || $0 < recovered.firstIndex }
    for index in lost where !plan.findings.contains(where: { $0.covers(index) }) {
      throw SimulationFailure(
        description: "recovery lost entry \(index), but no finding reports it: \(plan.findings)")
    }
    let kept = model.entries.prefix(recovered.entries.count)
    guard recovered.firstIndex == model.firstIndex, Array(kept) == recovered.entries else {
      throw SimulationFailure(description: "the recovered entries do not match the model")
    }
    let state = plan.opened.hardState
    let isReported = plan.findings.contains { $0.verdict == .voteLost }
    guard state == log.hardState || isReported else {
      throw SimulationFailure(description: "recovered \(state), expected \(log.hardState)")
    }
  }
}
