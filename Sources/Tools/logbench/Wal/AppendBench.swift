import LogBuffers
import LogStorage
import RaftLogToolSupport
import Synchronization

/// A combination of record size and concurrency to benchmark.
struct AppendCell {
  enum Appenders {
    /// One thread that commits a batch of `records` records per call.
    case one(records: Int)
    /// Threads that each append one record per blocking call.
    case threads(Int)
    /// Tasks that each append one record per async call.
    case tasks(Int)
  }

  let recordBytes: Int
  let appenders: Appenders

  static let all: [AppendCell] =
    [128, 1 << 10, 16 << 10].flatMap { bytes in
      [1, 64].map { AppendCell(recordBytes: bytes, appenders: .one(records: $0)) }
    } + [1, 16, 64].map { AppendCell(recordBytes: 1 << 10, appenders: .threads($0)) }
    + [1, 16, 64].map { AppendCell(recordBytes: 1 << 10, appenders: .tasks($0)) }

  var name: String {
    let size = TextFormat.bytes(recordBytes)
    return switch appenders {
    case .one(let records): "\(size) x \(records)"
    case .threads(let count): "\(size), \(count) thread\(count == 1 ? "" : "s")"
    case .tasks(let count): "\(size), \(count) task\(count == 1 ? "" : "s")"
    }
  }

  /// The number of records per commit, assuming that every commit includes all appenders.
  var recordsPerCommit: Int {
    switch appenders {
    case .one(let count), .threads(let count), .tasks(let count): count
    }
  }

  var appenderCount: Int {
    switch appenders {
    case .one: 1
    case .threads(let count), .tasks(let count): count
    }
  }

  /// The values of the placeholders in an external benchmark's command.
  var numbers: [String: String] {
    let batch = recordsPerCommit / appenderCount
    return [
      "{bytes}": "\(recordBytes)", "{batch}": "\(batch)", "{threads}": "\(appenderCount)",
    ]
  }

  /// The size of each probe write: the payload of one commit, rounded up to a multiple of 4 KiB.
  ///
  /// Framing is excluded, so it counts as overhead of the log.
  var probeBytes: Int { (recordBytes * recordsPerCommit + 4095) / 4096 * 4096 }
}

/// The measurements from one timed run of appends.
struct AppendSlice {
  var records = 0
  var syncs = 0
  var nanoseconds: UInt64 = 0
  var processorNanoseconds: UInt64 = 0

  var recordsPerSecond: Double { Double(records) * 1e9 / Double(nanoseconds) }
  var syncsPerSecond: Double { Double(syncs) * 1e9 / Double(nanoseconds) }
}

/// The results of one scenario, over all rounds.
struct AppendResult {
  let cell: AppendCell
  var slices: [AppendSlice] = []
  var latencies = LatencyHistogram()
  var probe: AppendProbe.Measured
  /// The records per second of each loaded baseline in each round. Empty unless requested.
  var burdened: [LoadedBaseline: [Double]] = [:]
  /// The results of the external benchmarks, by name.
  var others: [String: [ExternalBenchmark.Outcome]] = [:]
  /// The peak RSS of this process while the log was being measured.
  var peakBytes: UInt64 = 0
  var machine = MachineUse()

  var recordsPerSecond: Double { Samples.median(slices.map(\.recordsPerSecond)) }
  var syncsPerSecond: Double { Samples.median(slices.map(\.syncsPerSecond)) }

  /// The log's throughput divided by the probe's, for each round.
  var ratios: [Double] {
    zip(slices, probe.better).map { sample, probe in
      sample.recordsPerSecond / (probe.syncsPerSecond * Double(cell.recordsPerCommit))
    }
  }

  /// Returns a loaded baseline's throughput divided by the probe's, for each round.
  func shares(_ baseline: LoadedBaseline) -> [Double] {
    zip(burdened[baseline] ?? [], probe.better).map {
      $0 / ($1.syncsPerSecond * Double(cell.recordsPerCommit))
    }
  }

  var processorPerRecord: Double {
    let records = slices.reduce(0) { $0 + $1.records }
    let time = slices.reduce(0) { $0 + $1.processorNanoseconds }
    return Double(time) / Double(max(records, 1))
  }
}

