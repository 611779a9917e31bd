import ArgumentParser
import LogStorage
import RaftLogToolSupport

enum TargetPart: String, ExpressibleByArgument, CaseIterable {
  case log, replay, open, embedded, daemons, reads, failover
}

/// Measures the performance targets and prints each result as soon as it is available.
///
/// If a reference program cannot run on this host, the target's row gives the reason.
struct TargetRun {
  let workspace: Workspace
  let report: Report
  let isQuick: Bool
  let redis: String
  /// The maximum time that each part waits for the host to become idle.
  let idleWaitSeconds: Double

  /// The duration of each sample.
  private var seconds: Double { isQuick ? 1 : 3 }
  private var rounds: Int { isQuick ? 5 : 11 }
  private static let valueBytes = 256

  func measure(_ part: TargetPart) throws {
    Quiescence.waitForIdleHost(workspace, atMost: idleWaitSeconds)
    switch part {
    case .log: try measureAppends()
    case .replay: try measureReplay()
    case .open: try measureOpen()
    case .embedded: try measureEmbedded()
    case .daemons: try measureDaemons()
    case .reads: try measureReads()
    case .failover: try measureFailover()
    }
  }

  private func add(_ name: String, _ bound: Target.Bound, unit: String = "", _ values: [Double])
    throws
  {
    try report.row(
      TargetResult(target: Target(name: name, bound: bound, unit: unit), values: values))
  }

  private func add(_ name: String, _ bound: Target.Bound, skipReason: String) throws {
    try report.row(TargetResult(target: Target(name: name, bound: bound), skipReason: skipReason))
  }

  // MARK: Standalone log

  private func measureAppends() throws {
    let targets: [(scenario: String, name: String, minimum: Double)] = [
      ("1 KiB x 1", "log: 1 KiB per sync, vs. device", 0.95),
      ("1 KiB x 64", "log: 64 records of 1 KiB per sync, vs. device", 0.7),
      ("1 KiB, 64 tasks", "log: 64 appenders of 1 KiB, vs. device", 0.42),
    ]
    for target in targets {
      let bench = AppendBenchmark(
        workspace: workspace, options: LogOptions(), seconds: seconds / 2, rounds: rounds,
        scenarios: AppendScenario.all.filter { $0.name == target.scenario })
      try bench.measure(report) { try add(target.name, .atLeast(target.minimum), $0.ratios) }
    }
  }

  private func measureReplay() throws {
    let bench = ReplayBenchmark(
      workspace: workspace, options: LogOptions(), rounds: isQuick ? 3 : 7,
      bytes: isQuick ? 512 << 20 : 1 << 30)
    var peaks: [Double] = []
    try bench.measure(report) { result in
      peaks += result.replays.map { Double($0.peakBytes) / 1e6 }
      switch result.cache {
      case .cold: try add("replay: cold cache, vs. raw read", .atLeast(0.75), result.ratios)
      case .warm: try add("replay: warm cache, vs. raw read", .atLeast(0.31), result.ratios)
      }
    }
    try add("replay: peak memory", .atMost(64), unit: " MB", peaks)
  }

  private func measureOpen() throws {
    let bench = OpenBenchmark(
      workspace: workspace, options: LogOptions(), rounds: isQuick ? 5 : 9,
      bytes: isQuick ? 2 << 30 : 10 << 30)
    try bench.measure(report) { result in
      guard result.shutdown == .kill, !result.ratios.isEmpty else { return }
      try add("open: time after a kill, vs. a log of 1/10 the size", .atMost(1.5), result.ratios)
    }
  }

  // MARK: Clusters

  private func makeBenchmark(_ baseline: ReplicationBaseline?, _ load: ClientLoad)
    -> ClusterBenchmark
  {
    ClusterBenchmark(
      workspace: workspace, baseline: baseline, load: load,
      seconds: seconds, rounds: rounds, externalBenchmarks: [])
  }

