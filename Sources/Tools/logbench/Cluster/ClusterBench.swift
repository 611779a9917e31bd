import LogIO
import LogStorage
import RaftLogToolSupport

/// A cluster or server that can be benchmarked with concurrent clients.
protocol MeasuredGroup {
  /// Runs clients for the given duration. Each sends its next request as soon as it gets a reply.
  func serve(_ clients: Int, _ load: Load, for nanoseconds: UInt64) throws -> ClusterSlice
  /// The process IDs of the nodes. Empty if the nodes run in this process.
  var processes: [Int32] { get }
  func end() throws
}

extension MeasuredGroup {
  /// Runs clients for the given duration and also measures CPU time.
  ///
  /// If the nodes run in this process, the clients' CPU time is included regardless of
  /// `includingClientCPU`.
  func serve(
    _ clients: Int, _ load: Load, for nanoseconds: UInt64, withClients: Bool
  ) throws -> ClusterSlice {
    let before = used(withClients)
    var sample = try serve(clients, load, for: nanoseconds)
    if let before, let after = used(withClients) { sample.processorNanoseconds = after - before }
    return sample
  }

  /// Returns the CPU time used so far, or `nil` if it is unavailable for any node.
  private func used(_ includingClientCPU: Bool) -> UInt64? {
    var total = processes.isEmpty || includingClientCPU ? OwnTime.nanoseconds : 0
    for process in processes {
      guard let time = OwnTime.nanoseconds(of: process) else { return nil }
      total += time
    }
    return total
  }
}

/// The measurements from one timed run.
struct ClusterSlice: Sendable {
  var answers = 0
  var nanoseconds: UInt64 = 0
  /// The total CPU time, or `nil` if it was not measured.
  var processorNanoseconds: UInt64?
  var latencies = LatencyHistogram()

  var answersPerSecond: Double { Double(answers) * 1e9 / Double(max(nanoseconds, 1)) }
  var cost: Double? { processorNanoseconds.map { Double($0) / Double(max(answers, 1)) } }

  mutating func add(_ latency: UInt64, answers: Int = 1) {
    self.answers += answers
    latencies.add(latency)
  }

  /// Adds the operations and latencies of a client that ran concurrently.
  mutating func merge(_ other: ClusterSlice) {
    answers += other.answers
    latencies.merge(other.latencies)
  }
}

/// The results of raftlog and all references for one client count.
struct ClusterCell {
  var own: ClusterRow
  var device: ClusterRow
  /// `nil` if the baseline was skipped or is unsupported on this platform.
  var ceiling: ClusterRow?
  /// The baseline with its CPU time per operation raised to raftlog's.
  var burdened: ClusterRow?
  var others: [ClusterRow]

  var rows: [ClusterRow] {
    [own, device] + [ceiling, burdened].compactMap(\.self) + others
  }
}

/// Compares a cluster with the raw device, the replication baseline and external benchmarks.
///
/// Each round measures them one at a time, while the others are idle.
struct ClusterBench {
  let workspace: Workspace
  /// The baseline to compare with, or `nil` to skip it.
  let ceiling: ReplicationBaseline?
  let load: Load
  let seconds: Double
  let rounds: Int
  let peers: [ExternalBenchmark]
  /// Whether to also measure the baseline with its CPU time per operation raised to raftlog's.
  var isBurdened = false

  private static let probeFileBytes = 64 << 20
  private static let probeBytes = 4 << 10

  func run(
    _ clientCounts: [Int], _ report: inout Report, _ makeCluster: (String) throws -> some MeasuredGroup
  ) throws {
    try report.begin(ClusterRow.columns)
    let table = report
    try measure(clientCounts, table, makeCluster) { result, _ in for row in result.rows { try table.row(row) } }
  }

  /// Measures each client count, passing its result and the running cluster to `onResult`.
  func measure<System: MeasuredGroup>(
    _ clientCounts: [Int], _ report: Report, _ makeCluster: (String) throws -> System,
    _ onResult: (ClusterCell, System) throws -> Void
  ) throws {
    report.progress("starting the cluster")
    let probePath = workspace.file("probe")
    try AppendProbe.prepare(probePath, bytes: Self.probeFileBytes)
    let cluster = try makeCluster(workspace.file("group"))
    do {
      // Warm up, because the first segments are small and the connections are new.
      _ = try cluster.serve(64, load, for: UInt64(seconds * 1e9))
      for clients in clientCounts { try onResult(measure(cluster, clients, probePath, report), cluster) }
    } catch {
      try? cluster.end()
      throw error
    }
    try cluster.end()
  }

