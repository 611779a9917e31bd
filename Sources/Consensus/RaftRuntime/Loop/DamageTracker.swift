import LogFormat
import LogRecovery
import RaftNode

/// Tracks each damaged file of a node from its detection to its repair.
///
/// Recovery and a later scrub can find the same damage. The tracker merges their reports, so that
/// the damage is logged and counted once.
struct DamageTracker {
  private static let listedFilesMax = 32

  /// The files that are still damaged, in the order of detection.
  private(set) var unrepaired: [DamagedFile] = []
  /// The findings of recovery whose files are in `unrepaired`.
  private(set) var pendingFindings: [Finding] = []
  /// The most recent repairs, newest first.
  private var repaired: [DamagedFile] = []

  /// The value of `StorageStatus.damagedFiles`.
  var listedFiles: [DamagedFile] { Array((unrepaired + repaired).prefix(Self.listedFilesMax)) }

  /// Records a finding of recovery, and returns whether it adds a damaged file.
  mutating func record(_ finding: Finding) -> Bool {
    switch finding.verdict {
    // These verdicts need no repair or are the normal result of a crash.
    case .clean, .uninitialized, .unusedSpace, .tornBody, .tornFrame, .tornMultiple, .tornEdit,
      .unsealed, .leftover, .orphan:
      return false
    default: break
    }
    pendingFindings.append(finding)
    let hasEntries = finding.rangeDescription != nil
    return record(
      DamagedFile(
        name: finding.file, fault: finding.failure.map { "\($0)" } ?? finding.detail,
        firstIndex: hasEntries ? finding.firstIndex : nil,
        lastIndex: hasEntries ? finding.lastIndex : nil))
  }

  /// Adds or updates a damaged file, and returns whether it was added.
  mutating func record(_ file: DamagedFile) -> Bool {
    guard let i = unrepaired.firstIndex(where: { $0.name == file.name }) else {
      unrepaired.append(file)
      return true
    }
    if file.firstIndex != nil { unrepaired[i] = file }
    return false
  }

  mutating func markUnrepairable(_ name: String) {
    guard let i = unrepaired.firstIndex(where: { $0.name == name }) else { return }
    unrepaired[i].state = .unrepairable
  }

  /// Records a repair, and returns whether the file was damaged until now.
  mutating func markRepaired(_ name: String) -> Bool {
    guard let i = unrepaired.firstIndex(where: { $0.name == name }) else { return false }
    pendingFindings.removeAll { $0.file == name }
    var file = unrepaired.remove(at: i)
    file.state = .repaired
    repaired = [file] + repaired.prefix(Self.listedFilesMax - 1)
    return true
  }
}
