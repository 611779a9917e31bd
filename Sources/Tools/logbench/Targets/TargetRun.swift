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
  let patience: Double

  /// The duration of each sample.
  private var seconds: Double { isQuick ? 1 : 3 }
  private var rounds: Int { isQuick ? 5 : 11 }
  private static let valueBytes = 256

  func measure(_ part: TargetPart) throws {
    Quiet.waitForOthers(workspace, atMost: patience)
    switch part {
    case .log: try appends()
    case .replay: try replays()
    case .open: try openings()
    case .embedded: try embedded()
    case .daemons: try daemons()
    case .reads: try reads()
    case .failover: try failover()
    }
  }

  private func add(_ name: String, _ bound: Target.Aim, unit: String = "", _ values: [Double]) throws
  {
    try report.row(TargetResult(target: Target(name: name, aim: bound, unit: unit), values: values))
  }

  private func add(_ name: String, _ bound: Target.Aim, obstacle: String) throws {
    try report.row(TargetResult(target: Target(name: name, aim: bound), obstacle: obstacle))
  }

  // MARK: Standalone log

  private func appends() throws {
    let targets: [(scenario: String, name: String, minimum: Double)] = [
      ("1 KiB x 1", "log: 1 KiB per sync, vs. device", 0.95),
      ("1 KiB x 64", "log: 64 records of 1 KiB per sync, vs. device", 0.7),
      ("1 KiB, 64 tasks", "log: 64 appenders of 1 KiB, vs. device", 0.42),
    ]
    for target in targets {
      let bench = AppendBench(
        workspace: workspace, options: LogOptions(), seconds: seconds / 2, rounds: rounds,
        cells: AppendCell.all.filter { $0.name == target.scenario })
      try bench.measure(report) { try add(target.name, .atLeast(target.minimum), $0.ratios) }
    }
  }

  private func replays() throws {
    let bench = ReplayBench(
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

  private func openings() throws {
    let bench = OpenBench(
      workspace: workspace, options: LogOptions(), rounds: isQuick ? 5 : 9,
      bytes: isQuick ? 2 << 30 : 10 << 30)
    try bench.measure(report) { result in
      guard result.stop == .kill, !result.ratios.isEmpty else { return }
      try add("open: time after a kill, vs. a log of 1/10 the size", .atMost(1.5), result.ratios)
    }
  }

  // MARK: Clusters

  private func bench(_ baseline: ReplicationBaseline?, _ load: Load) -> ClusterBench {
    ClusterBench(
      workspace: workspace, ceiling: baseline, load: load,
      seconds: seconds, rounds: rounds, peers: [])
  }

  private func embedded() throws {
    let load = Load(bytes: Self.valueBytes)
    try bench(ReplicationBaseline(overSockets: false), load).measure([1, 16, 64, 256], report) {
      try EmbeddedGroup(in: $0)
    } _: { result, _ in
      try addRate("embedded", result, .atLeast(result.own.clients == 1 ? 0.8 : 0.4))
      guard let baseline = result.ceiling else { return }
      try add(
        "embedded, \(clients(of: result)): p99 latency vs. baseline", .atMost(3),
        zip(result.own.p99s, baseline.p99s).map { $0 / max($1, 1) })
    }
  }

  private func daemons() throws {
    let load = Load(bytes: Self.valueBytes)
    var peak: UInt64?
    try bench(ReplicationBaseline(overSockets: true), load).measure([1, 16, 64, 256], report) {
      try DaemonGroup(in: $0)
    } _: { result, cluster in
      try addRate("daemons", result, .atLeast(result.own.clients == 1 ? 0.6 : 0.4))
      peak = max(peak ?? 0, cluster.peakBytes ?? 0)
    }
    if let peak, peak > 0 {
      try add("daemons: peak memory per node", .atMost(40), unit: " MB", [Double(peak) / 1e6])
    }
    let pipelined = Load(bytes: Self.valueBytes, pipeline: 16)
    try bench(nil, pipelined).measure([64], report) {
      try DaemonGroup(in: $0)
    } _: { result, _ in
      try add(
        "daemons, 64 clients: throughput with 16 pipelined writes", .atLeast(200_000), unit: "/s",
        result.own.rates)
    }
  }

  private func clients(of result: ClusterCell) -> String {
    TextFormat.plain(result.own.clients, "client", "clients")
  }

  private func addRate(_ deployment: String, _ result: ClusterCell, _ bound: Target.Aim) throws {
    let name = "\(deployment), \(clients(of: result)): throughput vs. baseline"
    guard let baseline = result.ceiling else {
      return try add(name, bound, obstacle: "the baseline requires epoll(7)")
    }
    try add(name, bound, baseline.ratios)
  }

  // MARK: Reads and failover

  private func reads() throws {
    let name = "linearizable reads, 64 clients: throughput vs. Redis GET"
    let writeLoad = Load(bytes: Self.valueBytes)
    let readLoad = Load(bytes: Self.valueBytes, reads: true)
    let nanoseconds = UInt64(seconds * 1e9)
    report.progress("reads: starting servers")
    let cluster = try DaemonGroup(in: workspace.file("group"))
    defer {
      try? cluster.end()
      workspace.discard("group")
    }
    let server: RedisServer
    do {
      server = try RedisServer(redis)
      // Create the keys that the clients will read.
      _ = try server.serveAtLast(64, writeLoad, for: nanoseconds / 4)
    } catch {
      return try add(name, .atLeast(0.5), obstacle: "cannot run \(redis); set its path with --redis")
    }
    defer { try? server.end() }
    _ = try cluster.serve(64, writeLoad, for: nanoseconds / 4)
    var ratios: [Double] = []
    for round in 1...rounds {
      report.progress("reads: round \(round) of \(rounds)")
      let raftlogSample = try cluster.serve(64, readLoad, for: nanoseconds)
      let redisSample = try server.serve(64, readLoad, for: nanoseconds)
      ratios.append(raftlogSample.answersPerSecond / max(redisSample.answersPerSecond, 1))
    }
    try add(name, .atLeast(0.5), ratios)
  }

  private func failover() throws {
    let times = try FailoverBench(workspace: workspace, rounds: isQuick ? 11 : 31).measure(report)
    try add("failover: time to first write after killing the leader", .atMost(350), unit: " ms", times)
  }
}
