// SnapshotCheck: a snapshot in the directory of a group's member, and what is wrong with it.
//
// What must always hold: one that a running node removed while it was read is not taken for damage.

import LogBuffers
import LogFormat
import LogIO
import LogRecovery
import RaftLogToolSupport

struct SnapshotCheck {
  /// What is wrong with a snapshot.
  struct Fault {
    let reason: String
    let severity: Verdict.Severity
  }

  let name: SnapshotName
  let bytes: Int
  /// As far as the file was read; nil for nothing.
  fileprivate(set) var fault: Fault?
  /// A sound one that stands in for this one.
  fileprivate(set) var spare: SnapshotName?

  /// What a node does about it that is started.
  private var action: String {
    if fault?.severity == .refused {
      return "the node does not start with it: use the program that wrote it, or move it away"
    }
    return spare.map { "a node that is started begins with \($0)" }
      ?? "no other one stands in for it, and the node does not start: replace this member"
  }

  /// What there is to say of a damaged one; nil for one that is whole.
  var line: String? {
    fault.map { TextFormat.escaped("damaged snapshot: \(name): \($0.reason); \(action)") }
  }

  func json(format: String) -> JSONWriter? {
    guard let fault else { return nil }
    var json = JSONWriter(format: format)
    json.field("type", "snapshot")
    json.field("file", name.description)
    json.field("severity", ExitStatus(fault.severity).word)
    json.field("detail", fault.reason)
    json.field("action", action)
    return json
  }
}

extension Inspection {
  /// The snapshots beside the log, the newest first.
  ///
  /// - Parameter isDeep: true to read all of them, and not only where they begin and end.
  func snapshots(isDeep: Bool) -> [SnapshotCheck] {
    guard !isDetached else { return [] }
    let files = evidence.files.filter(\.isRegular).compactMap { file in
      SnapshotName(file.name).map { (name: $0, bytes: file.size) }
    }
    let line = ProgressLine("reading snapshots")
    let total = files.reduce(0) { $0 + $1.bytes }
    var done = 0
    var looks: [SnapshotCheck] = []
    for file in files.sorted(by: { $0.name > $1.name }) {
      do {
        let content = try SnapshotContent(
          file.name.description, group: manifest?.group, in: directory)
        guard content.header.name == file.name else {
          throw FormatError(.inconsistent, "it says that it is \(content.header.name)")
        }
        var state = content.state
        while isDeep, let block = try state.next() {
          done += block.count
          line.show(min(done, total), of: total)
        }
        looks.append(SnapshotCheck(name: file.name, bytes: file.bytes))
      } catch let error as StorageError where error.isNotFound {
        continue
      } catch {
        let fault = SnapshotCheck.Fault(error)
        looks.append(SnapshotCheck(name: file.name, bytes: file.bytes, fault: fault))
      }
    }
    return spared(looks)
  }

  /// Where the log goes on from another one, a damaged one is passed over; not what another program or group wrote.
  private func spared(_ looks: [SnapshotCheck]) -> [SnapshotCheck] {
    let first = manifest?.firstIndex ?? 1
    let spare = looks.first { $0.fault == nil && $0.name.index + 1 >= first }?.name
    guard let spare else { return looks }
    return looks.map { look in
      var look = look
      guard let fault = look.fault, fault.severity != .refused else { return look }
      look.spare = spare
      let severity = fault.severity == .damaged ? .recoverable : fault.severity
      look.fault = SnapshotCheck.Fault(reason: fault.reason, severity: severity)
      return look
    }
  }
}

extension SnapshotCheck.Fault {
  fileprivate init(_ error: any Error) {
    switch error {
    case let error as FormatError:
      let isOurs = error.code != .unsupported && error.code != .foreign
      self.init(reason: error.message, severity: isOurs ? .damaged : .refused)
    default: self.init(reason: "\(error)", severity: .inputOutput)
    }
  }
}