/// Compares synced appends to a log with raw synced writes to the device.
///
/// The log and the probe alternate and never write at the same time. The log's samples include the
/// cost of preallocating segments in the background.
struct AppendBench {
  let workspace: Workspace
  let options: LogOptions
  let seconds: Double
  let rounds: Int
  let cells: [AppendCell]
  var peers: [ExternalBenchmark] = []
  var isBurdened = false

  /// The size of the probe's file. The probe wraps around when it reaches the end.
  private static let probeFileBytes = 256 << 20

  func run(_ report: inout Report) throws {
    try report.begin(isBurdened ? LoadedBaselineResult.columns : AppendResult.columns)
    let table = report
    try measure(table) {
      if isBurdened { return try table.row(LoadedBaselineResult(append: $0)) }
      try table.row($0)
      for benchmark in peers { try table.row(AppendPeerResult(name: benchmark.name, append: $0)) }
    }
  }

  /// Measures each scenario and passes its result to `onResult` immediately.
  func measure(_ report: Report, _ onResult: (AppendResult) throws -> Void) throws {
    report.progress("preparing the probe's file")
    let path = workspace.file("probe")
    try AppendProbe.prepare(path, bytes: Self.probeFileBytes)
    for scenario in cells { try onResult(measure(scenario, path, report)) }
    workspace.discard("probe")
    workspace.discard("burdened")
  }

  private func measure(
    _ scenario: AppendCell, _ probePath: String, _ report: Report
  ) throws -> AppendResult {
    let before = workspace.machineTime
    let name = "append"
    let log = try SegmentedLog.open(workspace.file(name), options: options)
    var probe = AppendProbe(path: probePath, writeBytes: scenario.probeBytes)
    let load = AppendLoad(log: log, cell: scenario)
    report.progress("append, \(scenario.name): warming up")
    try load.warmUp(bytes: 2 * options.engine.segmentBytes)
    try settle(log)
    var result = AppendResult(cell: scenario, probe: probe.measured)
    let nanoseconds = UInt64(seconds * 1e9)
    for round in 1...rounds {
      report.progress("append, \(scenario.name): round \(round) of \(rounds)")
      PeakMemory.reset()
      result.slices.append(try load.run(for: nanoseconds, &result.latencies))
      result.peakBytes = max(result.peakBytes, PeakMemory.bytes)
      try settle(log)
      try probe.run(for: nanoseconds)
      for baseline in LoadedBaseline.allCases where isBurdened {
        result.burdened[baseline, default: []].append(
          try baseline.run(
            scenario, probe.measured.mode, workspace.file("burdened"),
            work: result.processorPerRecord * Double(scenario.recordsPerCommit), for: nanoseconds))
      }
      for benchmark in peers {
        let measurement = try benchmark.run(scenario.numbers, seconds: seconds, in: workspace.file("beside"))
        result.others[benchmark.name, default: []].append(measurement)
        workspace.discard("beside")
      }
    }
    result.probe = probe.measured
    try blocking { try await log.close() }
    workspace.discard(name)
    result.machine = workspace.machineTime.use(since: before)
    return result
  }

  /// Compacts the entire log to free disk space, then waits for background writes to finish.
  private func settle(_ log: SegmentedLog) throws {
    try blocking {
      try await log.sync()
      try await log.compact(through: log.durableIndex)
    }
    Quiet.wait()
  }
}

/// Runs the appenders of one scenario against an open log.
struct AppendLoad {
  let log: SegmentedLog
  let cell: AppendCell
  private let payloads: [Bytes]

  init(log: SegmentedLog, cell: AppendCell) {
    self.log = log
    self.cell = cell
    payloads = Payloads.noise(count: cell.recordsPerCommit, bytes: cell.recordBytes)
  }

  /// Appends about `bytes` of payload so that segments grow to their steady-state size.
  func warmUp(bytes: Int) throws {
    let payloads = Payloads.noise(count: 3, bytes: 16 << 10)
    for _ in 0..<max(1, bytes / (48 << 10)) { try log.appendBlocking(contentsOf: payloads) }
  }

