// ClusterBench: slices of a group, of the device, of the ceiling, and of other programs, by turns.
//
// What must always hold: while one of them is measured the others have nothing to do.

import LogIO
import LogStorage
import RaftLogToolSupport

/// A group that can be asked by many clients at once.
protocol MeasuredGroup {
  /// So many clients ask, each again as soon as it has its answer, for so long.
  func serve(_ clients: Int, _ load: Load, for nanoseconds: UInt64) throws -> ClusterSlice
  /// Its nodes, as far as they are not in this one.
  var processes: [Int32] { get }
  func end() throws
}

extension MeasuredGroup {
  /// The same, and what it takes of the processors.
  ///
  /// - Parameter withClients: counts clients that are behind sockets, too; others always are.
  func serve(
    _ clients: Int, _ load: Load, for nanoseconds: UInt64, withClients: Bool
  ) throws -> ClusterSlice {
    let before = used(withClients)
    var slice = try serve(clients, load, for: nanoseconds)
    if let before, let after = used(withClients) { slice.processorNanoseconds = after - before }
    return slice
  }

  /// Nil where the system does not say.
  private func used(_ withClients: Bool) -> UInt64? {
    var total = processes.isEmpty || withClients ? OwnTime.nanoseconds : 0
    for process in processes {
      guard let time = OwnTime.nanoseconds(of: process) else { return nil }
      total += time
    }
    return total
  }
}

/// What one slice came to.
struct ClusterSlice: Sendable {
  var answers = 0
  var nanoseconds: UInt64 = 0
  /// What the nodes have used; nil where nobody knows.
  var processorNanoseconds: UInt64?
  var latencies = LatencyHistogram()

  var answersPerSecond: Double { Double(answers) * 1e9 / Double(max(nanoseconds, 1)) }
  /// Processor time that an answer took, in nanoseconds; nil where nobody knows.
  var cost: Double? { processorNanoseconds.map { Double($0) / Double(max(answers, 1)) } }

  mutating func add(_ latency: UInt64, answers: Int = 1) {
    self.answers += answers
    latencies.add(latency)
  }

  /// Adds what others did at the same time.
  mutating func merge(_ other: ClusterSlice) {
    answers += other.answers
    latencies.merge(other.latencies)
  }
}

/// What the slices of one cell came to.
struct ClusterCell {
  var own: ClusterRow
  var device: ClusterRow
  /// Nil where the system does not have it.
  var ceiling: ClusterRow?
  /// The ceiling, with as much work for an answer as the group has.
  var burdened: ClusterRow?
  var others: [ClusterRow]

  var rows: [ClusterRow] {
    [own, device] + [ceiling, burdened].compactMap(\.self) + others
  }
}

struct ClusterBench {
  let workspace: Workspace
  /// Nil where it says nothing.
  let ceiling: ReplicationBaseline?
  let load: Load
  let seconds: Double
  let rounds: Int
  let peers: [ExternalBenchmark]
  /// Measures the ceiling with as much work for an answer as the group has, too.
  var isBurdened = false

  private static let probeFileBytes = 64 << 20
  private static let probeBytes = 4 << 10

  func run(
    _ cells: [Int], _ report: inout Report, _ make: (String) throws -> some MeasuredGroup
  ) throws {
    try report.begin(ClusterRow.columns)
    let table = report
    try measure(cells, table, make) { cell, _ in for row in cell.rows { try table.row(row) } }
  }

  /// - Parameter take: is given each cell as soon as it is known, and the group as it stands then.
  func measure<Group: MeasuredGroup>(
    _ cells: [Int], _ report: Report, _ make: (String) throws -> Group,
    _ take: (ClusterCell, Group) throws -> Void
  ) throws {
    report.progress("starting three nodes")
    let probePath = workspace.file("probe")
    try AppendProbe.prepare(probePath, bytes: Self.probeFileBytes)
    let group = try make(workspace.file("group"))
    do {
      // The first segments are small, and connections are new.
      _ = try group.serve(64, load, for: UInt64(seconds * 1e9))
      for clients in cells { try take(measure(group, clients, probePath, report), group) }
    } catch {
      try? group.end()
      throw error
    }
    try group.end()
  }

