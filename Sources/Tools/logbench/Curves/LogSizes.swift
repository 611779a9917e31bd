// LogSizes: one log that grows, and how fast it takes entries at each size.
//
// What must always hold: at every size the log is in the same state when its turn begins, with a segment before it that was
// made for small entries; the device has its turn right after.

import LogStorage
import RaftLogToolSupport

struct LogSizes {
  let workspace: Workspace
  let rounds: Int
  let seconds: Double

  private static let sizes = [256 << 20, 1 << 30, 4 << 30, 10 << 30]
  private static let cell = AppendCell(recordBytes: 1 << 10, appenders: .one(records: 1))

  func measure(_ report: Report) throws -> [Curve.Point] {
    let (path, probePath) = (workspace.file("log"), workspace.file("probe"))
    try AppendProbe.prepare(probePath, bytes: 256 << 20)
    let options = LogOptions()
    let log = try SegmentedLog.open(path, options: options)
    let load = AppendLoad(log: log, cell: Self.cell)
    let filler = LogFiller()
    let settling = 2 * options.engine.segmentBytes
    var points: [Curve.Point] = []
    var bytes = 0
    for size in Self.sizes {
      try filler.fill(log, bytes: size - bytes - settling) {
        report.progress("a log of \(TextFormat.bytes(size)): \(Text.share(bytes + $0, of: size))")
      }
      try load.warmUp(bytes: settling)
      bytes = size
      points.append(try point(size, load, probePath, report))
    }
    try blocking { try await log.close() }
    workspace.discard("log")
    workspace.discard("probe")
    return points
  }

  private func point(
    _ size: Int, _ load: AppendLoad, _ probePath: String, _ report: Report
  ) throws -> Curve.Point {
    var own = ClusterRow(name: "log", clients: 1)
    var device = ClusterRow(name: "device", clients: 1)
    var probe = AppendProbe(path: probePath, writeBytes: Self.cell.probeBytes)
    let nanoseconds = UInt64(seconds * 1e9)
    for round in 1...rounds {
      report.progress("a log of \(TextFormat.bytes(size)): round \(round) of \(rounds)")
      Quiet.wait()
      var latencies = LatencyHistogram()
      let slice = try load.run(for: nanoseconds, &latencies)
      own.add(
        ClusterSlice(
          answers: slice.records, nanoseconds: slice.nanoseconds,
          processorNanoseconds: slice.processorNanoseconds, latencies: latencies))
      Quiet.wait()
      try probe.run(for: nanoseconds)
    }
    device.rates = probe.measured.better.map(\.syncsPerSecond)
    device.latencies = probe.measured.latencies
    return Curve.Point(x: size, own: own, ceiling: device)
  }
}
