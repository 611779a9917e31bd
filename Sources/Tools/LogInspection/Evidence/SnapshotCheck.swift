import LogBuffers
import LogFormat
import LogIO
import LogRecovery
import RaftLogToolSupport

/// The result of verifying one snapshot file in a data directory.
struct SnapshotCheck {
  let name: SnapshotName
  let bytes: Int
  /// The reason that the snapshot is unusable, or `nil` if the parts that were read are valid.
  var finding: Finding?
}

extension Inspection {
  /// Verifies the snapshots in the log directory and returns the results, newest first.
  ///
  /// Snapshots that a running node deletes during the check are skipped.
  ///
  /// - Parameter isDeep: Whether to verify every block instead of only the header and footer.
  func snapshots(isDeep: Bool) -> [SnapshotCheck] {
    guard !isDetached else { return [] }
    let files = evidence.files.filter(\.isRegular).compactMap { file in
      SnapshotName(file.name).map { (name: $0, bytes: file.size) }
    }
    let progress = ProgressLine("reading snapshots")
    let total = files.reduce(0) { $0 + $1.bytes }
    var done = 0
    var checks: [SnapshotCheck] = []
    for file in files.sorted(by: { $0.name > $1.name }) {
      do {
        let content = try SnapshotContent(
          file.name.description, group: manifest?.group, in: directory)
        guard content.header.name == file.name else {
          throw FormatError(
            .inconsistent, "the header identifies a different snapshot, \(content.header.name)")
        }
        var state = content.state
        while isDeep, let block = try state.next() {
          done += block.count
          progress.show(min(done, total), of: total)
        }
        checks.append(SnapshotCheck(name: file.name, bytes: file.bytes))
      } catch let error as StorageError where error.isNotFound {
        continue
      } catch {
        let finding = Finding(snapshot: file.name, error)
        checks.append(SnapshotCheck(name: file.name, bytes: file.bytes, finding: finding))
      }
    }
    return checks
  }
}

extension Finding {
  fileprivate init(snapshot name: SnapshotName, _ error: any Error) {
    let verdict: Verdict =
      switch error {
      case let error as FormatError where error.code == .unsupported: .unsupported
      case let error as FormatError where error.code == .foreign: .foreign
      case let error as StorageError where !error.isReadFailure: .inputOutput
      default: .corruptSnapshot
      }
    self.init(
      verdict, evidence: .snapshot(isMissing: false), file: name.description,
      detail: (error as? FormatError)?.message ?? "\(error)")
  }
}