  func run(for nanoseconds: UInt64, _ latencies: inout LatencyHistogram) throws -> AppendSlice {
    var sample = AppendSlice()
    let syncs = log.status.syncs
    let cpuStart = OwnTime.nanoseconds
    let start = Clock.nanoseconds
    let deadline = start + nanoseconds
    let stats: Appended
    switch cell.appenders {
    case .one: stats = try appendCommits(until: deadline)
    case .threads(let count): stats = try appendOnThreads(count, until: deadline)
    case .tasks(let count): stats = try appendInTasks(count, until: deadline)
    }
    sample.nanoseconds = Clock.nanoseconds - start
    sample.processorNanoseconds = OwnTime.nanoseconds - cpuStart
    sample.syncs = log.status.syncs - syncs
    sample.records = stats.records
    latencies.merge(stats.latencies)
    return sample
  }

  private struct Appended: Sendable {
    var records = 0
    var latencies = LatencyHistogram()
  }

  private func appendCommits(until deadline: UInt64) throws -> Appended {
    var stats = Appended()
    var now = Clock.nanoseconds
    while now < deadline {
      try log.appendBlocking(contentsOf: payloads)
      let after = Clock.nanoseconds
      stats.latencies.add(after - now)
      stats.records += payloads.count
      now = after
    }
    return stats
  }

  private func appendOnThreads(_ count: Int, until deadline: UInt64) throws -> Appended {
    let total = Mutex(Result<Appended, LogError>.success(Appended()))
    try runThreads(count) { number in
      let threadResult = Self.collect { () throws(LogError) in
        var stats = Appended()
        let payload = [payloads[number]]
        var now = Clock.nanoseconds
        while now < deadline {
          try log.appendBlocking(contentsOf: payload)
          let after = Clock.nanoseconds
          stats.latencies.add(after - now)
          stats.records += 1
          now = after
        }
        return stats
      }
      total.withLock { $0 = Self.sum($0, threadResult) }
    }
    return try total.withLock { $0 }.get()
  }

  private static func collect(
    _ body: () throws(LogError) -> Appended
  ) -> Result<Appended, LogError> {
    do throws(LogError) {
      return .success(try body())
    } catch {
      return .failure(error)
    }
  }

  private static func sum(
    _ a: Result<Appended, LogError>, _ b: Result<Appended, LogError>
  ) -> Result<Appended, LogError> {
    a.flatMap { a in
      b.map { b in
        var sum = a
        sum.records += b.records
        sum.latencies.merge(b.latencies)
        return sum
      }
    }
  }

  private func appendInTasks(_ count: Int, until deadline: UInt64) throws -> Appended {
    try blocking {
      try await withThrowingTaskGroup(of: Appended.self) { group in
        for number in 0..<count {
          group.addTask { try await self.appendInTask(payloads[number], until: deadline) }
        }
        var total = Appended()
        for try await stats in group {
          total.records += stats.records
          total.latencies.merge(stats.latencies)
        }
        return total
      }
    }
  }

  @concurrent
  private func appendInTask(_ payload: Bytes, until deadline: UInt64) async throws -> Appended {
    var stats = Appended()
    var now = Clock.nanoseconds
    while now < deadline {
      try await log.append(payload)
      let after = Clock.nanoseconds
      stats.latencies.add(after - now)
      stats.records += 1
      now = after
    }
    return stats
  }
}

extension AppendResult: Reportable {
  static let columns = [
    Column("append", 18, .left), Column("records/s", 10), Column("syncs/s", 9),
    Column("probe/s", 9), Column("ratio", 6), Column("min-max", 12), Column("p50 us", 8),
    Column("p99 us", 8), Column("p99.9 us", 9), Column("CPU us/rec", 11), Column("peak MB", 8),
  ]

  var cells: [String] {
    [
      cell.name, TextFormat.decimal(recordsPerSecond, 0), TextFormat.decimal(syncsPerSecond, 0),
      TextFormat.decimal(probe.syncsPerSecond, 0), TextFormat.decimal(Samples.median(ratios), 2),
      Text.range(ratios, 2), TextFormat.decimal(Double(latencies.percentile(50)) / 1e3, 0),
      TextFormat.decimal(Double(latencies.percentile(99)) / 1e3, 0),
      TextFormat.decimal(Double(latencies.percentile(99.9)) / 1e3, 0),
      TextFormat.decimal(processorPerRecord / 1e3, 2),
      TextFormat.decimal(Double(peakBytes) / 1e6, 1),
    ]
  }

