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

  /// Returns the result for each cache state.
  func measure() throws -> [ReplayResult] {
    let path = workspace.freshPath("replay")
    defer { workspace.discard("replay") }
    try LogFiller().build(path, options: options, bytes: bytes)
    let probe = try ReadProbe(log: path)
    return try Cache.allCases.map { cache in
      var result = ReplayResult(cache: cache, logBytes: probe.bytes)
      try ProgressLine.rounds(rounds, of: "replay, \(cache)") {
        try prepare(cache, probe)
        result.cachedFractions.append(try probe.cachedFraction())
        result.replays.append(try ReplaySample.runInChildProcess(path))
        try prepare(cache, probe)
        result.probeNanoseconds.append(cache == .cold ? try probe.readCold() : try probe.readWarm())
      }
      return result
    }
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
  var payloadBytes: UInt64
  var nanoseconds: UInt64
  var cpuNanoseconds: UInt64
  var peakBytes: UInt64

  /// Replays the log at `path` in this process.
  static func run(_ path: String) throws -> ReplaySample {
    let start = Clock.nanoseconds
    let directory = try POSIXDirectory(path: path)
    let diagnosis = Diagnosis(try DirectoryEvidence.collect(directory))
    guard let view = LogView(diagnosis, in: directory) else {
      throw BenchmarkError(reason: "\(path): no log found in this directory")
    }
    var payloadBytes = 0
    try view.replay { entries in
      for entry in entries { payloadBytes += entry.payload.count }
      return true
    }
    return ReplaySample(
      payloadBytes: UInt64(payloadBytes), nanoseconds: Clock.nanoseconds - start,
      cpuNanoseconds: CPUTime.nanoseconds, peakBytes: PeakMemory.bytes)
  }

  /// Replays the log at `path` in a child process.
  static func runInChildProcess(_ path: String) throws -> ReplaySample {
    let output = try ProcessRunner.output(of: [ReplayOnce.name, path])
    let numbers = output.split(separator: " ").compactMap { UInt64($0) }
    guard numbers.count == 4 else {
      throw BenchmarkError(reason: "expected 4 numbers from \(ReplayOnce.name), found '\(output)'")
    }
    return ReplaySample(
      payloadBytes: numbers[0], nanoseconds: numbers[1], cpuNanoseconds: numbers[2],
      peakBytes: numbers[3])
  }

  fileprivate var line: String { "\(payloadBytes) \(nanoseconds) \(cpuNanoseconds) \(peakBytes)" }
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

  // The throughput of the replay and of the raw read in each round, in MB/s.
  private var logSpeeds: [Double] {
    replays.map { Double(logBytes) * 1e3 / Double($0.nanoseconds) }
  }
  private var probeSpeeds: [Double] { probeNanoseconds.map { Double(logBytes) * 1e3 / Double($0) } }

  var ratios: [Double] { logSpeeds.ratios(to: probeSpeeds) }
  var peakMegabytes: [Double] { replays.map { Double($0.peakBytes) / 1e6 } }

  var cells: [Cell] {
    let payloadSpeeds = replays.map { Double($0.payloadBytes) * 1e3 / Double($0.nanoseconds) }
    let cpuCosts = replays.map { Double($0.cpuNanoseconds) / 1e3 * 1024 / Double($0.payloadBytes) }
    return [
      .label("replay", "\(cache)", width: 6, json: ["part": "replay", "scenario": "\(cache)"]),
      .number("cached", cachedFractions.median, places: 2, key: "cached_fraction_before"),
      .number("MB", Double(logBytes) / 1e6, key: "megabytes"),
      .number("payload MB/s", payloadSpeeds.median, key: "payload_megabytes_per_second"),
      .number("log MB/s", logSpeeds.median, key: "log_megabytes_per_second"),
      .number("raw MB/s", probeSpeeds.median, key: "probe_megabytes_per_second"),
      .number("CPU us/KiB", cpuCosts.median, places: 2, key: "cpu_us_per_kibibyte"),
      .number("peak MB", peakMegabytes.max(), places: 1, key: "peak_megabytes"),
    ] + Cell.ratio(ratios)
  }
}