  private func measureEmbedded() throws {
    let load = ClientLoad(bytes: Self.valueBytes)
    try makeBenchmark(ReplicationBaseline(overSockets: false), load).measure(
      [1, 16, 64, 256], report
    ) {
      try EmbeddedCluster(in: $0)
    } _: { result, _ in
      try addThroughput("embedded", result, .atLeast(result.raftlog.clients == 1 ? 0.8 : 0.4))
      guard let baseline = result.baseline else { return }
      try add(
        "embedded, \(clientsLabel(of: result)): p99 latency vs. baseline", .atMost(3),
        zip(result.raftlog.p99s, baseline.p99s).map { $0 / max($1, 1) })
    }
  }

  private func measureDaemons() throws {
    let load = ClientLoad(bytes: Self.valueBytes)
    var peak: UInt64?
    try makeBenchmark(ReplicationBaseline(overSockets: true), load).measure(
      [1, 16, 64, 256], report
    ) {
      try DaemonCluster(in: $0)
    } _: { result, cluster in
      try addThroughput("daemons", result, .atLeast(result.raftlog.clients == 1 ? 0.6 : 0.4))
      peak = max(peak ?? 0, cluster.peakBytes ?? 0)
    }
    if let peak, peak > 0 {
      try add("daemons: peak memory per node", .atMost(40), unit: " MB", [Double(peak) / 1e6])
    }
    let pipelined = ClientLoad(bytes: Self.valueBytes, pipeline: 16)
    try makeBenchmark(nil, pipelined).measure([64], report) {
      try DaemonCluster(in: $0)
    } _: { result, _ in
      try add(
        "daemons, 64 clients: throughput with 16 pipelined writes", .atLeast(200_000), unit: "/s",
        result.raftlog.rates)
    }
  }

  private func clientsLabel(of result: ClusterComparison) -> String {
    TextFormat.ungroupedCount(result.raftlog.clients, "client", "clients")
  }

  private func addThroughput(
    _ deployment: String, _ result: ClusterComparison, _ bound: Target.Bound
  ) throws {
    let name = "\(deployment), \(clientsLabel(of: result)): throughput vs. baseline"
    guard let baseline = result.baseline else {
      return try add(name, bound, skipReason: "the baseline requires epoll(7)")
    }
    try add(name, bound, baseline.ratios)
  }

  // MARK: Reads and failover

  private func measureReads() throws {
    let name = "linearizable reads, 64 clients: throughput vs. Redis GET"
    let writeLoad = ClientLoad(bytes: Self.valueBytes)
    let readLoad = ClientLoad(bytes: Self.valueBytes, isReadOnly: true)
    let nanoseconds = UInt64(seconds * 1e9)
    report.progress("reads: starting servers")
    let cluster = try DaemonCluster(in: workspace.freshPath("group"))
    defer {
      try? cluster.shutdown()
      workspace.discard("group")
    }
    let server: RedisServer
    do {
      server = try RedisServer(redis)
      // Create the keys that the clients will read.
      _ = try server.runClientsWhenReady(64, writeLoad, for: nanoseconds / 4)
    } catch {
      return try add(
        name, .atLeast(0.5), skipReason: "cannot run \(redis); set its path with --redis")
    }
    defer { try? server.shutdown() }
    _ = try cluster.runClients(64, writeLoad, for: nanoseconds / 4)
    var ratios: [Double] = []
    for round in 1...rounds {
      report.progress("reads: round \(round) of \(rounds)")
      let raftlogSample = try cluster.runClients(64, readLoad, for: nanoseconds)
      let redisSample = try server.runClients(64, readLoad, for: nanoseconds)
      ratios.append(raftlogSample.opsPerSecond / max(redisSample.opsPerSecond, 1))
    }
    try add(name, .atLeast(0.5), ratios)
  }

  private func measureFailover() throws {
    let times = try FailoverBenchmark(workspace: workspace, rounds: isQuick ? 11 : 31).measure(
      report)
    try add(
      "failover: time to first write after killing the leader", .atMost(350), unit: " ms", times)
  }
}
