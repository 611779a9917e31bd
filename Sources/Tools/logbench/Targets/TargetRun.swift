// TargetRun: one run through everything that has a target.
//
// What must always hold: each result is printed as soon as it is known; what cannot be measured here has a row that
// says why.

import ArgumentParser
import LogStorage
import RaftLogToolSupport

enum TargetPart: String, ExpressibleByArgument, CaseIterable {
  case log, replay, open, embedded, daemons, reads, failover
}

struct TargetRun {
  let workspace: Workspace
  let report: Report
  let isQuick: Bool
  let redis: String
  /// Seconds that each part waits for others, at most.
  let patience: Double

  /// Of each slice.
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

  private func add(_ name: String, _ aim: Target.Aim, unit: String = "", _ values: [Double]) throws
  {
    try report.row(TargetResult(target: Target(name: name, aim: aim, unit: unit), values: values))
  }

  private func add(_ name: String, _ aim: Target.Aim, obstacle: String) throws {
    try report.row(TargetResult(target: Target(name: name, aim: aim), obstacle: obstacle))
  }

  // MARK: One log

  private func appends() throws {
    let targets: [(cell: String, name: String, least: Double)] = [
      ("1 KiB x 1", "log: 1 KiB a sync, to the device", 0.95),
      ("1 KiB x 64", "log: 64 KiB in 64 records a sync, to the device", 0.7),
      ("1 KiB, 64 tasks", "log: 64 appenders of 1 KiB, to the device", 0.42),
    ]
    for target in targets {
      let bench = AppendBench(
        workspace: workspace, options: LogOptions(), seconds: seconds / 2, rounds: rounds,
        cells: AppendCell.all.filter { $0.name == target.cell })
      try bench.measure(report) { try add(target.name, .atLeast(target.least), $0.ratios) }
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
      case .cold: try add("replay: from the disk, to a raw read", .atLeast(0.75), result.ratios)
      case .warm: try add("replay: from memory, to a raw read", .atLeast(0.31), result.ratios)
      }
    }
    try add("replay: memory", .atMost(64), unit: " MB", peaks)
  }

  private func openings() throws {
    let bench = OpenBench(
      workspace: workspace, options: LogOptions(), rounds: isQuick ? 5 : 9,
      bytes: isQuick ? 2 << 30 : 10 << 30)
    try bench.measure(report) { result in
      guard result.stop == .kill, !result.ratios.isEmpty else { return }
      try add(
        "opening after a kill, to that of a tenth of the log", .atMost(1.5), result.ratios)
    }
  }

  // MARK: Groups

  private func bench(_ ceiling: ReplicationBaseline?, _ load: Load) -> ClusterBench {
    ClusterBench(
      workspace: workspace, ceiling: ceiling, load: load,
      seconds: seconds, rounds: rounds, peers: [])
  }

  private func embedded() throws {
    let load = Load(bytes: Self.valueBytes)
    try bench(ReplicationBaseline(overSockets: false), load).measure([1, 16, 64, 256], report) {
      try EmbeddedGroup(in: $0)
    } _: { cell, _ in
      try addRate("within a program", cell, .atLeast(cell.own.clients == 1 ? 0.8 : 0.4))
      guard let ceiling = cell.ceiling else { return }
      try add(
        "within a program, \(clients(of: cell)): p99, to the ceiling's", .atMost(3),
        zip(cell.own.p99s, ceiling.p99s).map { $0 / max($1, 1) })
    }
  }

  private func daemons() throws {
    let load = Load(bytes: Self.valueBytes)
    var peak: UInt64?
    try bench(ReplicationBaseline(overSockets: true), load).measure([1, 16, 64, 256], report) {
      try DaemonGroup(in: $0)
    } _: { cell, group in
      try addRate("processes", cell, .atLeast(cell.own.clients == 1 ? 0.6 : 0.4))
      peak = max(peak ?? 0, group.peakBytes ?? 0)
    }
    if let peak, peak > 0 {
      try add("a node under load: memory", .atMost(40), unit: " MB", [Double(peak) / 1e6])
    }
    let pipelined = Load(bytes: Self.valueBytes, pipeline: 16)
    try bench(nil, pipelined).measure([64], report) {
      try DaemonGroup(in: $0)
    } _: { cell, _ in
      try add(
        "processes, 64 clients that send 16 writes together", .atLeast(200_000), unit: "/s",
        cell.own.rates)
    }
  }

  private func clients(of cell: ClusterCell) -> String {
    TextFormat.plain(cell.own.clients, "client", "clients")
  }

  private func addRate(_ place: String, _ cell: ClusterCell, _ aim: Target.Aim) throws {
    let name = "\(place), \(clients(of: cell)): answers, to the ceiling's"
    guard let ceiling = cell.ceiling else {
      return try add(name, aim, obstacle: "the ceiling needs epoll(7)")
    }
    try add(name, aim, ceiling.ratios)
  }

  // MARK: Reads and failures

  private func reads() throws {
    let name = "linearizable reads, 64 clients, to GET of a Redis"
    let writing = Load(bytes: Self.valueBytes)
    let reading = Load(bytes: Self.valueBytes, reads: true)
    let time = UInt64(seconds * 1e9)
    report.progress("reads: starting servers")
    let group = try DaemonGroup(in: workspace.file("group"))
    defer {
      try? group.end()
      workspace.discard("group")
    }
    let server: RedisServer
    do {
      server = try RedisServer(redis)
      // It may take a moment until it listens.
      _ = try server.serveAtLast(64, writing, for: time / 4)
    } catch {
      return try add(name, .atLeast(0.5), obstacle: "\(redis) is not here, see --redis")
    }
    defer { try? server.end() }
    _ = try group.serve(64, writing, for: time / 4)
    var ratios: [Double] = []
    for round in 1...rounds {
      report.progress("reads: round \(round) of \(rounds)")
      let own = try group.serve(64, reading, for: time)
      let other = try server.serve(64, reading, for: time)
      ratios.append(own.answersPerSecond / max(other.answersPerSecond, 1))
    }
    try add(name, .atLeast(0.5), ratios)
  }

  private func failover() throws {
    let times = try FailoverBench(workspace: workspace, rounds: isQuick ? 11 : 31).measure(report)
    try add("a write after the leader was killed", .atMost(350), unit: " ms", times)
  }
}
