import FuzzSupport
import LogFormat
import LogRecovery

/// Checks that recovery reports every entry that disk faults removed from a sample directory.
///
/// Each missing entry must be in the index range of a new finding. Findings about other entries do
/// not count, and neither do findings that the unmodified sample also produces.
struct LossCheck {
  /// The contents of the unmodified sample.
  private let baseline: DirectoryReading
  private let known: Set<Finding>

  private init(_ sample: SampleDirectory) {
    baseline = DirectoryReading(SampleDirectory.disk(sample.files))
    known = Set(baseline.diagnosis.findings)
    expect(
      baseline.diagnosis.refusals.isEmpty && baseline.damages == 0
        && !baseline.diagnosis.evidence.segments.isEmpty,
      "sample \(sample.name) is not a healthy log")
  }

  private static let all = SampleDirectory.all.map(LossCheck.init)

  /// Returns the check for the sample that an input byte selects.
  static func chosen(by byte: UInt8) -> LossCheck { all[Int(byte) % all.count] }

  /// Traps unless `findings` cover every sample entry that is missing or different in `contents`.
  func expectExplained(_ contents: DirectoryReading, by findings: [Finding]) {
    guard contents.entries != baseline.entries else { return }
    let losses = findings.filter { $0.verdict.mayLose && !known.contains($0) }
    expect(
      !losses.isEmpty,
      "entries changed without a finding: had \(baseline.entries.count), "
        + "now \(contents.entries.count)")
    let actual = Dictionary(uniqueKeysWithValues: contents.entries.map { ($0.index, $0) })
    for entry in baseline.entries where actual[entry.index] != entry {
      let file = baseline.segment(of: entry.index) ?? ""
      let isReplaced = actual[entry.index] != nil
      expect(
        losses.contains {
          $0.covers(entry.index, in: file) || (isReplaced && $0.mayBringBackEntries(in: file))
        },
        "entry \(entry.index) of \(file) is \(isReplaced ? "different" : "missing") and no finding "
          + "covers it: \(findings)")
    }
  }
}

extension Finding {
  /// Returns whether this finding reports the possible loss of the entry at `index` in `file`.
  fileprivate func covers(_ index: LogIndex, in file: String) -> Bool {
    guard let firstIndex else {
      // A rejected segment loses all of its entries. A rejected manifest loses the entire log.
      return verdict.refusesOpening && (self.file == file || isOfManifest)
    }
    // Truncating the log also removes all later entries.
    return index >= firstIndex && index <= (verdict.cuts ? .max : lastIndex ?? .max)
  }

  private var isOfManifest: Bool { ManifestHeader.names.contains(file) }

  /// Returns whether this finding reports a lost frame in `file`.
  ///
  /// If that frame recorded a truncation, the truncated entries reappear. The finding cannot give
  /// their range, because only the lost frame contained the truncation index.
  fileprivate func mayBringBackEntries(in file: String) -> Bool {
    if case .segmentBreak = evidence { self.file == file } else { false }
  }
}

extension Verdict {
  /// Whether entries may have been lost.
  fileprivate var mayLose: Bool {
    switch self {
    case .tornBody, .tornFrame, .tornSeveral, .ambiguousTail, .corruptBatch, .corruptOrder,
      .corruptManifest, .manifestLost, .lostFile, .unknownContinues, .unsupported, .foreign,
      .inputOutput:
      true
    // A torn edit loses no entries: no data depends on it, and the other manifest copy is intact.
    case .tornEdit, .clean, .dataAfterClose, .badFooter, .badHeader, .badVoteCopy,
      .badManifestCopy, .unsealed, .voteLost, .orphan, .leftover, .uninitialized, .unusedSpace:
      false
    }
  }

  /// Whether recovery truncates the log at the location of the finding.
  fileprivate var cuts: Bool {
    switch self {
    case .tornBody, .tornFrame, .tornSeveral, .ambiguousTail: true
    default: false
    }
  }
}
