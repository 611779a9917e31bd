// GroupTable: nodes as lines of a table, the leader marked.

import RaftLogToolSupport

struct GroupTable {
  private let nodes: [NodeAnswer]

  init(_ nodes: [NodeAnswer]) { self.nodes = nodes }

  var hasLeader: Bool { nodes.contains { $0["role"] == "leader" } }

  private static let columns: [(title: String, field: String)] = [
    ("NODE", "id"), ("ROLE", "role"), ("TERM", "term"), ("FIRST", "first"), ("COMMIT", "commit"),
    ("APPLIED", "applied"), ("LAST", "last"), ("WHOLE", "whole"),
  ]

  func lines(_ terminal: Terminal) -> [String] {
    let last = nodes.compactMap { $0["last"].flatMap { UInt64($0) } }.max() ?? 0
    var rows = [["ADDRESS"] + Self.columns.map(\.title) + ["BEHIND"]]
    for node in nodes {
      switch node.answer {
      case .success(let fields):
        let lag = fields["last"].flatMap { UInt64($0) }.map { "\(last - $0)" }
        rows.append([node.address] + Self.columns.map { fields[$0.field] ?? "-" } + [lag ?? "-"])
      case .failure: rows.append([node.address])
      }
    }
    let widths = rows[0].indices.map { column in
      rows.compactMap { $0.indices.contains(column) ? $0[column].count : nil }.max() ?? 0
    }
    return rows.enumerated().map { i, row in
      var line = zip(row, widths).map { $0.padded($1) }.joined(separator: "  ")
      if i > 0, case .failure(let error) = nodes[i - 1].answer { line += "  \(error)" }
      line = line.withoutTrailingSpaces
      let isLeader = i > 0 && nodes[i - 1]["role"] == "leader"
      return terminal.hasColour && (i == 0 || isLeader) ? "\u{1B}[1m\(line)\u{1B}[0m" : line
    }
  }
}
