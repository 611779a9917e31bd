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

  private var schedule: Schedule { Schedule(seconds: isQuick ? 1 : 3, rounds: isQuick ? 5 : 11) }
  private static let valueBytes = 256
  private static let noBaseline = "the baseline requires epoll(7)"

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

  // MARK: Standalone log

  private func measureAppends() throws {
    let targets: [(scenario: String, name: String, minimum: Double)] = [
      ("1 KiB x 1", "log: 1 KiB per sync, vs. device", 0.95),
      ("1 KiB x 64", "log: 64 records of 1 KiB per sync, vs. device", 0.7),
      ("1 KiB, 64 tasks", "log: 64 appenders of 1 KiB, vs. device", 0.42),
    ]
    let bench = AppendBenchmark(
      workspace: workspace, options: LogOptions(),
      schedule: Schedule(seconds: schedule.seconds / 2, rounds: schedule.rounds))
    for target in targets {
      for scenario in AppendScenario.all where scenario.name == target.scenario {
        let result = try bench.measure(scenario).comparison
        try report.target(target.name, .atLeast(target.minimum), result.ratios(to: result.device))
      }
    }
  }

  private func measureReplay() throws {
    let results = try ReplayBenchmark(
      workspace: workspace, options: LogOptions(), rounds: isQuick ? 3 : 7,
      bytes: isQuick ? 512 << 20 : 1 << 30
    ).measure()
    for result in results {
      try report.target(
        "replay: \(result.cache) cache, vs. raw read",
        .atLeast(result.cache == .cold ? 0.75 : 0.31), result.ratios)
    }
    try report.target("replay: peak memory", .atMost(64, " MB"), results.flatMap(\.peakMegabytes))
  }

  private func measureOpen() throws {
    let bench = OpenBenchmark(
      workspace: workspace, options: LogOptions(), rounds: isQuick ? 5 : 9,
      bytes: isQuick ? 2 << 30 : 10 << 30)
    for result in try bench.measure() where result.shutdown == .kill && !result.ratios.isEmpty {
      try report.target(
        "open: time after a kill, vs. a log of 1/10 the size", .atMost(1.5), result.ratios)
    }
  }

  // MARK: Clusters

  private func measureEmbedded() throws {
    try measureThroughput(.embedded, goalForOneClient: 0.8) { name, result in
      let (raftlog, baseline) = (result.comparison.raftlog, result.comparison.baseline)
      try report.target(
        "\(name): p99 latency vs. baseline", .atMost(3), raftlog.p99s.ratios(to: baseline.p99s),
        skipReason: Self.noBaseline)
    }
  }

  private func measureDaemons() throws {
    var peaks: [UInt64] = []
    try measureThroughput(.daemons, goalForOneClient: 0.6) { _, result in
      if let peak = result.peakBytes { peaks.append(peak) }
    }
    if let peak = peaks.max() {
      try report.target("daemons: peak memory per node", .atMost(40, " MB"), [Double(peak) / 1e6])
    }
    let pipelined = ClusterBenchmark(
      workspace: workspace, kind: .daemons, load: ClientLoad(bytes: Self.valueBytes, pipeline: 16),
      schedule: schedule, includesBaseline: false)
    try pipelined.measure([64]) {
      try report.target(
        "daemons, 64 clients: throughput with 16 pipelined writes", .atLeast(200_000, "/s"),
        $0.comparison.raftlog.rates)
    }
  }

  /// Reports the throughput at each client count, then passes the row's label and the result to
  /// `onResult`.
  private func measureThroughput(
    _ kind: ClusterBenchmark.Kind, goalForOneClient: Double,
    _ onResult: (String, ClusterResult) throws -> Void
  ) throws {
    let bench = ClusterBenchmark(
      workspace: workspace, kind: kind, load: ClientLoad(bytes: Self.valueBytes), schedule: schedule
    )
    try bench.measure([1, 16, 64, 256]) { result in
      let name = "\(kind), \(TextFormat.count(result.clients, "client", "clients"))"
      try report.target(
        "\(name): throughput vs. baseline", .atLeast(result.clients == 1 ? goalForOneClient : 0.4),
        result.comparison.ratios(to: result.comparison.baseline), skipReason: Self.noBaseline)
      try onResult(name, result)
    }
  }

  // MARK: Reads and failover

  private func measureReads() throws {
    let name = "linearizable reads, 64 clients: throughput vs. Redis GET"
    let writeLoad = ClientLoad(bytes: Self.valueBytes)
    let readLoad = ClientLoad(bytes: Self.valueBytes, isReadOnly: true)
    let nanoseconds = schedule.nanoseconds
    StandardError.progress("reads: starting servers")
    let server: RedisServer
    do {
      server = try RedisServer(redis)
      // Create the keys that the clients will read.
      _ = try server.runClientsWhenReady(64, writeLoad, for: nanoseconds / 4)
    } catch {
      return try report.target(
        name, .atLeast(0.5), [], skipReason: "cannot run \(redis); set its path with --redis")
    }
    defer { try? server.shutdown() }
    var (reads, redisReads) = (Series("raftlog"), Series("Redis"))
    try DaemonCluster.run(in: workspace) { cluster in
      _ = try cluster.runClients(64, writeLoad, for: nanoseconds / 4)
      try ProgressLine.rounds(schedule.rounds, of: "reads") {
        reads.add(try cluster.runClients(64, readLoad, for: nanoseconds))
        redisReads.add(try server.runClients(64, readLoad, for: nanoseconds))
      }
    }
    try report.target(name, .atLeast(0.5), reads.rates.ratios(to: redisReads.rates))
  }

  private func measureFailover() throws {
    try report.target(
      "failover: time to first write after killing the leader", .atMost(350, " ms"),
      FailoverBenchmark(workspace: workspace, rounds: isQuick ? 11 : 31).measure())
  }
}
