import ArgumentParser
import LogBuffers
import LogFormat
import LogIO
import LogRecovery
import LogStorage
import RaftLogToolSupport

/// Compares replaying an entire log with a raw read of its files, with a cold and a warm cache.
///
/// Each replay runs in a new process, so that its peak memory can be measured separately. The
/// process scans the directory, then reads and verifies every entry.
struct ReplayBenchmark {
  enum Cache: String, CaseIterable {
    case cold, warm
  }

  let workspace: Workspace
  let options: LogOptions
  let rounds: Int
  let bytes: Int

  func run(_ report: inout Report) throws {
    try report.beginTable(ReplayResult.columns)
    let table = report
    try measure(table) { try table.row($0) }
  }

  /// Measures each cache state and passes its result to `onResult` immediately.
  func measure(_ report: Report, _ onResult: (ReplayResult) throws -> Void) throws {
    let path = workspace.freshPath("replay")
    try LogFiller().build(path, options: options, bytes: bytes) {
      report.progress("replay: writing a log, \(ReportFormat.percentage($0, of: bytes))")
    }
    let probe = try ReadProbe(log: path)
    for cache in Cache.allCases { try onResult(measure(cache, path, probe, report)) }
    workspace.discard("replay")
  }

  private func measure(
    _ cache: Cache, _ path: String, _ probe: ReadProbe, _ report: Report
  ) throws -> ReplayResult {
    let before = workspace.hostCounters
    var result = ReplayResult(cache: cache, logBytes: probe.bytes)
    for round in 1...rounds {
      report.progress("replay, \(cache): round \(round) of \(rounds)")
      try prepare(cache, probe)
      result.cachedFractions.append(try probe.cachedFraction())
      result.replays.append(try ReplaySample.runInChildProcess(path))
      try prepare(cache, probe)
      result.probeNanoseconds.append(
        cache == .cold ? try probe.readCold() : try probe.readWarm())
    }
    result.backgroundLoad = workspace.hostCounters.backgroundLoad(since: before)
    return result
  }

  private func prepare(_ cache: Cache, _ probe: ReadProbe) throws(ProbeError) {
    switch cache {
    case .cold: try probe.dropPageCache()
    case .warm: try probe.readWarm()
    }
  }
}

/// The measurements from one replay.
struct ReplaySample {
  var entries = 0
  var payloadBytes = 0
  /// The time spent scanning the directory.
  var scanNanoseconds: UInt64 = 0
  /// The time spent reading and verifying entries.
  var replayNanoseconds: UInt64 = 0
  var cpuNanoseconds: UInt64 = 0
  var peakBytes: UInt64 = 0

  var nanoseconds: UInt64 { scanNanoseconds + replayNanoseconds }

  /// Replays the log at `path` in this process.
  static func run(_ path: String) throws -> ReplaySample {
    var replay = ReplaySample()
    let start = Clock.nanoseconds
    let directory = try POSIXDirectory(path: path)
    let diagnosis = Diagnosis(try DirectoryEvidence.collect(directory))
    guard let view = LogView(diagnosis, in: directory) else {
      throw RecoveryError(.noLog, "\(path): no log found in this directory")
    }
    let scanEnd = Clock.nanoseconds
    try view.replay { entries in
      replay.entries += entries.count
      for entry in entries { replay.payloadBytes += entry.payload.count }
      return true
    }
    replay.scanNanoseconds = scanEnd - start
    replay.replayNanoseconds = Clock.nanoseconds - scanEnd
    replay.cpuNanoseconds = CPUTime.nanoseconds
    replay.peakBytes = PeakMemory.bytes
    return replay
  }

  /// Replays the log at `path` in a child process.
  static func runInChildProcess(_ path: String) throws -> ReplaySample {
    let output = try ProcessRunner.output(of: [ReplayOnce.name, path])
    let numbers = output.split(separator: " ").compactMap { UInt64($0) }
    guard numbers.count == 6 else {
      throw BenchmarkError(reason: "expected 6 numbers from \(ReplayOnce.name), found '\(output)'")
    }
    return ReplaySample(
      entries: Int(numbers[0]), payloadBytes: Int(numbers[1]), scanNanoseconds: numbers[2],
      replayNanoseconds: numbers[3], cpuNanoseconds: numbers[4], peakBytes: numbers[5])
  }

