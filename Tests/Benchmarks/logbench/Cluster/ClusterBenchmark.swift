import LogIO
import LogStorage
import RaftLogToolSupport

/// A cluster or server that can be benchmarked with concurrent clients.
protocol SystemUnderTest {
  /// Runs clients for the given duration. Each sends its next request as soon as it gets a reply.
  func runClients(_ clients: Int, _ load: ClientLoad, for nanoseconds: UInt64) throws
    -> ClusterSample
  /// The process IDs of the nodes. Empty if the nodes run in this process.
  var processes: [Int32] { get }
  func shutdown() throws
}

extension SystemUnderTest {
  /// Runs clients for the given duration and also measures CPU time.
  ///
  /// If the nodes run in this process, the clients' CPU time is included regardless of
  /// `includingClientCPU`.
  func runClients(
    _ clients: Int, _ load: ClientLoad, for nanoseconds: UInt64, includingClientCPU: Bool
  ) throws -> ClusterSample {
    let before = cpuNanoseconds(includingClientCPU)
    var sample = try runClients(clients, load, for: nanoseconds)
    if let before, let after = cpuNanoseconds(includingClientCPU) {
      sample.cpuNanoseconds = after - before
    }
    return sample
  }

  /// Returns the CPU time used so far, or `nil` if it is unavailable for any node.
  private func cpuNanoseconds(_ includingClientCPU: Bool) -> UInt64? {
    var total = processes.isEmpty || includingClientCPU ? CPUTime.nanoseconds : 0
    for process in processes {
      guard let time = CPUTime.nanoseconds(of: process) else { return nil }
      total += time
    }
    return total
  }
}

/// The measurements from one timed run.
struct ClusterSample: Sendable {
  var operations = 0
  var nanoseconds: UInt64 = 0
  /// The total CPU time, or `nil` if it was not measured.
  var cpuNanoseconds: UInt64?
  var latencies = LatencyHistogram()

  var opsPerSecond: Double { Double(operations) * 1e9 / Double(max(nanoseconds, 1)) }
  var cpuNanosecondsPerOp: Double? {
    cpuNanoseconds.map { Double($0) / Double(max(operations, 1)) }
  }

  mutating func add(_ latency: UInt64, operations: Int = 1) {
    self.operations += operations
    latencies.add(latency)
  }

  /// Adds the operations and latencies of a client that ran concurrently.
  mutating func merge(_ other: ClusterSample) {
    operations += other.operations
    latencies.merge(other.latencies)
  }
}

/// The results at one client count, for raftlog and for everything that it is compared with.
struct ClusterComparison {
  var raftlog: ClusterRow
  var device: ClusterRow
  /// `nil` if the baseline was skipped or is unsupported on this platform.
  var baseline: ClusterRow?
  /// The baseline with its CPU time per operation raised to raftlog's.
  var loadedBaseline: ClusterRow?
  var externalRows: [ClusterRow]

  var rows: [ClusterRow] {
    [raftlog, device] + [baseline, loadedBaseline].compactMap(\.self) + externalRows
  }
}

/// Compares a cluster with the raw device, the replication baseline and external benchmarks.
///
/// Each round measures these systems one at a time, so that they do not compete for the host.
struct ClusterBenchmark {
  let workspace: Workspace
  /// The baseline to compare with, or `nil` to skip it.
  let baseline: ReplicationBaseline?
  let load: ClientLoad
  let seconds: Double
  let rounds: Int
  let externalBenchmarks: [ExternalBenchmark]
  /// Whether to also measure the baseline with its CPU time per operation raised to raftlog's.
  var includesLoadedBaseline = false

  private static let probeFileBytes = 64 << 20
  private static let probeBytes = 4 << 10

  func run(
    _ clientCounts: [Int], _ report: inout Report,
    _ makeCluster: (String) throws -> some SystemUnderTest
  ) throws {
    try report.beginTable(ClusterRow.columns)
    let table = report
    try measure(clientCounts, table, makeCluster) { result, _ in
      for row in result.rows { try table.row(row) }
    }
  }

  /// Measures each client count, passing its result and the running cluster to `onResult`.
  func measure<System: SystemUnderTest>(
    _ clientCounts: [Int], _ report: Report, _ makeCluster: (String) throws -> System,
    _ onResult: (ClusterComparison, System) throws -> Void
  ) throws {
    report.progress("starting the cluster")
    let probePath = workspace.freshPath("probe")
    try AppendProbe.prepare(probePath, bytes: Self.probeFileBytes)
    let cluster = try makeCluster(workspace.freshPath("group"))
    do {
      // Warm up, because the first segments are small and the connections are new.
      _ = try cluster.runClients(64, load, for: UInt64(seconds * 1e9))
      for clients in clientCounts {
        try onResult(measure(cluster, clients, probePath, report), cluster)
      }
    } catch {
      try? cluster.shutdown()
      throw error
    }
    try cluster.shutdown()
  }

