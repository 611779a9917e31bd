import LogStorage
import RaftLogToolSupport

/// Compares synced appends to a log with raw synced writes to the device.
///
/// The log and the probe alternate and never write at the same time. The log's samples include the
/// cost of preallocating segments in the background.
struct AppendBenchmark {
  let workspace: Workspace
  let options: LogOptions
  let schedule: Schedule
  var externalBenchmarks: [ExternalBenchmark] = []

  func measure(_ scenario: AppendScenario) throws -> AppendResult {
    StandardError.progress("append, \(scenario.name): warming up")
    var probe = try AppendProbe(
      workspace.freshPath("probe"), fileBytes: 256 << 20, writeBytes: scenario.probeBytes,
      recordsPerWrite: scenario.recordsPerCommit)
    let log = try SegmentedLog.open(workspace.freshPath("append"), options: options)
    let load = AppendLoad(log: log, scenario: scenario)
    try load.warmUp(bytes: 2 * options.engine.segmentBytes)
    try compactAndQuiesce(log)
    var result = AppendResult(scenario: scenario, comparison: Comparison(with: externalBenchmarks))
    try ProgressLine.rounds(schedule.rounds, of: "append, \(scenario.name)") {
      PeakMemory.reset()
      let syncs = log.status.syncCount
      let sample = try Sample.withCPUTime { try load.run(for: schedule.nanoseconds) }
      result.syncRates.append(sample.rate(of: log.status.syncCount - syncs))
      result.peakBytes = max(result.peakBytes, PeakMemory.bytes)
      result.comparison.raftlog.add(sample)
      try compactAndQuiesce(log)
      if case .paced(let rate) = scenario.appenders {
        return try probe.run(at: rate, for: schedule.nanoseconds)
      }
      try probe.run(for: schedule.nanoseconds)
      try result.comparison.sampleExternalBenchmarks(
        scenario.substitutions, seconds: schedule.seconds, in: workspace)
    }
    result.comparison.device = probe.fasterSeries
    try blocking { try await log.close() }
    for name in ["probe", "append"] { workspace.discard(name) }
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

/// The results of one scenario, over all rounds.
struct AppendResult {
  let scenario: AppendScenario
  var comparison: Comparison
  /// The log's syncs per second in each round.
  var syncRates: [Double] = []
  /// The peak RSS of this process while the log was being measured.
  var peakBytes: UInt64 = 0

  /// A row for the log, followed by an indented row for each reference.
  var rows: [[Cell]] {
    comparison.rows.enumerated().map { i, row in
      let isLog = i == 0
      let label = Cell.label(
        "append", isLog ? scenario.name : "  \(row.program)", width: 17,
        json: ["part": "append", "scenario": scenario.name, "program": row.program])
      return [label] + row.cells + [
        .number("syncs/s", isLog ? syncRates.median : nil, key: "syncs_per_second"),
        .number("peak MB", isLog ? Double(peakBytes) / 1e6 : nil, places: 1, key: "peak_megabytes"),
      ]
    }
  }
}
