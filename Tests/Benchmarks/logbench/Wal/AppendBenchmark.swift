import LogBuffers
import LogStorage
import RaftLogToolSupport
import Synchronization

/// A combination of record size and concurrency to benchmark.
struct AppendScenario {
  enum Appenders {
    /// One thread that commits a batch of `records` records per call.
    case batched(records: Int)
    /// Threads that each append one record per blocking call.
    case threads(Int)
    /// Tasks that each append one record per async call.
    case tasks(Int)
  }

  let recordBytes: Int
  let appenders: Appenders

  static let all: [AppendScenario] =
    [128, 1 << 10, 16 << 10].flatMap { bytes in
      [1, 64].map { AppendScenario(recordBytes: bytes, appenders: .batched(records: $0)) }
    } + [1, 16, 64].map { AppendScenario(recordBytes: 1 << 10, appenders: .threads($0)) }
    + [1, 16, 64].map { AppendScenario(recordBytes: 1 << 10, appenders: .tasks($0)) }

  var name: String {
    let size = TextFormat.bytes(recordBytes)
    return switch appenders {
    case .batched(let records): "\(size) x \(records)"
    case .threads(let count): "\(size), \(count) thread\(count == 1 ? "" : "s")"
    case .tasks(let count): "\(size), \(count) task\(count == 1 ? "" : "s")"
    }
  }

  /// The number of records per commit, assuming that every commit includes all appenders.
  var recordsPerCommit: Int {
    switch appenders {
    case .batched(let count), .threads(let count), .tasks(let count): count
    }
  }

  var appenderCount: Int {
    switch appenders {
    case .batched: 1
    case .threads(let count), .tasks(let count): count
    }
  }

  /// The values of the placeholders in an external benchmark's command.
  var substitutions: [String: String] {
    let batch = recordsPerCommit / appenderCount
    return [
      "{bytes}": "\(recordBytes)", "{batch}": "\(batch)", "{threads}": "\(appenderCount)",
    ]
  }

  /// The size of each probe write: the payload of one commit, rounded up to a multiple of 4 KiB.
  ///
  /// The size excludes the log's headers, so the cost of writing them lowers the log's ratio.
  var probeBytes: Int { (recordBytes * recordsPerCommit + 4095) / 4096 * 4096 }
}

/// The measurements from one timed run of appends.
struct AppendSample {
  var records = 0
  var syncs = 0
  var nanoseconds: UInt64 = 0
  var cpuNanoseconds: UInt64 = 0

  var recordsPerSecond: Double { Double(records) * 1e9 / Double(nanoseconds) }
  var syncsPerSecond: Double { Double(syncs) * 1e9 / Double(nanoseconds) }
}

/// The results of one scenario, over all rounds.
struct AppendResult {
  let scenario: AppendScenario
  var samples: [AppendSample] = []
  var latencies = LatencyHistogram()
  var probe: AppendProbe.Results
  /// The records per second of each `LoadedBaseline` in each round. Empty without
  /// `--loaded-baseline`.
  var loadedBaselineRates: [LoadedBaseline: [Double]] = [:]
  /// The results of the external benchmarks, by name.
  var externalResults: [String: [ExternalBenchmark.Measurement]] = [:]
  /// The peak RSS of this process while the log was being measured.
  var peakBytes: UInt64 = 0
  var backgroundLoad = BackgroundLoad()

  var recordsPerSecond: Double { Statistics.median(samples.map(\.recordsPerSecond)) }
  var syncsPerSecond: Double { Statistics.median(samples.map(\.syncsPerSecond)) }

  /// The log's throughput divided by the probe's, for each round.
  var ratios: [Double] {
    zip(samples, probe.bestSamples).map { sample, probe in
      sample.recordsPerSecond / (probe.syncsPerSecond * Double(scenario.recordsPerCommit))
    }
  }

  /// Returns a loaded baseline's throughput divided by the probe's, for each round.
  func baselineRatios(_ baseline: LoadedBaseline) -> [Double] {
    zip(loadedBaselineRates[baseline] ?? [], probe.bestSamples).map {
      $0 / ($1.syncsPerSecond * Double(scenario.recordsPerCommit))
    }
  }