  fileprivate var line: String {
    "\(entries) \(payloadBytes) \(scanNanoseconds) \(replayNanoseconds) "
      + "\(cpuNanoseconds) \(peakBytes)"
  }
}

/// The hidden subcommand that runs one replay and prints its measurements.
struct ReplayOnce: ParsableCommand {
  static let name = "replay-once"
  static let configuration = CommandConfiguration(commandName: name, shouldDisplay: false)

  @Argument var path: String

  func run() throws {
    try reportingErrors { try StandardOutput.line(ReplaySample.run(path).line) }
  }
}

/// The replay results for one cache state, over all rounds.
struct ReplayResult {
  let cache: ReplayBenchmark.Cache
  /// The total size of the segments, excluding unwritten space.
  let logBytes: Int
  var replays: [ReplaySample] = []
  /// The duration of the raw read in each round.
  var probeNanoseconds: [UInt64] = []
  /// The fraction of the log that was in the page cache at the start of each replay.
  var cachedFractions: [Double] = []
  var backgroundLoad = BackgroundLoad()

  /// The raw read time divided by the replay time, for each round.
  var ratios: [Double] {
    zip(probeNanoseconds, replays).map { Double($0) / Double($1.nanoseconds) }
  }

  /// The row label. It shows the cached percentage if the cache was not in the intended state.
  private var name: String {
    let fraction = Statistics.median(cachedFractions)
    let isAsIntended = cache == .cold ? fraction < 0.01 : fraction > 0.99
    return isAsIntended
      ? "\(cache), \(TextFormat.bytes(logBytes))"
      : "\(cache), \(TextFormat.decimal(fraction * 100, 0))% cached"
  }

  private func median(_ value: (ReplaySample) -> Double) -> Double {
    Statistics.median(replays.map(value))
  }

  /// Returns the throughput in MB/s.
  private func speed(_ bytes: Int, _ nanoseconds: Double) -> Double {
    Double(bytes) * 1e3 / max(nanoseconds, 1)
  }

  var payloadSpeed: Double { median { speed($0.payloadBytes, Double($0.nanoseconds)) } }
  var logSpeed: Double { median { speed(logBytes, Double($0.nanoseconds)) } }
  var probeSpeed: Double {
    Statistics.median(probeNanoseconds.map { speed(logBytes, Double($0)) })
  }
  var scanNanoseconds: Double { median { Double($0.scanNanoseconds) } }
  var cpuNanosecondsPerKiB: Double {
    median { Double($0.cpuNanoseconds) * 1024 / Double(max($0.payloadBytes, 1)) }
  }
  var peakBytes: UInt64 { replays.map(\.peakBytes).max() ?? 0 }
}

extension ReplayResult: Reportable {
  static let columns = [
    Column("replay", 18, .left), Column("payload MB/s", 13), Column("log MB/s", 9),
    Column("raw MB/s", 9), Column("ratio", 6), Column("min-max", 12), Column("CPU us/KiB", 11),
    Column("peak MB", 8),
  ]

  var cells: [String] {
    [
      name, TextFormat.decimal(payloadSpeed, 0),
      TextFormat.decimal(logSpeed, 0), TextFormat.decimal(probeSpeed, 0),
      TextFormat.decimal(Statistics.median(ratios), 2), ReportFormat.range(ratios, 2),
      TextFormat.decimal(cpuNanosecondsPerKiB / 1e3, 2),
      TextFormat.decimal(Double(peakBytes) / 1e6, 1),
    ]
  }

  func write(to line: inout JSONWriter) {
    line.field("part", "replay")
    line.field("scenario", cache.rawValue)
    line.field("entries", replays.first?.entries ?? 0)
    line.field("payload_bytes", replays.first?.payloadBytes ?? 0)
    line.field("log_bytes", logBytes)
    line.field("cached_fraction_before", Statistics.median(cachedFractions), places: 4)
    line.field("payload_megabytes_per_second", payloadSpeed, places: 1)
    line.field("log_megabytes_per_second", logSpeed, places: 1)
    line.field("probe_megabytes_per_second", probeSpeed, places: 1)
    line.field("ratio", Statistics.median(ratios), places: 4)
    line.field("ratios", ratios, places: 4)
    line.field("scan_ns", scanNanoseconds, places: 0)
    line.field("cpu_ns_per_kibibyte", cpuNanosecondsPerKiB, places: 1)
    line.field("peak_resident_bytes", peakBytes)
    line.field(backgroundLoad)
  }
}