  func write(to line: inout JSONWriter) {
    line.field("part", "append")
    line.field("scenario", cell.name)
    line.field("record_bytes", cell.recordBytes)
    switch cell.appenders {
    case .one: line.field("appenders", 1)
    case .threads(let count), .tasks(let count): line.field("appenders", count)
    }
    if case .tasks = cell.appenders {
      line.field("api", "async")
    } else {
      line.field("api", "blocking")
    }
    line.field("records_per_commit", cell.recordsPerCommit)
    line.field("records_per_second", recordsPerSecond, places: 1)
    line.field("syncs_per_second", syncsPerSecond, places: 1)
    line.field("probe_bytes", cell.probeBytes)
    line.field("probe_syncs_per_second", probe.syncsPerSecond, places: 1)
    line.field("probe_buffered_syncs_per_second", probe.median(.buffered), places: 1)
    line.field("probe_direct_syncs_per_second", probe.median(.direct), places: 1)
    line.field("probe_mode", probe.mode.rawValue)
    line.field("ratio", Samples.median(ratios), places: 4)
    line.field("ratios", ratios, places: 4)
    line.field("p50_ns", latencies.percentile(50))
    line.field("p99_ns", latencies.percentile(99))
    line.field("p999_ns", latencies.percentile(99.9))
    line.field("probe_p50_ns", probe.latencies.percentile(50))
    line.field("probe_p99_ns", probe.latencies.percentile(99))
    line.field("cpu_ns_per_record", processorPerRecord, places: 1)
    line.field("peak_resident_bytes", peakBytes)
    line.field(machine)
  }
}

/// The results of an external benchmark for one scenario.
struct AppendPeerResult: Reportable {
  let name: String
  let append: AppendResult

  private var outcomes: [ExternalBenchmark.Outcome] { append.others[name] ?? [] }
  private var rates: [Double] { outcomes.map(\.answersPerSecond) }
  /// The log's throughput divided by the external benchmark's, for each round.
  private var ratios: [Double] { zip(append.slices, rates).map { $0.recordsPerSecond / $1 } }

  private func median(_ latency: KeyPath<ExternalBenchmark.Outcome, Double?>) -> Double? {
    let known = outcomes.compactMap { $0[keyPath: latency] }
    return known.isEmpty ? nil : Samples.median(known)
  }

  static var columns: [Column] { AppendResult.columns }

  var cells: [String] {
    func format(_ latency: KeyPath<ExternalBenchmark.Outcome, Double?>) -> String {
      median(latency).map { TextFormat.decimal($0, 0) } ?? ""
    }
    return [
      "  " + name, TextFormat.decimal(Samples.median(rates), 0), "", "",
      TextFormat.decimal(Samples.median(ratios), 2), Text.range(ratios, 2), format(\.p50),
      format(\.p99),
      format(\.p999), "", "",
    ]
  }

  func write(to line: inout JSONWriter) {
    line.field("part", "append")
    line.field("scenario", append.cell.name)
    line.field("program", name)
    line.field("records_per_second", Samples.median(rates), places: 1)
    line.field("ratio", Samples.median(ratios), places: 4)
    line.field("ratios", ratios, places: 4)
    line.field("p50_us", median(\.p50), places: 1)
    line.field("p99_us", median(\.p99), places: 1)
    line.field("p999_us", median(\.p999), places: 1)
  }
}

/// Shows how much of the gap between the log and the device is overhead that any log would have.
struct LoadedBaselineResult: Reportable {
  let append: AppendResult

  static let columns = [
    Column("append", 18, .left), Column("log", 6), Column("min-max", 12), Column("extent", 7),
    Column("min-max", 12), Column("+ CPU", 9), Column("min-max", 12),
    Column("+ threads", 14), Column("min-max", 12),
  ]

  var cells: [String] {
    func format(_ values: [Double]) -> [String] {
      [TextFormat.decimal(Samples.median(values), 2), Text.range(values, 2)]
    }
    return [append.cell.name] + format(append.ratios)
      + LoadedBaseline.allCases.flatMap { format(append.shares($0)) }
  }

  func write(to line: inout JSONWriter) {
    line.field("part", "loaded_baseline")
    line.field("scenario", append.cell.name)
    line.field("ratios", append.ratios, places: 4)
    line.field("extent_ratios", append.shares(.space), places: 4)
    line.field("cpu_ratios", append.shares(.work), places: 4)
    line.field("threads_ratios", append.shares(.appenders), places: 4)
    line.field(append.machine)
  }
}