  private func measure(
    _ group: some MeasuredGroup, _ clients: Int, _ probePath: String, _ report: Report
  ) throws -> ClusterCell {
    let nanoseconds = UInt64(seconds * 1e9)
    var own = ClusterRow(name: "raftlog", clients: clients)
    var device = ClusterRow(name: "device", clients: clients)
    var ceiling = ClusterRow(name: "ceiling", clients: clients)
    var burdened = ClusterRow(name: "burdened", clients: clients)
    var others = peers.map { ClusterRow(name: $0.name, clients: clients) }
    var probe = AppendProbe(path: probePath, writeBytes: Self.probeBytes)
    for round in 1...rounds {
      report.progress(
        "\(TextFormat.plain(clients, "client", "clients")): round \(round) of \(rounds)")
      Quiet.wait(for: group.processes)
      let slice = try group.serve(clients, load, for: nanoseconds, withClients: false)
      own.add(slice)
      Quiet.wait(for: group.processes)
      try probe.run(for: nanoseconds / 2)
      if let bare = try self.ceiling?.run(
        clients, load, for: nanoseconds, in: workspace.directory("beside"))
      {
        ceiling.add(bare)
        if isBurdened, let cost = slice.cost, let least = bare.cost,
          let slice = try self.ceiling?.run(
            clients, load, burden: max(0, cost - least), for: nanoseconds,
            in: workspace.directory("beside"))
        {
          burdened.add(slice)
        }
      }
      for (i, peer) in peers.enumerated() {
        let numbers = ["{clients}": "\(clients)", "{bytes}": "\(load.bytes)"]
        others[i].add(try peer.run(numbers, seconds: seconds, in: workspace.file("beside")))
        workspace.discard("beside")
      }
    }
    device.rates = probe.measured.better.map(\.syncsPerSecond)
    device.latencies = probe.measured.latencies
    func compared(_ row: ClusterRow) -> ClusterRow {
      var row = row
      row.ratios = zip(own.rates, row.rates).map { $0 / $1 }
      return row
    }
    func comparedIfAny(_ row: ClusterRow) -> ClusterRow? { row.rates.isEmpty ? nil : compared(row) }
    return ClusterCell(
      own: own, device: compared(device), ceiling: comparedIfAny(ceiling),
      burdened: comparedIfAny(burdened), others: others.map(compared))
  }
}

/// What one of them did in one cell.
struct ClusterRow {
  let name: String
  let clients: Int
  var rates: [Double] = []
  var latencies = LatencyHistogram()
  /// 99th percentiles by slice, in microseconds; none where another program has counted.
  private(set) var p99s: [Double] = []
  /// Processor time of an answer by slice, in nanoseconds; none where nobody knows.
  private var costs: [Double] = []
  /// What another program said of its latencies, in microseconds, by slice.
  private var told: (p50: [Double], p99: [Double], p999: [Double]) = ([], [], [])
  /// The group's answers to these, by round; none for the group itself.
  var ratios: [Double] = []

  init(name: String, clients: Int) { (self.name, self.clients) = (name, clients) }

  mutating func add(_ slice: ClusterSlice) {
    rates.append(slice.answersPerSecond)
    latencies.merge(slice.latencies)
    p99s.append(Double(slice.latencies.percentile(99)) / 1e3)
    if let cost = slice.cost { costs.append(cost) }
  }

  mutating func add(_ outcome: ExternalBenchmark.Outcome) {
    rates.append(outcome.answersPerSecond)
    if let p50 = outcome.p50 { told.p50.append(p50) }
    if let p99 = outcome.p99 { told.p99.append(p99) }
    if let p999 = outcome.p999 { told.p999.append(p999) }
  }

  var p50: Double? { percentile(50, told.p50) }
  var p99: Double? { percentile(99, told.p99) }
  var p999: Double? { percentile(99.9, told.p999) }
  /// Processor time of an answer, in microseconds.
  var cost: Double? { costs.isEmpty ? nil : Samples.median(costs) / 1e3 }

  /// In microseconds.
  private func percentile(_ percent: Double, _ told: [Double]) -> Double? {
    if latencies.total > 0 { return Double(latencies.percentile(percent)) / 1e3 }
    return told.isEmpty ? nil : Samples.median(told)
  }
}

extension ClusterRow: Reportable {
  static let columns = [
    Column("", 16, .left), Column("clients", 8), Column("answers/s", 11), Column("min-max", 17),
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