  private func measure(
    _ cluster: some SystemUnderTest, _ clients: Int, _ probePath: String, _ report: Report
  ) throws -> ClusterComparison {
    let nanoseconds = UInt64(seconds * 1e9)
    var raftlog = ClusterRow(name: "raftlog", clients: clients)
    var device = ClusterRow(name: "device", clients: clients)
    var baseline = ClusterRow(name: "baseline", clients: clients)
    var loadedBaseline = ClusterRow(name: "loaded baseline", clients: clients)
    var externalRows = externalBenchmarks.map { ClusterRow(name: $0.name, clients: clients) }
    var probe = AppendProbe(path: probePath, writeBytes: Self.probeBytes)
    for round in 1...rounds {
      report.progress(
        "\(TextFormat.ungroupedCount(clients, "client", "clients")): round \(round) of \(rounds)")
      Quiescence.waitForWrites(of: cluster.processes)
      let sample = try cluster.runClients(
        clients, load, for: nanoseconds, includingClientCPU: false)
      raftlog.add(sample)
      Quiescence.waitForWrites(of: cluster.processes)
      try probe.run(for: nanoseconds / 2)
      if let baselineSample = try self.baseline?.run(
        clients, load, for: nanoseconds, in: workspace.makeDirectory("compared"))
      {
        baseline.add(baselineSample)
        if includesLoadedBaseline, let cost = sample.cpuNanosecondsPerOp,
          let baselineCost = baselineSample.cpuNanosecondsPerOp,
          let sample = try self.baseline?.run(
            clients, load, extraCPUNanoseconds: max(0, cost - baselineCost), for: nanoseconds,
            in: workspace.makeDirectory("compared"))
        {
          loadedBaseline.add(sample)
        }
      }
      for (i, benchmark) in externalBenchmarks.enumerated() {
        let substitutions = ["{clients}": "\(clients)", "{bytes}": "\(load.bytes)"]
        externalRows[i].add(
          try benchmark.run(substitutions, seconds: seconds, in: workspace.freshPath("compared")))
        workspace.discard("compared")
      }
    }
    device.rates = probe.results.bestSamples.map(\.syncsPerSecond)
    device.latencies = probe.results.latencies
    func withRatios(_ row: ClusterRow) -> ClusterRow {
      var row = row
      row.ratios = zip(raftlog.rates, row.rates).map { $0 / $1 }
      return row
    }
    func withRatiosIfMeasured(_ row: ClusterRow) -> ClusterRow? {
      row.rates.isEmpty ? nil : withRatios(row)
    }
    return ClusterComparison(
      raftlog: raftlog, device: withRatios(device), baseline: withRatiosIfMeasured(baseline),
      loadedBaseline: withRatiosIfMeasured(loadedBaseline),
      externalRows: externalRows.map(withRatios))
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
  private var cpuCosts: [Double] = []
  /// The latencies that an external benchmark reported in each round, in microseconds.
  private var reported: (p50: [Double], p99: [Double], p999: [Double]) = ([], [], [])
  /// raftlog's throughput divided by this program's, for each round. Empty in raftlog's own row.
  var ratios: [Double] = []

  init(name: String, clients: Int) { (self.name, self.clients) = (name, clients) }

  mutating func add(_ sample: ClusterSample) {
    rates.append(sample.opsPerSecond)
    latencies.merge(sample.latencies)
    p99s.append(Double(sample.latencies.percentile(99)) / 1e3)
    if let cost = sample.cpuNanosecondsPerOp { cpuCosts.append(cost) }
  }

  mutating func add(_ result: ExternalBenchmark.Measurement) {
    rates.append(result.opsPerSecond)
    if let p50 = result.p50 { reported.p50.append(p50) }
    if let p99 = result.p99 { reported.p99.append(p99) }
    if let p999 = result.p999 { reported.p999.append(p999) }
  }

  var p50: Double? { percentile(50, reported.p50) }
  var p99: Double? { percentile(99, reported.p99) }
  var p999: Double? { percentile(99.9, reported.p999) }
  var cpuMicrosecondsPerOp: Double? { cpuCosts.isEmpty ? nil : Statistics.median(cpuCosts) / 1e3 }

  /// Returns a latency percentile in microseconds, from the histogram or else from `reported`.
  private func percentile(_ percent: Double, _ reported: [Double]) -> Double? {
    if latencies.total > 0 { return Double(latencies.percentile(percent)) / 1e3 }
    return reported.isEmpty ? nil : Statistics.median(reported)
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
      name, "\(clients)", TextFormat.decimal(Statistics.median(rates), 0),
      ReportFormat.range(rates, 0),
      p50.map { TextFormat.decimal($0, 0) } ?? "", p99.map { TextFormat.decimal($0, 0) } ?? "",
      p999.map { TextFormat.decimal($0, 0) } ?? "",
      cpuMicrosecondsPerOp.map { TextFormat.decimal($0, 1) } ?? "",
      ratios.isEmpty ? "" : TextFormat.decimal(Statistics.median(ratios), 2),
      ReportFormat.range(ratios, 2),
    ]
  }

  func write(to line: inout JSONWriter) {
    line.field("program", name)
    line.field("clients", clients)
    line.field("ops_per_second", Statistics.median(rates), places: 1)
    line.field("rates", rates, places: 1)
    line.field("p50_us", p50, places: 1)
    line.field("p99_us", p99, places: 1)
    line.field("p999_us", p999, places: 1)
    line.field("cpu_us", cpuMicrosecondsPerOp, places: 2)
    line.field("ratio", ratios.isEmpty ? nil : Statistics.median(ratios), places: 4)
    line.field("ratios", ratios, places: 4)
  }
}