  var cpuNanosecondsPerRecord: Double {
    let records = samples.reduce(0) { $0 + $1.records }
    let time = samples.reduce(0) { $0 + $1.cpuNanoseconds }
    return Double(time) / Double(max(records, 1))
  }
}

/// Compares synced appends to a log with raw synced writes to the device.
///
/// The log and the probe alternate and never write at the same time. The log's samples include the
/// cost of preallocating segments in the background.
struct AppendBenchmark {
  let workspace: Workspace
  let options: LogOptions
  let seconds: Double
  let rounds: Int
  let scenarios: [AppendScenario]
  var externalBenchmarks: [ExternalBenchmark] = []
  var includesLoadedBaseline = false

  /// The size of the probe's file. The probe wraps around when it reaches the end.
  private static let probeFileBytes = 256 << 20

  func run(_ report: inout Report) throws {
    try report.beginTable(
      includesLoadedBaseline ? LoadedBaselineResult.columns : AppendResult.columns)
    let table = report
    try measure(table) {
      if includesLoadedBaseline { return try table.row(LoadedBaselineResult(append: $0)) }
      try table.row($0)
      for benchmark in externalBenchmarks {
        try table.row(ExternalAppendResult(name: benchmark.name, append: $0))
      }
    }
  }

  /// Measures each scenario and passes its result to `onResult` immediately.
  func measure(_ report: Report, _ onResult: (AppendResult) throws -> Void) throws {
    report.progress("preparing the probe's file")
    let path = workspace.freshPath("probe")
    try AppendProbe.prepare(path, bytes: Self.probeFileBytes)
    for scenario in scenarios { try onResult(measure(scenario, path, report)) }
    workspace.discard("probe")
    workspace.discard("loaded")
  }

  private func measure(
    _ scenario: AppendScenario, _ probePath: String, _ report: Report
  ) throws -> AppendResult {
    let before = workspace.hostCounters
    let name = "append"
    let log = try SegmentedLog.open(workspace.freshPath(name), options: options)
    var probe = AppendProbe(path: probePath, writeBytes: scenario.probeBytes)
    let load = AppendLoad(log: log, scenario: scenario)
    report.progress("append, \(scenario.name): warming up")
    try load.warmUp(bytes: 2 * options.engine.segmentBytes)
    try compactAndQuiesce(log)
    var result = AppendResult(scenario: scenario, probe: probe.results)
    let nanoseconds = UInt64(seconds * 1e9)
    for round in 1...rounds {
      report.progress("append, \(scenario.name): round \(round) of \(rounds)")
      PeakMemory.reset()
      result.samples.append(try load.run(for: nanoseconds, &result.latencies))
      result.peakBytes = max(result.peakBytes, PeakMemory.bytes)
      try compactAndQuiesce(log)
      try probe.run(for: nanoseconds)
      for baseline in LoadedBaseline.allCases where includesLoadedBaseline {
        result.loadedBaselineRates[baseline, default: []].append(
          try baseline.run(
            scenario, probe.results.bestMode, workspace.freshPath("loaded"),
            logCPUPerWrite: result.cpuNanosecondsPerRecord * Double(scenario.recordsPerCommit),
            for: nanoseconds))
      }
      for benchmark in externalBenchmarks {
        let measurement = try benchmark.run(
          scenario.substitutions, seconds: seconds, in: workspace.freshPath("compared"))
        result.externalResults[benchmark.name, default: []].append(measurement)
        workspace.discard("compared")
      }
    }
    result.probe = probe.results
    try blocking { try await log.close() }
    workspace.discard(name)
    result.backgroundLoad = workspace.hostCounters.backgroundLoad(since: before)
    return result
  }

  /// Compacts the entire log to free disk space, then waits for background writes to finish.
  private func compactAndQuiesce(_ log: SegmentedLog) throws {
    try blocking {
      try await log.sync()
      try await log.trim(before: log.durableIndex + 1)
    }
    Quiescence.waitForWrites()
  }
}

