import LogFormat
import LogIO
import LogRecovery
import Raft
import RaftNode

/// The entries that a member needs, but has in neither its newest valid snapshot nor its log.
struct SnapshotGap {
  /// The compacted entries that the snapshot does not cover, or that it retains. A member compacts
  /// the latter to make room for the leader's snapshot.
  private(set) var findings: [Finding] = []
  /// The entries that the snapshot retains, if the member has yet to receive some of them. That is
  /// no damage, but the directory is not a complete copy.
  private(set) var unreceived: Loss?
  /// Why the member's recovery could not be planned, so that any entry may be missing.
  private(set) var failure: LogError?
  private var snapshot: SnapshotName?

  /// Returns `nil` if nothing is missing.
  init?(_ recovery: NodeRecovery) {
    findings = recovery.findings.filter { $0.verdict == .snapshotLost }
    unreceived = recovery.incompleteRetainedRange.map { Loss($0) }
    snapshot = recovery.snapshot?.info.name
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

  /// Examines a member that may be running. The result describes the last scan.
  ///
  /// A snapshot can be newer than the scan of the log, or be deleted before it is read. A gap
  /// therefore counts only if the next scan finds one beside the same snapshot, or fails alike.
  init?(in first: StableScan, rescan: () throws -> StableScan) throws {
    var suspect: SnapshotGap?
    for attempt in 1...8 {
      let scan = attempt == 1 ? first : try rescan()
      do {
        let recovery = try NodeRecovery(scan.confirmed, in: scan.retainingDirectory)
        guard let gap = SnapshotGap(recovery) else { return nil }
        self = gap
      } catch {
        self = SnapshotGap(failure: error)
      }
      if let suspect, suspect.snapshot == snapshot, suspect.failure?.message == failure?.message {
        return
      }
      suspect = self
    }
    let path = first.retainingDirectory.path
    throw LogError(.trimmed, "\(path): the node replaces snapshots too fast for a scan; read again")
  }

  private init(failure: LogError) { self.failure = failure }

  var note: InspectionNote? {
    guard let unreceived, let snapshot else { return nil }
    return InspectionNote(
      file: snapshot.description,
      detail: "the snapshot retains \(unreceived), and the node has yet to receive some of them")
  }
}