  private func measure(
    _ cluster: some MeasuredGroup, _ clients: Int, _ probePath: String, _ report: Report
  ) throws -> ClusterCell {
    let nanoseconds = UInt64(seconds * 1e9)
    var raftlog = ClusterRow(name: "raftlog", clients: clients)
    var device = ClusterRow(name: "device", clients: clients)
    var baseline = ClusterRow(name: "baseline", clients: clients)
    var loadedBaseline = ClusterRow(name: "loaded baseline", clients: clients)
    var externalRows = peers.map { ClusterRow(name: $0.name, clients: clients) }
    var probe = AppendProbe(path: probePath, writeBytes: Self.probeBytes)
    for round in 1...rounds {
      report.progress(
        "\(TextFormat.plain(clients, "client", "clients")): round \(round) of \(rounds)")
      Quiet.wait(for: cluster.processes)
      let sample = try cluster.serve(clients, load, for: nanoseconds, withClients: false)
      raftlog.add(sample)
      Quiet.wait(for: cluster.processes)
      try probe.run(for: nanoseconds / 2)
      if let baselineSample = try self.ceiling?.run(
        clients, load, for: nanoseconds, in: workspace.directory("beside"))
      {
        baseline.add(baselineSample)
        if isBurdened, let cost = sample.cost, let baselineCost = baselineSample.cost,
          let sample = try self.ceiling?.run(
            clients, load, burden: max(0, cost - baselineCost), for: nanoseconds,
            in: workspace.directory("beside"))
        {
          loadedBaseline.add(sample)
        }
      }
      for (i, benchmark) in peers.enumerated() {
        let substitutions = ["{clients}": "\(clients)", "{bytes}": "\(load.bytes)"]
        externalRows[i].add(try benchmark.run(substitutions, seconds: seconds, in: workspace.file("beside")))
        workspace.discard("beside")
      }
    }
    device.rates = probe.measured.better.map(\.syncsPerSecond)
    device.latencies = probe.measured.latencies
    func withRatios(_ row: ClusterRow) -> ClusterRow {
      var row = row
      row.ratios = zip(raftlog.rates, row.rates).map { $0 / $1 }
      return row
    }
    func withRatiosIfMeasured(_ row: ClusterRow) -> ClusterRow? { row.rates.isEmpty ? nil : withRatios(row) }
    return ClusterCell(
      own: raftlog, device: withRatios(device), ceiling: withRatiosIfMeasured(baseline),
      burdened: withRatiosIfMeasured(loadedBaseline), others: externalRows.map(withRatios))
  }
}

/// The results of one program at one client count, over all rounds.
struct ClusterRow {
  let name: String
  let clients: Int
  /// The operations per second in each round.
  var rates: [Double] = []
  var latencies = LatencyHistogram()
  /// The p99 latency of each round, in microseconds. Empty for the device and external benchmarks.
  private(set) var p99s: [Double] = []
  /// The CPU nanoseconds per operation in each round. Empty if CPU time was not measured.
  private var costs: [Double] = []
  /// The latencies that an external benchmark reported in each round, in microseconds.
  private var told: (p50: [Double], p99: [Double], p999: [Double]) = ([], [], [])
  /// raftlog's throughput divided by this program's, for each round. Empty in raftlog's own row.
  var ratios: [Double] = []

  init(name: String, clients: Int) { (self.name, self.clients) = (name, clients) }

  mutating func add(_ sample: ClusterSlice) {
    rates.append(sample.answersPerSecond)
    latencies.merge(sample.latencies)
    p99s.append(Double(sample.latencies.percentile(99)) / 1e3)
    if let cost = sample.cost { costs.append(cost) }
  }

  mutating func add(_ result: ExternalBenchmark.Outcome) {
    rates.append(result.answersPerSecond)
    if let p50 = result.p50 { told.p50.append(p50) }
    if let p99 = result.p99 { told.p99.append(p99) }
    if let p999 = result.p999 { told.p999.append(p999) }
  }

  var p50: Double? { percentile(50, told.p50) }
  var p99: Double? { percentile(99, told.p99) }
  var p999: Double? { percentile(99.9, told.p999) }
  var cost: Double? { costs.isEmpty ? nil : Samples.median(costs) / 1e3 }

  /// Returns a latency percentile in microseconds, from the histogram or else from `reported`.
  private func percentile(_ percent: Double, _ reported: [Double]) -> Double? {
    if latencies.total > 0 { return Double(latencies.percentile(percent)) / 1e3 }
    return reported.isEmpty ? nil : Samples.median(reported)
  }
}

extension ClusterRow: Reportable {
  static let columns = [
    Column("", 16, .left), Column("clients", 8), Column("ops/s", 11), Column("min-max", 17),
    Column("p50 us", 9), Column("p99 us", 9), Column("p99.9 us", 9), Column("CPU us", 8),
    Column("ratio", 8), Column("min-max", 14),
  ]

  var cells: [String] {
    [
      name, "\(clients)", TextFormat.decimal(Samples.median(rates), 0), Text.range(rates, 0),
      p50.map { TextFormat.decimal($0, 0) } ?? "", p99.map { TextFormat.decimal($0, 0) } ?? "",
      p999.map { TextFormat.decimal($0, 0) } ?? "",
      cost.map { TextFormat.decimal($0, 1) } ?? "",
      ratios.isEmpty ? "" : TextFormat.decimal(Samples.median(ratios), 2), Text.range(ratios, 2),
    ]
  }

  func write(to line: inout JSONWriter) {
    line.field("program", name)
    line.field("clients", clients)
    line.field("ops_per_second", Samples.median(rates), places: 1)
    line.field("rates", rates, places: 1)
    line.field("p50_us", p50, places: 1)
    line.field("p99_us", p99, places: 1)
    line.field("p999_us", p999, places: 1)
    line.field("cpu_us", cost, places: 2)
    line.field("ratio", ratios.isEmpty ? nil : Samples.median(ratios), places: 4)
    line.field("ratios", ratios, places: 4)
  }
}
