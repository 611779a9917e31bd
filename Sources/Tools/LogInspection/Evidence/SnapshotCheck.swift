import LogBuffers
import LogFormat
import LogIO
import LogRecovery
import RaftLogToolSupport

/// The result of verifying one snapshot file in a node's data directory.
struct SnapshotCheck {
  /// The reason that a snapshot is unusable.
  struct Fault {
    let reason: String
    let severity: Verdict.Severity
  }

  let name: SnapshotName
  let bytes: Int
  /// The fault, or `nil` if the parts of the file that were read are valid.
  fileprivate(set) var fault: Fault?
  /// The valid snapshot that the node would load instead, or `nil` if this snapshot is valid or has
  /// no fallback.
  fileprivate(set) var fallback: SnapshotName?

  /// Describes how the fault affects the next start of the node.
  private var action: String {
    if fault?.severity == .refused {
      return "the node will not start; use the version that wrote the file, or move the file away"
    }
    return fallback.map { "the node will fall back to \($0) at startup" }
      ?? "there is no fallback snapshot, so the node will not start; replace this member"
  }

  /// A one-line report of the fault, or `nil` if the snapshot is valid.
  var line: String? {
    fault.map { TextFormat.escaped("unusable snapshot: \(name): \($0.reason); \(action)") }
  }

  func json(format: String) -> JSONWriter? {
    guard let fault else { return nil }
    var json = JSONWriter(format: format)
    json.field("type", "snapshot")
    json.field("file", name.description)
    json.field("severity", ExitStatus(fault.severity).label)
    json.field("detail", fault.reason)
    json.field("action", action)
    return json
  }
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
        let fault = SnapshotCheck.Fault(error)
        checks.append(SnapshotCheck(name: file.name, bytes: file.bytes, fault: fault))
      }
    }
    return assigningFallbacks(checks)
  }

  /// Returns `checks` with `fallback` set on the unusable snapshots, if a fallback exists. The
  /// severity of a corrupt snapshot that has a fallback is lowered to `recoverable`.
  ///
  /// The fallback is the newest valid snapshot from which the log continues without a gap. A
  /// snapshot from a newer version or another cluster gets no fallback, because it prevents the
  /// node from starting.
  private func assigningFallbacks(_ checks: [SnapshotCheck]) -> [SnapshotCheck] {
    let first = manifest?.firstIndex ?? 1
    let fallback = checks.first { $0.fault == nil && $0.name.index + 1 >= first }?.name
    guard let fallback else { return checks }
    return checks.map { check in
      var check = check
      guard let fault = check.fault, fault.severity != .refused else { return check }
      check.fallback = fallback
      let severity = fault.severity == .corrupt ? .recoverable : fault.severity
      check.fault = SnapshotCheck.Fault(reason: fault.reason, severity: severity)
      return check
    }
  }
}

extension SnapshotCheck.Fault {
  fileprivate init(_ error: any Error) {
    switch error {
    case let error as FormatError:
      let isCorruption = error.code != .unsupported && error.code != .foreign
      self.init(reason: error.message, severity: isCorruption ? .corrupt : .refused)
    default: self.init(reason: "\(error)", severity: .inputOutput)
    }
  }
}
