import LogStorage
import RaftLogToolSupport

/// Measures the append throughput of one log as it grows.
///
/// Before each size is measured, a warm-up brings the log to the same state, with a full-size
/// segment preallocated. Each sample is followed by a measurement of raw synced writes to the
/// device.
struct LogSizeBenchmark {
  let workspace: Workspace
  let rounds: Int
  let seconds: Double

  private static let sizes = [256 << 20, 1 << 30, 4 << 30, 10 << 30]
  private static let scenario = AppendScenario(
    recordBytes: 1 << 10, appenders: .batched(records: 1))

  func measure(_ report: Report) throws -> [Curve.Point] {
    let (path, probePath) = (workspace.freshPath("log"), workspace.freshPath("probe"))
    try AppendProbe.prepare(probePath, bytes: 256 << 20)
    let options = LogOptions()
    let log = try SegmentedLog.open(path, options: options)
    let load = AppendLoad(log: log, scenario: Self.scenario)
    let filler = LogFiller()
    let warmUpBytes = 2 * options.engine.segmentBytes
    var points: [Curve.Point] = []
    var bytes = 0
    for size in Self.sizes {
      try filler.fill(log, bytes: size - bytes - warmUpBytes) {
        report.progress(
          "\(TextFormat.bytes(size)) log: writing, \(ReportFormat.percentage(bytes + $0, of: size))"
        )
      }
      try load.warmUp(bytes: warmUpBytes)
      bytes = size
      points.append(try measurePoint(size, load, probePath, report))
    }
    try blocking { try await log.close() }
    workspace.discard("log")
    workspace.discard("probe")
    return points
  }

  private func measurePoint(
    _ size: Int, _ load: AppendLoad, _ probePath: String, _ report: Report
  ) throws -> Curve.Point {
    var raftlog = ClusterRow(name: "log", clients: 1)
    var device = ClusterRow(name: "device", clients: 1)
    var probe = AppendProbe(path: probePath, writeBytes: Self.scenario.probeBytes)
    let nanoseconds = UInt64(seconds * 1e9)
    for round in 1...rounds {
      report.progress("\(TextFormat.bytes(size)) log: round \(round) of \(rounds)")
      Quiescence.waitForWrites()
      var latencies = LatencyHistogram()
      let sample = try load.run(for: nanoseconds, &latencies)
      raftlog.add(
        ClusterSample(
          operations: sample.records, nanoseconds: sample.nanoseconds,
          cpuNanoseconds: sample.cpuNanoseconds, latencies: latencies))
      Quiescence.waitForWrites()
      try probe.run(for: nanoseconds)
    }
    device.rates = probe.results.bestSamples.map(\.syncsPerSecond)
    device.latencies = probe.results.latencies
    return Curve.Point(x: size, raftlog: raftlog, baseline: device)
  }
}
