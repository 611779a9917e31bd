import LogFormat
import LogRecovery
import Raft
import RaftNode

/// The entries that a member needs, but has in neither its newest valid snapshot nor its log.
struct SnapshotGap {
  /// The compacted entries that the snapshot does not cover, or that it retains. A member compacts
  /// the latter to make room for the leader's snapshot.
  private(set) var findings: [Finding]
  /// The entries that the snapshot retains, if the member has yet to receive some of them. That is
  /// no damage, but the directory is not a complete copy.
  let unreceived: Loss?
  private let snapshot: SnapshotName?

  /// Returns `nil` if nothing is missing.
  init?(_ recovery: NodeRecovery) {
    findings = recovery.findings.filter { $0.verdict == .snapshotLost }
    (unreceived, snapshot) = (
      recovery.incompleteRetainedRange.map { Loss($0) }, recovery.snapshot?.info.name
    )
    if let info = recovery.snapshot?.info,
      let compacted = recovery.log.diagnosis.evidence.manifest?.state.previousIndex,
      case let last = min(compacted, info.position.index), info.boundary.index < last
    {
      findings.append(
        Finding(
          deciding: .snapshot(isMissing: true), file: info.name.description,
          firstIndex: info.boundary.index + 1, lastIndex: last,
          detail: "the snapshot retains these entries, but the node has compacted them"))
    }
    if findings.isEmpty, unreceived == nil { return nil }
  }

  /// Examines a running member.
  ///
  /// A snapshot can be newer than the scan of the log, so a gap counts only if a later scan finds one
  /// beside the same snapshot. A recovery that fails has met damage that the scan reports, or a file
  /// that the member has just deleted.
  init?(live scan: StableScan) throws {
    var suspect: SnapshotGap?
    for attempt in 1...4 {
      let scan = attempt == 1 ? scan : try StableScan(scan.retainingDirectory)
      guard let recovery = try? NodeRecovery(scan.confirmed, in: scan.retainingDirectory) else {
        continue
      }
      guard let gap = SnapshotGap(recovery) else { return nil }
      if let suspect, suspect.snapshot == gap.snapshot {
        self = gap
        return
      }
      suspect = gap
    }
    return nil
  }

  var note: InspectionNote? {
    guard let unreceived, let snapshot else { return nil }
    return InspectionNote(
      file: snapshot.description,
      detail: "the snapshot retains \(unreceived), and the node has yet to receive some of them")
  }
}
