import RaftClusterTools
import RaftLogToolSupport

/// The state of the cluster while client throughput is measured.
///
/// The cases run in declaration order: `catchUp` restarts the node that `followerDown` killed.
enum Condition: String, CaseIterable {
  case undisturbed
  /// One of the two followers has been killed.
  case away
  /// The follower has restarted and is receiving the entries that it missed.
  case returning
  /// The nodes repeatedly write snapshots of a 32 MiB state machine.
  case snapshots

  var name: String {
    switch self {
    case .undisturbed: "normal operation"
    case .away: "follower down"
    case .returning: "follower catching up"
    case .snapshots: "writing 32 MiB snapshots"
    }
  }
}

/// Measures how a follower outage, catch-up and snapshots affect clients.
///
/// Each sample is compared with the sample of normal operation from the same round.
struct ConditionsBench {
  let workspace: Workspace
  let rounds: Int
  let seconds: Double

  private static let clients = 64
  private static let load = Load(bytes: 256)
  /// The data written while the follower is down. Catching up on it should last for a full sample.
  private static let (lackingBytes, lackingValueBytes) = (512 << 20, 64 << 10)

  func measure(_ report: Report) throws -> [ConditionRow] {
    report.progress("starting two clusters")
    // Disable automatic snapshots so that the follower catches up from the log.
    let cluster = try DaemonGroup(in: workspace.file("group"), options: ["--snapshot-every", "off"])
    defer { try? cluster.end() }
    let snapshotting = try DaemonGroup(in: workspace.file("busy"), options: ["--snapshot-entries", "1000"])
    defer { try? snapshotting.end() }
    try fill(snapshotting)
    // Warm up, because the first segments are small and the connections are new.
    for cluster in [cluster, snapshotting] { _ = try serve(cluster) }
    var rows = Condition.allCases.map { ConditionRow(condition: $0) }
    for round in 1...rounds {
      for i in rows.indices {
        report.progress("round \(round) of \(rounds): \(rows[i].condition.name)")
        rows[i].add(try measure(rows[i].condition, cluster, snapshotting), beside: i == 0 ? nil : rows[0])
      }
    }
    return rows
  }

  private func measure(
    _ condition: Condition, _ cluster: DaemonGroup, _ snapshotting: DaemonGroup
  ) throws -> ClusterSlice {
    switch condition {
    case .undisturbed: return try serve(cluster)
    case .snapshots: return try serve(snapshotting)
    case .away:
      _ = try cluster.killFollower()
      let sample = try serve(cluster)
      try cluster.write(Self.lackingBytes, inValuesOf: Self.lackingValueBytes)
      return sample
    case .returning:
      let node = (1...cluster.group.count).first { cluster.group.process(of: $0) == nil }
      guard let node else { preconditionFailure("catch-up requires a stopped follower") }
      let last = try blocking { try await cluster.group.place(.last, of: cluster.group.leader()) }
      try cluster.group.start(node)
      let sample = try serve(cluster)
      try blocking { try await cluster.group.waits(for: node, toHave: last, .durable) }
      return sample
    }
  }

  private func serve(_ cluster: DaemonGroup) throws -> ClusterSlice {
    try cluster.serve(Self.clients, Self.load, for: UInt64(seconds * 1e9), withClients: true)
  }

  /// Stores 32 MiB of state under keys that the measured clients do not overwrite.
  private func fill(_ cluster: DaemonGroup) throws {
    let clients = 1024 + Self.clients
    // Retry, because a leader change on a busy host can fail some of the writes.
    for _ in 0..<5 {
      // All clients set their keys once, concurrently. This fits the 64 MiB proposal queue.
      let sample = try cluster.serve(clients, Load(bytes: 32 << 10), for: 0)
      if sample.answers == clients { return }
    }
    throw ChildError(reason: "the cluster is rejecting writes; check whether the disk is full")
  }
}

struct ConditionRow {
  let condition: Condition
  private(set) var row: ClusterRow
  /// The CPU nanoseconds per operation in the latest round, including the clients' CPU time.
  private var lastCost: Double?
  /// The throughput relative to normal operation, for each round.
  private(set) var ratios: [Double] = []
  /// The ratios to expect if total CPU utilization stays constant.
  ///
  /// Throughput is then inversely proportional to the CPU time per operation. A lower measured
  /// ratio indicates time spent waiting.
  private(set) var expected: [Double] = []

  init(condition: Condition) {
    self.condition = condition
    row = ClusterRow(name: condition.name, clients: 0)
  }

  mutating func add(_ sample: ClusterSlice, beside normal: ConditionRow?) {
    row.add(sample)
    lastCost = sample.cost
    guard let normal, let rate = normal.row.rates.last else { return }
    ratios.append(sample.answersPerSecond / max(rate, 1))
    if let normalCost = normal.lastCost, let cost = sample.cost {
      expected.append(normalCost / max(cost, 1))
    }
  }
}

extension ConditionRow: Reportable {
  static let columns = [
    Column("condition (64 clients)", 28, .left), Column("ops/s", 11), Column("min-max", 17),
    Column("p99 us", 9), Column("CPU us", 8), Column("ratio", 14), Column("min-max", 14),
    Column("by CPU", 8),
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
    line.field("ratio_by_cpu", expected.isEmpty ? nil : Samples.median(expected), places: 4)
  }
}