/// Runs the appenders of one scenario against an open log.
struct AppendLoad {
  let log: SegmentedLog
  let scenario: AppendScenario
  private let payloads: [Bytes]

  init(log: SegmentedLog, scenario: AppendScenario) {
    self.log = log
    self.scenario = scenario
    payloads = Payloads.random(count: scenario.recordsPerCommit, bytes: scenario.recordBytes)
  }

  /// Appends about `bytes` of payload so that segments grow to their steady-state size.
  func warmUp(bytes: Int) throws {
    let payloads = Payloads.random(count: 3, bytes: 16 << 10)
    for _ in 0..<max(1, bytes / (48 << 10)) { try log.appendBlocking(contentsOf: payloads) }
  }

  func run(for nanoseconds: UInt64, _ latencies: inout LatencyHistogram) throws -> AppendSample {
    var sample = AppendSample()
    let syncs = log.status.syncCount
    let cpuStart = CPUTime.nanoseconds
    let start = Clock.nanoseconds
    let deadline = start + nanoseconds
    let stats: AppenderStats
    switch scenario.appenders {
    case .batched: stats = try appendBatches(until: deadline)
    case .threads(let count): stats = try appendOnThreads(count, until: deadline)
    case .tasks(let count): stats = try appendInTasks(count, until: deadline)
    }
    sample.nanoseconds = Clock.nanoseconds - start
    sample.cpuNanoseconds = CPUTime.nanoseconds - cpuStart
    sample.syncs = log.status.syncCount - syncs
    sample.records = stats.records
    latencies.merge(stats.latencies)
    return sample
  }

  private struct AppenderStats: Sendable {
    var records = 0
    var latencies = LatencyHistogram()
  }

