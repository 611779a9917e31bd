import RaftClusterTools
import RaftLogToolSupport

/// The state of the cluster while client throughput is measured.
///
/// The cases run in declaration order: `catchUp` restarts the node that `followerDown` killed.
enum ClusterCondition: String, CaseIterable {
  case normal
  /// One of the two followers has been killed.
  case followerDown
  /// The follower has restarted and is receiving the entries that it missed.
  case catchUp
  /// The nodes repeatedly write snapshots of a 32 MiB state machine.
  case snapshots

  var name: String {
    switch self {
    case .normal: "normal operation"
    case .followerDown: "follower down"
    case .catchUp: "follower catching up"
    case .snapshots: "writing 32 MiB snapshots"
    }
  }
}

/// Measures how a follower outage, catch-up and snapshots affect clients.
///
/// Each sample is compared with the sample of normal operation from the same round.
struct ConditionsBenchmark {
  let workspace: Workspace
  let rounds: Int
  let seconds: Double

  private static let clients = 64
  private static let load = ClientLoad(bytes: 256)
  /// The total bytes to write while the follower is down, and the size of each value. The total is
  /// chosen so that catch-up lasts for an entire sample.
  private static let (backlogBytes, backlogValueBytes) = (512 << 20, 64 << 10)

  func measure(_ report: Report) throws -> [ConditionRow] {
    report.progress("starting two clusters")
    // Disable automatic snapshots so that the follower catches up from the log.
    let cluster = try DaemonCluster(
      in: workspace.freshPath("group"), options: ["--snapshot-every", "off"])
    defer { try? cluster.shutdown() }
    let snapshotting = try DaemonCluster(
      in: workspace.freshPath("busy"), options: ["--snapshot-entries", "1000"])
    defer { try? snapshotting.shutdown() }
    try fill(snapshotting)
    // Warm up, because the first segments are small and the connections are new.
    for cluster in [cluster, snapshotting] { _ = try runClients(cluster) }
    var rows = ClusterCondition.allCases.map { ConditionRow(condition: $0) }
    for round in 1...rounds {
      for i in rows.indices {
        report.progress("round \(round) of \(rounds): \(rows[i].condition.name)")
        rows[i].add(
          try measure(rows[i].condition, cluster, snapshotting), relativeTo: i == 0 ? nil : rows[0])
      }
    }
    return rows
  }

  private func measure(
    _ condition: ClusterCondition, _ cluster: DaemonCluster, _ snapshotting: DaemonCluster
  ) throws -> ClusterSample {
    switch condition {
    case .normal: return try runClients(cluster)
    case .snapshots: return try runClients(snapshotting)
    case .followerDown:
      _ = try cluster.killFollower()
      let sample = try runClients(cluster)
      try cluster.write(Self.backlogBytes, inValuesOf: Self.backlogValueBytes)
      return sample
    case .catchUp:
      let node = (1...cluster.nodes.count).first { cluster.nodes.processID(of: $0) == nil }
      guard let node else { preconditionFailure("catch-up requires a stopped follower") }
      let last = try blocking {
        try await cluster.nodes.logIndex(.last, of: cluster.nodes.leader())
      }
      try cluster.nodes.start(node)
      let sample = try runClients(cluster)
      try blocking { try await cluster.nodes.wait(for: node, toReach: last, .durable) }
      return sample
    }
  }

  private func runClients(_ cluster: DaemonCluster) throws -> ClusterSample {
    try cluster.runClients(
      Self.clients, Self.load, for: UInt64(seconds * 1e9), includingClientCPU: true)
  }

  /// Stores 32 MiB of state under keys that the measured clients do not overwrite.
  private func fill(_ cluster: DaemonCluster) throws {
    let clients = 1024 + Self.clients
    // Retry, because a leader change on a busy host can fail some of the writes.
    for _ in 0..<5 {
      // With a duration of 0, each client sets its key exactly once. The concurrent writes total 34
      // MiB, which fits in the 64 MiB proposal queue.
      let sample = try cluster.runClients(clients, ClientLoad(bytes: 32 << 10), for: 0)
      if sample.operations == clients { return }
    }
    throw BenchmarkError(reason: "the cluster is rejecting writes; check whether the disk is full")
  }
}

struct ConditionRow {
  let condition: ClusterCondition
  private(set) var row: ClusterRow
  /// The CPU nanoseconds per operation in the latest round, including the clients' CPU time.
  private var lastCost: Double?
  /// The throughput relative to normal operation, for each round.
  private(set) var ratios: [Double] = []
  /// The ratios to expect if total CPU utilization stays constant.
  ///
  /// Throughput is then inversely proportional to the CPU time per operation. A lower measured
  /// ratio indicates time spent waiting.
  private(set) var expectedRatios: [Double] = []

  init(condition: ClusterCondition) {
    self.condition = condition
    row = ClusterRow(name: condition.name, clients: 0)
  }

  mutating func add(_ sample: ClusterSample, relativeTo normal: ConditionRow?) {
    row.add(sample)
    lastCost = sample.cpuNanosecondsPerOp
    guard let normal, let rate = normal.row.rates.last else { return }
    ratios.append(sample.opsPerSecond / max(rate, 1))
    if let normalCost = normal.lastCost, let cost = sample.cpuNanosecondsPerOp {
      expectedRatios.append(normalCost / max(cost, 1))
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
      condition.name, TextFormat.decimal(Statistics.median(row.rates), 0),
      ReportFormat.range(row.rates, 0),
      row.p99.map { TextFormat.decimal($0, 0) } ?? "",
      row.cpuMicrosecondsPerOp.map { TextFormat.decimal($0, 1) } ?? "",
      ratios.isEmpty ? "" : TextFormat.decimal(Statistics.median(ratios), 2),
      ReportFormat.range(ratios, 2),
      expectedRatios.isEmpty ? "" : TextFormat.decimal(Statistics.median(expectedRatios), 2),
    ]
  }

  func write(to line: inout JSONWriter) {
    line.field("condition", condition.rawValue)
    line.field("ops_per_second", Statistics.median(row.rates), places: 1)
    line.field("p99_us", row.p99, places: 1)
    line.field("cpu_us", row.cpuMicrosecondsPerOp, places: 2)
    line.field("ratios", ratios, places: 4)
    line.field(
      "ratio_by_cpu", expectedRatios.isEmpty ? nil : Statistics.median(expectedRatios), places: 4)
  }
}
