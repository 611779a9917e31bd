import LogBuffers
package import LogFormat
package import LogRecovery
package import SimulatedIO

/// The diagnosis and readable entries of a log directory.
///
/// The initializer checks the guarantees that `LogView` gives even for a damaged directory:
/// - Entries are in index order, are within the view's bounds and match their checksums.
/// - There are at least as many damage reports as gaps in the entries.
/// - If the log cannot be read at all, the diagnosis has a finding.
package struct DirectoryContents: Sendable {
  package let diagnosis: Diagnosis
  /// The first index of the log, or `nil` if there is no usable manifest.
  package private(set) var firstIndex: LogIndex?
  package private(set) var previousTerm: Term = 0
  package private(set) var entries: [Entry] = []
  /// The number of index ranges that were reported as unreadable.
  package private(set) var damageCount = 0

  /// Scans `disk` and reads all readable entries.
  ///
  /// Traps if scanning or reading throws. Both are expected to report damage and continue.
  package init(
    _ disk: SimulatedDisk, depth: ScanDepth = .full, isLive: Bool = false
  ) {
    do {
      diagnosis = Diagnosis(
        try DirectoryEvidence.collect(disk, depth: depth, isLive: isLive))
      for finding in diagnosis.findings {
        expect(!finding.detail.isEmpty, "finding has no detail text: \(finding)")
      }
      if let view = LogView(diagnosis, in: disk) {
        try read(view)
      } else {
        expect(!diagnosis.findings.isEmpty, "log is unreadable but there are no findings")
      }
    } catch {
      fail("failed to read the directory: \(error)")
    }
  }

  private mutating func read(_ view: LogView) throws {
    firstIndex = view.firstIndex
    previousTerm = view.state.previousTerm
    var entries: [Entry] = []
    var damageCount = 0
    let onDamage = { (damage: LogError) in
      expect(!damage.message.isEmpty, "damage report has an empty message")
      damageCount += 1
    }
    try view.replay(onDamage: onDamage) { batch in
      expect(!batch.isEmpty, "replay returned an empty batch")
      for entry in batch {
        let nextIndex = entries.last.map { $0.index + 1 } ?? view.firstIndex
        expect(
          entry.index >= nextIndex && entry.index <= view.lastIndex,
          "entry \(entry.index) is outside the expected range \(nextIndex)-\(view.lastIndex)")
        expect(
          CRC32C.checksum(entry.payload.span) == entry.checksum,
          "entry \(entry.index) does not match its checksum")
        entries.append(entry)
      }
      return true
    }
    self.entries = entries
    self.damageCount = damageCount
    let gaps = gaps(through: view.lastIndex)
    expect(
      gaps.count <= damageCount,
      "entries \(gaps) are missing, but there were only \(damageCount) damage reports")
  }

  /// Returns the ranges of indices from `firstIndex` through `last` that have no readable entry.
  private func gaps(through last: LogIndex) -> [ClosedRange<LogIndex>] {
    guard let firstIndex else { return [] }
    var gaps: [ClosedRange<LogIndex>] = []
    var next = firstIndex
    for entry in entries {
      if entry.index > next { gaps.append(next...entry.index - 1) }
      next = entry.index + 1
    }
    return last >= next ? gaps + [next...last] : gaps
  }

  /// Returns the name of the segment file that should contain the entry at `index`.
  package func segment(of index: LogIndex) -> String? {
    diagnosis.evidence.segments.last { $0.record.firstIndex <= index }?.record.fileName
  }

  /// Traps if any entry is not in `written`.
  package func expectOnly(_ written: Set<Entry>) {
    for entry in entries where !written.contains(entry) {
      fail(
        "entry \(entry.index) of term \(entry.term) with \(entry.payload.count) bytes was never "
          + "written")
    }
  }
}
