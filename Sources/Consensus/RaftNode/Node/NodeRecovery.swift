package import LogFormat
package import LogIO
package import LogRecovery
import LogStorage
package import Raft

/// The state in which a cluster member would start from a data directory.
///
/// Creating this value only reads the directory. `NodeOpener`, `walinspect` and `recover-quorum`
/// all use it, so they reach the same verdict.
package struct NodeRecovery: Sendable {
  package private(set) var log: MemberLog
  let snapshots: SnapshotSelector<SnapshotFile>
  /// The findings for the log and the snapshots, with the actions that a member takes.
  package private(set) var findings: [Finding] = []
  /// The readable configuration entries after the snapshot, in index order.
  package private(set) var configurations: [ConfigurationEntry] = []
  /// The entries after the snapshot that must be fetched from peers.
  package private(set) var unreadable = RangeSet<LogIndex>()
  /// The unreadable entries that need no peer after all, because only compacted entries of their
  /// batch are corrupt.
  private var rebuildable = RangeSet<LogIndex>()
  /// The unreadable entries that are or may be configuration entries.
  package private(set) var unknownConfigurations = RangeSet<LogIndex>()
  /// The reason that the node must not start, which is set if it needs peers and has none.
  package private(set) var refusal: LogError?

  /// The newest valid snapshot.
  package var snapshot: SnapshotFile? { snapshots.newest }

  /// The entries that the snapshot retains, if the log does not reach the snapshot. This is normal
  /// for a member that was catching up, and the leader sends the remaining entries.
  package var incompleteRetainedRange: ClosedRange<LogIndex>? {
    guard let position = snapshot?.info.position, log.boundary.index < position.index,
      !log.terms.contains(position)
    else { return nil }
    return log.boundary.index + 1...position.index
  }

  /// Whether the node has not received any data yet.
  package var isEmpty: Bool { snapshot == nil && log.terms.lastIndex == 0 && lossRecord == nil }

  /// The loss record with which the node would start.
  package var lossRecord: LossRecord? {
    log.loss?.merged(with: log.vote.lossRecord) ?? log.vote.lossRecord
  }

  /// The latest readable configuration, which is empty if there is none.
  package var configuration: Configuration {
    (configurations.last ?? snapshot?.info.configuration)?.configuration ?? Configuration()
  }

  /// Examines the directory of a cluster member. See `MemberLog` for `fallbackVote`.
  ///
  /// - Throws: `LogError` if the node cannot start even with healthy peers: its hard state is lost,
  ///   or a file is inaccessible, has an unsupported format or belongs to another cluster.
  package init(
    _ diagnosis: Diagnosis, in directory: any StorageDirectory, fallbackVote: VoteFile? = nil
  ) throws(LogError) {
    do {
      snapshots = try SnapshotSelector(
        group: fallbackVote?.group ?? Self.group(of: diagnosis), in: directory,
        decode: SnapshotFile.init)
      let position = snapshots.newest?.info.position ?? LogPosition()
      log = try MemberLog(
        diagnosis, snapshot: position, boundary: snapshots.newest?.info.boundary ?? position,
        in: directory, fallbackVote: fallbackVote)
      // A log that does not contain the snapshot's last entry has no valid entries after it.
      if log.terms.contains(position) {
        for segment in log.sources { try read(segment, after: position.index, in: directory) }
      }
    } catch {
      throw LogError(wrapping: error)
    }
    // Only the vote files show whether the damaged tail has promoted a learner.
    if isSoleVoter, log.vote.isSoleVoter, incompleteRetainedRange == nil {
      log.acceptAmbiguousTail()
    }
    collectFindings()
    refuseIfPeersAreNeeded(directory.path)
  }

  /// Returns the group ID of a member's directory, which survives in a manifest or a vote file.
  static func group(of diagnosis: Diagnosis) throws(LogError) -> UID {
    let evidence = diagnosis.evidence
    if let group = evidence.manifest?.state.group ?? evidence.vote?.group { return group }
    let fatal = diagnosis.findings.filter(\.preventsMemberOpen)
    throw fatal.isEmpty
      ? LogError(voteLostIn: diagnosis) : LogError(blockedBy: fatal, path: evidence.path)
  }

  /// Finds the configurations and the unreadable entries among a segment's entries after `index`.
  private mutating func read(
    _ segment: SegmentRecord, after index: LogIndex, in directory: any StorageDirectory
  ) throws {
    let first = max(segment.firstIndex, index + 1)
    guard let end = segment.end, first <= end.index else { return }
    unreadable.insert(contentsOf: first..<end.index + 1)
    unknownConfigurations.insert(contentsOf: first..<end.index + 1)
    guard log.diagnosis.evidence.files.contains(where: { $0.name == segment.fileName }) else {
      return
    }
    let file = try directory.open(segment.fileName, .read)
    var frames = try SurvivingFrames(
      file, header: segment.header(group: log.vote.group), limit: end.offset)
    while let item = try frames.next() {
      // Comparing terms excludes the entries that a later frame truncated.
      guard let batch = item.batch,
        let stored = log.terms.entries(
          of: batch, from: max(first, batch.header.firstIndex + LogIndex(item.frame.skip)),
          through: end.index)
      else { continue }
      if item.isIntact {
        unreadable.remove(contentsOf: Range(stored.indices))
        configurations += try stored.configurations().filter {
          unknownConfigurations.contains($0.index)
        }
      } else if try batch.rows().contains(where: { $0.kind == .configuration }) {
        continue
      } else if batch.header.firstIndex < log.terms.firstIndex,
        case let needed = log.terms.firstIndex...stored.indices.upperBound,
        batch.intactEntries(in: needed).count == needed.count
      {
        rebuildable.insert(contentsOf: Range(stored.indices))
      }
      unknownConfigurations.remove(contentsOf: Range(stored.indices))
    }
    configurations.sort { $0.index < $1.index }
  }

  /// The size of the cluster according to the watermark file, or 0 if it is unknown.
  private var recordedMemberCount: UInt32 {
    log.diagnosis.evidence.watermark.record?.memberCount ?? 0
  }

  /// Whether this node forms a quorum by itself in every configuration that may be in effect.
  private var isSoleVoter: Bool {
    // Without a recorded member count, the damaged tail may have added members.
    guard unknownConfigurations.isEmpty, recordedMemberCount > 0,
      recordedMemberCount <= configuration.members.count
    else {
      return false
    }
    let current = history[(history.lastIndex { $0.index <= hintedCommit } ?? 0)...]
    return !current.isEmpty && current.allSatisfy(isQuorum)
  }

  /// The last entry that the directory shows to be committed once it has been synced.
  ///
  /// No leader can be elected without the log of a node that is a quorum by itself.
  package var committedIndex: LogIndex {
    let known = max(hintedCommit, snapshot?.info.position.index ?? 0)
    guard let sole = history.lastIndex(where: isQuorum) else { return known }
    let unknown = unknownConfigurations.ranges.first { $0.upperBound > history[sole].index }
    let ends = [history[(sole + 1)...].first?.index, unknown?.lowerBound, log.terms.lastIndex + 1]
    return max(known, ends.compactMap(\.self).min()! - 1)
  }

  /// The commit hint, if the log has that entry and therefore all earlier ones (Log Matching).
  package var hintedCommit: LogIndex {
    let hint = log.diagnosis.evidence.watermark.record?.commit ?? LogPosition()
    return log.terms.contains(hint) ? hint.index : 0
  }

  private var history: [ConfigurationEntry] {
    [snapshot?.info.configuration].compactMap(\.self) + configurations
  }

  private func isQuorum(in entry: ConfigurationEntry) -> Bool {
    let members = entry.configuration
    return members.quorum.voteResult {
      members[$0]?.incarnation == log.vote.incarnation ? true : nil
    }
      == .won
  }

  private mutating func collectFindings() {
    findings = log.diagnosis.findings
    if log.isRebuilt {
      // These verdicts depend on the old manifest. Drop them for files that the rebuilt log keeps.
      let kept = Set(log.sources.map(\.fileName))
      let obsolete: [Verdict] = [.ambiguousTail, .dataAfterClose, .orphan, .unsealed]
      findings.removeAll { kept.contains($0.file) && obsolete.contains($0.verdict) }
    }
    findings += snapshots.findings
    if log.isSnapshotMissing, let state = log.diagnosis.evidence.manifest?.state {
      findings.append(
        Finding(
          deciding: .snapshot(isMissing: true), file: "snapshot-*",
          firstIndex: (snapshot?.info.position.index ?? 0) + 1, lastIndex: state.previousIndex,
          detail: "these entries were compacted, and no valid snapshot covers them"))
    } else if configuration.members.isEmpty, recordedMemberCount > 0 || log.vote.isSoleVoter {
      findings.append(
        Finding(
          deciding: .snapshot(isMissing: true), file: SnapshotName(index: 0, term: 0).description,
          detail: "no valid snapshot file was found, and no entry records the cluster membership"))
    }
  }

  /// Sets `refusal` if the node is the only member and cannot recover by itself. The directory then
  /// stays unchanged, so that an operator can still put back the original files.
  private mutating func refuseIfPeersAreNeeded(_ path: String) {
    let members = configuration.members
    // After a loss, the readable configuration may predate the addition of other members.
    let mayBeOutdated = lossRecord != nil || !unknownConfigurations.isEmpty || members.isEmpty
    let commit = log.diagnosis.evidence.watermark.record?.commit.index ?? 0
    let isCountNewer = (configurations.last?.index ?? snapshot?.info.position.index ?? 0) < commit
    let isAlone =
      mayBeOutdated
      ? recordedMemberCount == 1 && (members.count <= 1 || isCountNewer)
      : members.map(\.incarnation) == [log.vote.incarnation]
    // Learners can supply single entries, but after a loss only a leader could help.
    let hasLoss = lossRecord != nil || members.isEmpty && unknownConfigurations.isEmpty
    guard isAlone || log.vote.isSoleVoter && hasLoss,
      mayBeOutdated || !unreadable.isSubset(of: rebuildable) || incompleteRetainedRange != nil
    else {
      let action =
        log.loss == nil
        ? "the node starts and rebuilds this file with entries from its peers"
        : "the node saves the unusable data in quarantine/, writes a loss record and catches up "
          + "from the leader"
      for i in findings.indices where findings[i].verdict.preventsOpen {
        findings[i].action = action
      }
      return
    }
    var problems = findings.filter { $0.verdict.severity >= .corrupt }.prefix(3).map(\.description)
    if let range = unreadable.subtracting(rebuildable).ranges.first,
      let segment = log.sources.last(where: { $0.firstIndex <= range.lowerBound })
    {
      problems.append(
        "\(RangeFormat.entries(range.lowerBound, range.upperBound - 1)) in \(segment.fileName) cannot be read"
      )
    }
    if let range = incompleteRetainedRange {
      problems.append(
        "the snapshot retains \(Loss(range)), but the log does not reach the snapshot")
    }
    if lossRecord != nil {
      problems.append("acknowledged entries after index \(log.terms.lastIndex) may be lost")
    }
    let alternative =
      log.isSnapshotMissing
      ? "restore a backup"
      : "run `raftlog recover-quorum --data \(path)` to continue with the remaining data"
    refusal = LogError(
      .corrupt,
      "cannot open \(path): \(problems.joined(separator: "; ")). The cluster has no other voter to "
        + "repair it from, and the directory was not modified. Put back the original files if "
        + "they still exist (not older copies), or \(alternative)"
        + (isAlone
          ? "" : ". If a learner has writes that this node has lost, recover from that instead")
        + ". If this is an old copy, and other voters have joined since, replace it instead",
      findings: findings.filter { $0.severity >= .corrupt })
  }
}

extension StoredBatch {
  /// Decodes the configuration entries at `indices`.
  func configurations() throws(FormatError) -> [ConfigurationEntry] {
    var entries: [ConfigurationEntry] = []
    for (i, row) in try batch.rows().enumerated() where row.kind == .configuration {
      let index = batch.header.firstIndex + LogIndex(i)
      guard indices.contains(index) else { continue }
      let entry = try batch.entries(in: index...index)[0]
      entries.append(
        ConfigurationEntry(
          index: index, configuration: try Configuration(decoding: entry.payload.span)))
    }
    return entries
  }
}
