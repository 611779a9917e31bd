package import LogFormat
import Raft
import RaftLog

/// A node's status as named values in display order. The server writes them for `RAFT STATUS` and
/// `INFO`, and the administrative commands parse them.
///
/// Each field is a line `name:value`. A member or a damaged file is one field, whose value has the
/// form `name=value,name=value`. Values stay text, because the node may be of another release.
package struct StatusFields: Sendable {
  private(set) var pairs: [(name: String, value: String)] = []

  package subscript(name: String) -> String? { pairs.first { $0.name == name }?.value }

  // MARK: Writing

  /// The reply to `RAFT STATUS`.
  var text: String { pairs.map { "\($0):\($1)\r\n" }.joined() }

  /// Creates the fields that `INFO` shows.
  init(_ status: Status) {
    add("id", status.id)
    add("role", status.role.rawValue)
    add("term", status.term)
    add("leader", status.leader)
    add("commit", status.commit)
    add("applied", status.applied)
    add("first", status.compacted + 1)
    add("last", status.last.index)
    add("durable", status.durable)
    add("intact", yes: status.lossRecord == nil && !status.lacksRetainedEntries)
    add("snapshot", status.snapshot?.index ?? 0)
    add("active_version", status.activeVersion)
    add("members", status.members.count)
    add("client", status.clientAddresses[status.id])
    add("leader_client", status.leader.flatMap { status.clientAddresses[$0] })
    for member in status.members {
      var fields = ["address=\(member.address)", "suffrage=\(member.suffrage)"]
      if let peer = status.peers.first(where: { $0.id == member.id }) {
        fields += ["state=\(peer.state.rawValue)", "match=\(peer.match)"]
        fields.append("lag=\(status.last.index - min(peer.match, status.last.index))")
        fields.append("responsive=\(peer.isResponsive ? "yes" : "no")")
        fields.append("applied=\(peer.applied)")
        if let file = peer.transfer { fields.append("file=\(file.received)/\(file.bytes)") }
      }
      if let client = status.clientAddresses[member.id] { fields.append("client=\(client)") }
      if let version = status.supportedVersions[member.id] { fields.append("version=\(version)") }
      add("member\(member.id)", fields.joined(separator: ","))
    }
  }

  /// Creates the fields of `RAFT STATUS`. `storage` must not be older than `status`, so that its
  /// epochs cover the applied entries.
  init(_ status: Status, _ storage: StorageStatus, _ readiness: Readiness, isMemoryFull: Bool) {
    self.init(status)
    add("ready", yes: readiness.isReady)
    if let reason = readiness.reason {
      add("reason", reason)
      add("detail", readiness.message)
    }
    add("cluster", storage.group)
    let epochs = storage.epochs.epochs.map { "\($0.firstIndex)=\(String($0.id, radix: 16))" }
    add("epochs", epochs.isEmpty ? nil : epochs.joined(separator: ","))
    add("memory_full", yes: isMemoryFull)
    add("disk_full", yes: storage.isDiskFull)
    if let capacity = storage.capacityBytes, let threshold = storage.thresholdBytes {
      add("space_capacity", capacity)
      add("space_live", storage.liveBytes)
      add("space_threshold", threshold)
    }
    add("unrepaired", storage.unrepairedFileCount)
    if !status.differingReplicas.isEmpty {
      add("differing", status.differingReplicas.map(String.init).joined(separator: ","))
    }
    if !status.comparisonIDs.isEmpty {
      add("comparisons", status.comparisonIDs.map { String($0, radix: 16) }.joined(separator: ","))
    }
    for (i, file) in storage.damagedFiles.enumerated() {
      add(
        "damage\(i)",
        "file=\(file.name),state=\(file.state.rawValue),entries=\(file.entries),fault=\(file.fault)"
      )
    }
    guard let archive = storage.archive else { return }
    add("archive_first", archive.restorePoints?.lowerBound)
    add("archive_last", archive.restorePoints?.upperBound)
    add("archive_gaps", archive.gapCount)
    add("archive_lag_entries", archive.lagEntries)
    add("archive_lag_seconds", archive.lag.components.seconds)
    if let error = archive.error {
      add("archive_error", String(error.map { $0.isNewline ? " " : $0 }))
    }
  }

  private mutating func add(_ name: String, _ value: (some CustomStringConvertible)?) {
    pairs.append((name, value?.description ?? "none"))
  }

  private mutating func add(_ name: String, yes: Bool) { add(name, yes ? "yes" : "no") }

  // MARK: Parsing

  package init(parsing text: String) { self.init(text.split(separator: "\r\n"), separator: ":") }

  private init(_ fields: [Substring], separator: Character) {
    let parts = fields.map { $0.split(separator: separator, maxSplits: 1) }
    pairs = parts.filter { $0.count == 2 }.map { (String($0[0]), String($0[1])) }
  }

  /// The members in the order of their IDs. All have `address` and `suffrage`. On the leader, the
  /// others also have `state`, `match`, `lag` (in entries), `responsive` and `applied`.
  package var members: [(id: NodeID, fields: StatusFields)] {
    numbered("member", fieldsMax: .max).map { (id: $0, fields: $1) }
  }

  /// The damaged files. Their fourth and last field, `fault`, may contain commas.
  package var damagedFiles: [StatusFields] { numbered("damage", fieldsMax: 4).map(\.1) }

  /// Parses the values of the fields whose name is `prefix` followed by a number.
  private func numbered(_ prefix: String, fieldsMax: Int) -> [(UInt64, StatusFields)] {
    pairs.compactMap { name, value -> (UInt64, StatusFields)? in
      guard name.hasPrefix(prefix), let number = UInt64(name.dropFirst(prefix.count)) else {
        return nil
      }
      let fields = value.split(separator: ",", maxSplits: fieldsMax - 1)
      return (number, StatusFields(fields, separator: "="))
    }
    .sorted { $0.0 < $1.0 }
  }
}
