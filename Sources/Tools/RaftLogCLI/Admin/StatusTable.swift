import RaftLogToolSupport

/// The table printed by `raftlog status`, with one row per node and the leader in bold.
struct StatusTable {
  private let nodes: [NodeStatusReport]

  init(_ nodes: [NodeStatusReport]) { self.nodes = nodes }

  var hasLeader: Bool { nodes.contains { $0["role"] == "leader" } }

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
    ("NODE", "id"), ("ROLE", "role"), ("TERM", "term"), ("FIRST", "first"), ("COMMIT", "commit"),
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
        lines.append(terminal.styled(line, node["role"] == "leader" ? .heading : .plain))
      }
    }
    let damage = nodes.flatMap(Self.damagedFiles)
    return damage.isEmpty ? lines : lines + [""] + damage
  }

  /// Describes each file in the fields `damage0`, `damage1` and so on.
  private static func damagedFiles(of node: NodeStatusReport) -> [String] {
    var lines: [String] = []
    while let field = node["damage\(lines.count)"] {
      let values = field.split(separator: ",", maxSplits: 3).map {
        $0.drop { $0 != "=" }.dropFirst()
      }
      guard values.count == 4 else { break }
      let (file, state, entries, fault) = (values[0], values[1], values[2], values[3])
      let range = entries == "none" ? "" : ", \(describe(entries: entries))"
      let advice =
        state == "unrepairable"
        ? "; if no member has an intact copy, see `raftlog recover-quorum`" : ""
      lines.append("node \(node["id"] ?? "-"): \(file) (\(state)\(range)): \(fault)\(advice)")
    }
    return lines
  }

  /// Describes a range of the form `5-9` or `5-`.
  private static func describe(entries range: Substring) -> String {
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
