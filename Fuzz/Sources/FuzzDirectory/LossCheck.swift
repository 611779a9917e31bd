import FuzzSupport
import LogFormat
import LogRecovery

/// Checks that recovery reports every entry that disk faults removed from a sample directory.
///
/// For each missing entry, there must be a finding that reports the possible loss of that entry.
/// Findings that the unmodified sample also produces are ignored.
struct LossCheck {
  /// The contents of the unmodified sample.
  private let baseline: DirectoryContents
  private let baselineFindings: Set<Finding>

  private init(_ sample: SampleDirectory) {
    baseline = DirectoryContents(SampleDirectory.disk(sample.files))
    baselineFindings = Set(baseline.diagnosis.findings)
    expect(
      baseline.diagnosis.blockingFindings.isEmpty && baseline.damageCount == 0
        && !baseline.diagnosis.evidence.segments.isEmpty,
      "sample \(sample.name) is not a healthy log")
  }

  private static let all = SampleDirectory.all.map(LossCheck.init)

  /// Returns the check for the sample that an input byte selects.
  static func selected(by byte: UInt8) -> LossCheck { all[Int(byte) % all.count] }

  /// Traps unless `findings` cover every sample entry that is missing or different in `contents`.
  func expectLossesCovered(_ contents: DirectoryContents, by findings: [Finding]) {
    guard contents.entries != baseline.entries else { return }
    let losses = findings.filter { $0.verdict.mayLoseEntries && !baselineFindings.contains($0) }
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
          $0.covers(entry.index, in: file)
            || (isReplaced && $0.mayRestoreTruncatedEntries(in: file))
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
      // A finding without an index range counts only if it prevents the log from opening. It then
      // covers all entries of its segment, or the entire log if it concerns a manifest.
      return verdict.preventsOpen && (self.file == file || isAboutManifest)
    }
    // If recovery truncates the log at this finding, all later entries are removed too, so the
    // finding covers them regardless of its `lastIndex`.
    return index >= firstIndex && index <= (verdict.truncatesLog ? .max : lastIndex ?? .max)
  }

  private var isAboutManifest: Bool { ManifestHeader.names.contains(file) }

  /// Returns whether the damage that this finding reports could make truncated entries in `file`
  /// reappear.
  ///
  /// Any lost frame in `file` can have this effect, because the frame may have recorded a
  /// truncation. The finding's index range is not checked, because the truncation index was lost
  /// with the frame.
  fileprivate func mayRestoreTruncatedEntries(in file: String) -> Bool {
    if case .segmentBreak = evidence { self.file == file } else { false }
  }
}

extension Verdict {
  /// Whether entries may have been lost.
  fileprivate var mayLoseEntries: Bool {
    switch self {
    case .tornBody, .tornFrame, .tornMultiple, .ambiguousTail, .corruptBatch, .corruptOrder,
      .corruptManifest, .manifestLost, .lostFile, .unlistedContinuation, .unsupported, .foreign,
      .inputOutput, .snapshotLost:
      true
    // A torn manifest edit loses no entries, because no frame refers to that edit.
    case .tornEdit, .clean, .dataAfterClose, .badFooter, .badHeader, .badVoteCopy,
      .badManifestCopy, .unsealed, .voteLost, .orphan, .leftover, .uninitialized, .unusedSpace,
      .badWatermark, .corruptSnapshot:
      false
    }
  }

  /// Whether recovery truncates the log at the location of the finding.
  fileprivate var truncatesLog: Bool {
    switch self {
    case .tornBody, .tornFrame, .tornMultiple, .ambiguousTail: true
    default: false
    }
  }
}
