package import LogFormat
package import LogIO

/// Entries for which a directory cannot prove that it has the last version.
///
/// Any write may truncate or replace earlier entries, so a valid checksum does not show that an
/// entry is current. All offline tools apply one rule: **an entry is certain only if every later
/// write is accounted for.** A tool that meets a doubt fails, or asks for the operator's consent.
///
/// The proof has three links, and `Diagnosis.doubts` reports the entries before each missing one:
///
/// 1. The metadata shows that the directory has the log's entire history.
/// 2. The frames of the active segment reach the last write.
/// 3. Checksums, or the terms that a member recorded, link the entry to the end of its segment.
package struct Doubt: Hashable, Sendable {
  /// The doubtful entries. The range is open-ended if the log may also have had further entries.
  package let entries: Loss
  package let reason: String

  package init(_ entries: Loss, because reason: String) {
    self.entries = entries
    self.reason = reason
  }

  init(followedByLostFrame range: ClosedRange<LogIndex>) {
    self.init(Loss(range), because: "possibly truncated by a lost frame")
  }
}

extension Doubt: CustomStringConvertible {
  package var description: String {
    "\(entries) may be stale\(entries.isOpenEnded ? " or missing" : "") (\(reason))"
  }
}

extension [Doubt] {
  /// Returns the doubts that affect any index in `range`.
  package func affecting(_ range: ClosedRange<LogIndex>) -> [Doubt] {
    filter { $0.entries.first <= range.upperBound && range.lowerBound <= $0.entries.last ?? .max }
  }

  /// Returns the doubtful entries from `first` through `last`, as sorted and disjoint ranges.
  package func entries(from first: LogIndex, through last: LogIndex) -> [Loss] {
    let clamped = map {
      Loss(
        first: Swift.max($0.entries.first, first), last: Swift.min($0.entries.last ?? .max, last))
    }
    return Loss.merged(clamped.filter { !$0.isEmpty })
  }
}

extension Diagnosis {
  /// Returns the doubts that affect `range`. If there are none, its readable entries are current.
  package func doubts(
    in directory: any StorageDirectory, about range: ClosedRange<LogIndex> = 1...LogIndex.max
  ) throws(StorageError) -> [Doubt] {
    let local = try SurvivingLog(self, in: directory).doubts(about: range)
    return ([doubtAboutHistory].compactMap(\.self) + local).affecting(range)
  }

  var doubtAboutHistory: Doubt? { doubtAboutMetadata ?? doubtAboutSnapshot }

  /// A member stores a leader's snapshot before it discards the entries that conflict with it. Only
  /// an entry of the snapshot's term shows that there are none (Log Matching).
  private var doubtAboutSnapshot: Doubt? {
    guard evidence.isClusterMember, let state = evidence.manifest?.state,
      let snapshot = evidence.files.compactMap({ SnapshotName($0.name) }).max(),
      let active = evidence.segments.last
    else { return nil }
    let index = min(snapshot.index, active.scan?.end.index ?? active.record.previousIndex)
    let runs = state.segments.compactMap(\.end).flatMap(\.termRuns) + (active.scan?.termRuns ?? [])
    guard index >= state.firstIndex,
      runs.last(where: { $0.firstIndex <= index })?.term != snapshot.term
    else { return nil }
    // Damage may hide that entry, but the watermark can still show that the log had it.
    if index >= active.record.previousIndex,
      blockingFindings.contains(where: { $0.file == active.record.fileName }),
      let synced = evidence.watermark.record,
      synced.last.term == snapshot.term || synced.commit.index >= snapshot.index
    {
      return nil
    }
    let reason = "\(snapshot) is newer than the log; let the node catch up, or use another member"
    return Doubt(Loss(first: 1), because: reason)
  }

  /// The doubt about all entries, unless the metadata shows that the directory has the log's entire
  /// history. Otherwise, valid segments may show an earlier state of the log.
  package var doubtAboutMetadata: Doubt? {
    let verdicts = Set(findings.map(\.verdict))
    let reason: String
    if !isManifestCurrent {
      reason = "without a current manifest, segments may be missing"
    } else if evidence.vote?.lossRecord != nil {
      reason = "a loss record is pending; let the node catch up, or use another member"
    } else if evidence.isClusterMember, evidence.vote == nil || verdicts.contains(.voteLost) {
      reason = "the vote files, which record losses, are lost or unreadable"
    } else if verdicts.contains(.badWatermark),
      evidence.shutdown != .clean || verdicts.count > 1
    {
      // A clean close records the end of the log too, but the manifest could be an older copy.
      reason = "the watermark file, which shows where the log ended, is damaged or lost"
    } else {
      return nil
    }
    return Doubt(Loss(first: 1), because: reason)
  }
}