  private func appendBatches(until deadline: UInt64) throws -> AppenderStats {
    var stats = AppenderStats()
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

  private func appendOnThreads(_ count: Int, until deadline: UInt64) throws -> AppenderStats {
    let total = Mutex(Result<AppenderStats, LogError>.success(AppenderStats()))
    try runThreads(count) { number in
      let threadResult = Self.collect { () throws(LogError) in
        var stats = AppenderStats()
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
    _ body: () throws(LogError) -> AppenderStats
  ) -> Result<AppenderStats, LogError> {
    do throws(LogError) {
      return .success(try body())
    } catch {
      return .failure(error)
    }
  }

  private static func sum(
    _ a: Result<AppenderStats, LogError>, _ b: Result<AppenderStats, LogError>
  ) -> Result<AppenderStats, LogError> {
    a.flatMap { a in
      b.map { b in
        var sum = a
        sum.records += b.records
        sum.latencies.merge(b.latencies)
        return sum
      }
    }
  }

  private func appendInTasks(_ count: Int, until deadline: UInt64) throws -> AppenderStats {
    try blocking {
      try await withThrowingTaskGroup(of: AppenderStats.self) { group in
        for number in 0..<count {
          group.addTask { try await self.appendInTask(payloads[number], until: deadline) }
        }
        var total = AppenderStats()
        for try await stats in group {
          total.records += stats.records
          total.latencies.merge(stats.latencies)
        }
        return total
      }
    }
  }

  @concurrent
  private func appendInTask(_ payload: Bytes, until deadline: UInt64) async throws -> AppenderStats
  {
    var stats = AppenderStats()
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
      scenario.name, TextFormat.decimal(recordsPerSecond, 0), TextFormat.decimal(syncsPerSecond, 0),
      TextFormat.decimal(probe.syncsPerSecond, 0), TextFormat.decimal(Statistics.median(ratios), 2),
      ReportFormat.range(ratios, 2), TextFormat.decimal(Double(latencies.percentile(50)) / 1e3, 0),
      TextFormat.decimal(Double(latencies.percentile(99)) / 1e3, 0),
      TextFormat.decimal(Double(latencies.percentile(99.9)) / 1e3, 0),
      TextFormat.decimal(cpuNanosecondsPerRecord / 1e3, 2),
      TextFormat.decimal(Double(peakBytes) / 1e6, 1),
    ]
  }

  func write(to line: inout JSONWriter) {
    line.field("part", "append")
    line.field("scenario", scenario.name)
    line.field("record_bytes", scenario.recordBytes)
    switch scenario.appenders {
    case .batched: line.field("appenders", 1)
    case .threads(let count), .tasks(let count): line.field("appenders", count)
    }
    if case .tasks = scenario.appenders {
      line.field("api", "async")
    } else {
      line.field("api", "blocking")
    }
    line.field("records_per_commit", scenario.recordsPerCommit)
    line.field("records_per_second", recordsPerSecond, places: 1)
    line.field("syncs_per_second", syncsPerSecond, places: 1)
    line.field("probe_bytes", scenario.probeBytes)
    line.field("probe_syncs_per_second", probe.syncsPerSecond, places: 1)
    line.field("probe_buffered_syncs_per_second", probe.median(.buffered), places: 1)
    line.field("probe_direct_syncs_per_second", probe.median(.direct), places: 1)
    line.field("probe_mode", probe.bestMode.rawValue)
    line.field("ratio", Statistics.median(ratios), places: 4)
    line.field("ratios", ratios, places: 4)
    line.field("p50_ns", latencies.percentile(50))
    line.field("p99_ns", latencies.percentile(99))
    line.field("p999_ns", latencies.percentile(99.9))
    line.field("probe_p50_ns", probe.latencies.percentile(50))
    line.field("probe_p99_ns", probe.latencies.percentile(99))
    line.field("cpu_ns_per_record", cpuNanosecondsPerRecord, places: 1)
    line.field("peak_resident_bytes", peakBytes)
    line.field(backgroundLoad)
  }
}

/// The results of an external benchmark for one scenario.
struct ExternalAppendResult: Reportable {
  let name: String
  let append: AppendResult

  private var measurements: [ExternalBenchmark.Measurement] { append.externalResults[name] ?? [] }
  private var rates: [Double] { measurements.map(\.opsPerSecond) }
  /// The log's throughput divided by the external benchmark's, for each round.
  private var ratios: [Double] { zip(append.samples, rates).map { $0.recordsPerSecond / $1 } }

  private func median(_ latency: KeyPath<ExternalBenchmark.Measurement, Double?>) -> Double? {
    let known = measurements.compactMap { $0[keyPath: latency] }
    return known.isEmpty ? nil : Statistics.median(known)
  }

  static var columns: [Column] { AppendResult.columns }

  var cells: [String] {
    func format(_ latency: KeyPath<ExternalBenchmark.Measurement, Double?>) -> String {
      median(latency).map { TextFormat.decimal($0, 0) } ?? ""
    }
    return [
      "  " + name, TextFormat.decimal(Statistics.median(rates), 0), "", "",
      TextFormat.decimal(Statistics.median(ratios), 2), ReportFormat.range(ratios, 2),
      format(\.p50),
      format(\.p99),
      format(\.p999), "", "",
    ]
  }

  func write(to line: inout JSONWriter) {
    line.field("part", "append")
    line.field("scenario", append.scenario.name)
    line.field("program", name)
    line.field("records_per_second", Statistics.median(rates), places: 1)
    line.field("ratio", Statistics.median(ratios), places: 4)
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
      [TextFormat.decimal(Statistics.median(values), 2), ReportFormat.range(values, 2)]
    }
    return [append.scenario.name] + format(append.ratios)
      + LoadedBaseline.allCases.flatMap { format(append.baselineRatios($0)) }
  }

  func write(to line: inout JSONWriter) {
    line.field("part", "loaded_baseline")
    line.field("scenario", append.scenario.name)
    line.field("ratios", append.ratios, places: 4)
    line.field("extent_ratios", append.baselineRatios(.unwrittenExtents), places: 4)
    line.field("cpu_ratios", append.baselineRatios(.cpu), places: 4)
    line.field("threads_ratios", append.baselineRatios(.threads), places: 4)
    line.field(append.backgroundLoad)
  }
}
