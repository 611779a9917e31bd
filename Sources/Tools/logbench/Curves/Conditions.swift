// Conditions: what clients notice when something else is going on in their group.
//
// What must always hold: the conditions take turns, and each round is held against its own undisturbed slice.
//
// The model: nodes and clients keep the processors of one machine as busy as before, so answers are fewer by as much as each
// takes more of these, whatever that is for. What it does not explain is waiting.

import RaftClusterTools
import RaftLogToolSupport

enum Condition: String, CaseIterable {
  case undisturbed
  /// One of three was killed.
  case away
  /// It is back, and is sent what it lacks.
  case returning
  /// The state machine's state, of 32 MiB, goes to the disk again and again.
  case snapshots

  var name: String {
    switch self {
    case .undisturbed: "nothing else is going on"
    case .away: "a follower is away"
    case .returning: "a follower catches up"
    case .snapshots: "32 MiB of state are saved"
    }
  }
}

struct ConditionsBench {
  let workspace: Workspace
  let rounds: Int
  let seconds: Double

  private static let clients = 64
  private static let load = Load(bytes: 256)
  /// What the follower lacks, in values of this size: enough for a slice.
  private static let (lackingBytes, lackingValueBytes) = (512 << 20, 64 << 10)

  func measure(_ report: Report) throws -> [ConditionRow] {
    report.progress("starting two groups")
    // The follower lacks entries, and not only a snapshot.
    let group = try DaemonGroup(in: workspace.file("group"), options: ["--snapshot-every", "off"])
    defer { try? group.end() }
    let busy = try DaemonGroup(in: workspace.file("busy"), options: ["--snapshot-entries", "1000"])
    defer { try? busy.end() }
    try fill(busy)
    // The first segments are small, and connections are new.
    for group in [group, busy] { _ = try serve(group) }
    var rows = Condition.allCases.map { ConditionRow(condition: $0) }
    for round in 1...rounds {
      for i in rows.indices {
        report.progress("round \(round) of \(rounds): \(rows[i].condition.name)")
        rows[i].add(try measure(rows[i].condition, group, busy), beside: i == 0 ? nil : rows[0])
      }
    }
    return rows
  }

  private func measure(
    _ condition: Condition, _ group: DaemonGroup, _ busy: DaemonGroup
  ) throws -> ClusterSlice {
    switch condition {
    case .undisturbed: return try serve(group)
    case .snapshots: return try serve(busy)
    case .away:
      _ = try group.killFollower()
      let slice = try serve(group)
      try group.write(Self.lackingBytes, inValuesOf: Self.lackingValueBytes)
      return slice
    case .returning:
      let node = (1...group.group.count).first { group.group.process(of: $0) == nil }
      guard let node else { preconditionFailure("nobody is away") }
      let last = try blocking { try await group.group.place(.last, of: group.group.leader()) }
      try group.group.start(node)
      let slice = try serve(group)
      try blocking { try await group.group.waits(for: node, toHave: last, .durable) }
      return slice
    }
  }

  private func serve(_ group: DaemonGroup) throws -> ClusterSlice {
    try group.serve(Self.clients, Self.load, for: UInt64(seconds * 1e9), withClients: true)
  }

  /// Gives it 32 MiB of state, beside the keys of those who are measured.
  private func fill(_ group: DaemonGroup) throws {
    let clients = 1024 + Self.clients
    // On a busy machine another node may lead in the middle of it.
    for _ in 0..<5 {
      // Each sets its key once, all at the same time: a node lets 64 MiB wait.
      let slice = try group.serve(clients, Load(bytes: 32 << 10), for: 0)
      if slice.answers == clients { return }
    }
    throw ChildError(reason: "the group takes no writes: see whether its disk is full")
  }
}

struct ConditionRow {
  let condition: Condition
  private(set) var row: ClusterRow
  /// Processor time of an answer in the last round, clients included.
  private var lastCost: Double?
  private(set) var ratios: [Double] = []
  /// What the model makes of them.
  private(set) var expected: [Double] = []

  init(condition: Condition) {
    self.condition = condition
    row = ClusterRow(name: condition.name, clients: 0)
  }

  mutating func add(_ slice: ClusterSlice, beside undisturbed: ConditionRow?) {
    row.add(slice)
    lastCost = slice.cost
    guard let undisturbed, let rate = undisturbed.row.rates.last else { return }
    ratios.append(slice.answersPerSecond / max(rate, 1))
    if let before = undisturbed.lastCost, let cost = slice.cost {
      expected.append(before / max(cost, 1))
    }
  }
}

extension ConditionRow: Reportable {
  static let columns = [
    Column("64 clients, while", 28, .left), Column("answers/s", 11), Column("min-max", 17),
    Column("p99 us", 9), Column("CPU us", 8), Column("to the first", 14), Column("min-max", 14),
    Column("model", 8),
  ]

  var cells: [String] {
    [
      condition.name, TextFormat.decimal(Samples.median(row.rates), 0), Text.range(row.rates, 0),
      row.p99.map { TextFormat.decimal($0, 0) } ?? "",
      row.cost.map { TextFormat.decimal($0, 1) } ?? "",
      ratios.isEmpty ? "" : TextFormat.decimal(Samples.median(ratios), 2), Text.range(ratios, 2),
      expected.isEmpty ? "" : TextFormat.decimal(Samples.median(expected), 2),
    ]
  }

  func write(to line: inout JSONWriter) {
    line.field("condition", condition.rawValue)
    line.field("ops_per_second", Samples.median(row.rates), places: 1)
    line.field("p99_us", row.p99, places: 1)
    line.field("cpu_us", row.cost, places: 2)
    line.field("ratios", ratios, places: 4)
    line.field("model", expected.isEmpty ? nil : Samples.median(expected), places: 4)
  }
}
