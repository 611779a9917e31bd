import RESPServer
import RaftLogToolSupport

/// The table printed by `raftlog status`, with one row per node and the leader in bold.
struct StatusTable {
  private let nodes: [NodeStatusReport]

  init(_ nodes: [NodeStatusReport]) { self.nodes = nodes }

  var exitStatus: ExitStatus {
    let damagedFiles = nodes.flatMap { $0.fields?.damagedFiles ?? [] }
    if damagedFiles.contains(where: { $0["state"] == "unrepairable" }) { return .corrupt }
    if !differences.isEmpty { return .corrupt }
    if !nodes.splits().isEmpty { return .refused }
    let ready = nodes.filter { $0["ready"] == "yes" }
    guard ready.contains(where: \.isLeader) else { return .ioError }
    return ready.count { $0["archive_error"] == nil } == nodes.count ? .clean : .recoverable
  }

  /// Describes each distinct difference between replicas that the nodes report.
  private var differences: [String] {
    Set(nodes.compactMap { $0["differing"] }).sorted().map {
      "replicas differ (nodes: \($0)); rebuild the cluster from a correct node (see Backup.md)"
    }
  }

  private struct Column {
    let title: String
    /// One value per node.
    let cells: [String]

    var width: Int { cells.reduce(title.displayWidth) { max($0, $1.displayWidth) } }
  }

  private static let separator = "  "
  /// The columns to omit, in this order, while the table is too wide.
  private static let optionalTitles = ["FIRST", "LAST", "APPLIED"]
  private static let statusFields = [
    ("NODE", "id"), ("ROLE", "role"), ("READY", "ready"), ("TERM", "term"), ("FIRST", "first"),
    ("COMMIT", "commit"),
    ("APPLIED", "applied"), ("LAST", "last"), ("INTACT", "intact"),
  ]

  func lines(_ terminal: Terminal) -> [String] {
    let columns = visibleColumns(width: terminal.width)
    func row(_ cells: [String]) -> String {
      zip(cells, columns).map { $0.padded($1.width) }
        .joined(separator: Self.separator).withoutTrailingSpaces
    }
    var lines = [terminal.styled(row(columns.map(\.title)), .heading)]
    for (i, node) in nodes.enumerated() {
      if case .failure(let error) = node.result {
        let width = max(terminal.width - columns[0].width - Self.separator.count, 20)
        for (number, text) in TextFormat.wrapped("\(error)", width: width).enumerated() {
          lines.append(row([number == 0 ? node.address : "", text]))
        }
      } else {
        let line = row(columns.map { $0.cells[i] })
        lines.append(terminal.styled(line, node.isLeader ? .heading : .plain))
      }
    }
    let notes =
      (nodes.splits() + differences + nodes.flatMap(Self.problems)
      + nodes.flatMap(Self.archiveNotes))
      .flatMap { TextFormat.wrapped($0, width: terminal.width) }
      + nodes.flatMap(Self.damagedFiles)
    return notes.isEmpty ? lines : lines + [""] + notes
  }

  /// Describes why a node is not ready or rejects writes, and the members that do not respond to it
  /// as their leader.
  private static func problems(of node: NodeStatusReport) -> [String] {
    let silent = (node.fields?.members ?? []).filter { $0.fields["responsive"] == "no" }.map(\.id)
    let unready = node["reason"].map {
      ["node \(node["id"] ?? "-") is not ready (\($0)): \(node["detail"] ?? "")"]
    }
    let full = limits.filter { node[$0.field] == "yes" }.map {
      "node \(node["id"] ?? "-") \($0.note)"
    }
    return (unready ?? []) + full + silent.map { "node \($0) is not responding to the leader" }
  }

  /// Describes the archive as the leader sees it, and any node's failure to use it.
  private static func archiveNotes(of node: NodeStatusReport) -> [String] {
    let failure = node["archive_error"].map { ["node \(node["id"] ?? "-") cannot archive: \($0)"] }
    guard node.isLeader, let first = node["archive_first"],
      let last = node["archive_last"], let gaps = node["archive_gaps"],
      let entries = node["archive_lag_entries"], let seconds = node["archive_lag_seconds"]
    else { return failure ?? [] }
    let points = last == "none" ? "no known restore point" : "restorable from \(first) to \(last)"
    let earlier = gaps == "0" ? "" : "; earlier gaps: \(gaps)"
    let lag = "\(entries) \(entries == "1" ? "entry" : "entries"), \(seconds) s"
    return ["archive: \(points); lag: \(lag)\(earlier)"] + (failure ?? [])
  }

  /// The notes for the limits at which a node stays ready but rejects writes.
  private static let limits: [(field: String, note: String)] = [
    (
      "memory_full",
      "is over --maxmemory: writes that add data fail with OOM; delete data or raise the limit"
    ),
    (
      "disk_full",
      "has a full disk or log: writes that need its space fail with MISCONF; delete data, free "
        + "disk space or inodes, move quarantine/ away, or raise --log-max"
    ),
  ]

  private static func damagedFiles(of node: NodeStatusReport) -> [String] {
    (node.fields?.damagedFiles ?? []).map { file in
      let (name, state, fault) = (file["file"] ?? "-", file["state"] ?? "-", file["fault"] ?? "")
      let range =
        file["entries"].flatMap { $0 == "none" ? nil : ", \(describe(entries: $0))" } ?? ""
      let advice =
        state == "unrepairable"
        ? "; if no member has an intact copy, see `raftlog recover-quorum`" : ""
      return "node \(node["id"] ?? "-"): \(name) (\(state)\(range)): \(fault)\(advice)"
    }
  }

  /// Describes a range of the form `5-9` or `5-`.
  private static func describe(entries range: String) -> String {
    let bounds = range.split(separator: "-")
    if bounds.count == 1 { return "entries from \(bounds[0]) onward" }
    return bounds.count == 2 && bounds[0] == bounds[1] ? "entry \(bounds[0])" : "entries \(range)"
  }

  private func visibleColumns(width: Int) -> [Column] {
    let lastIndices = nodes.map { $0["last"].flatMap { UInt64($0) } }
    let highest = lastIndices.compactMap { $0 }.max() ?? 0
    let lags = lastIndices.map { last in last.map { "\(highest - $0)" } ?? "-" }
    var columns = [Column(title: "ADDRESS", cells: nodes.map(\.address))]
    for (title, field) in Self.statusFields {
      columns.append(Column(title: title, cells: nodes.map { $0[field] ?? "-" }))
    }
    columns.append(Column(title: "LAG", cells: lags))
    for title in Self.optionalTitles {
      let gaps = (columns.count - 1) * Self.separator.count
      if columns.map(\.width).reduce(gaps, +) <= width { break }
      columns.removeAll { $0.title == title }
    }
    return columns
  }
}
