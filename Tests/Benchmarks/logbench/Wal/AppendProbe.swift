import CLogProbe
import RaftLogToolSupport
import SystemPackage

/// Measures the device's rate of raw synced writes from one thread.
///
/// Each round measures both buffered and `O_DIRECT` writes. The log is compared with the faster
/// mode, so that its relative throughput is not overstated.
struct AppendProbe {
  enum Mode: String, CaseIterable {
    case buffered, direct
  }

  struct Sample {
    var syncsPerSecond: Double
  }

  /// The samples collected so far.
  struct Results {
    fileprivate(set) var samples: [Mode: [Sample]] = [:]
    fileprivate var latenciesByMode: [Mode: LatencyHistogram] = [:]

    /// Returns the median syncs per second, or `nil` if there are no samples for `mode`. An
    /// unsupported mode never has samples.
    func median(_ mode: Mode) -> Double? {
      samples[mode].map { Statistics.median($0.map(\.syncsPerSecond)) }
    }

    /// The mode with the higher median rate.
    var bestMode: Mode { median(.direct) ?? 0 > median(.buffered) ?? 0 ? .direct : .buffered }
    var bestSamples: [Sample] { samples[bestMode] ?? [] }
    var syncsPerSecond: Double { median(bestMode) ?? 0 }
    var latencies: LatencyHistogram { latenciesByMode[bestMode] ?? LatencyHistogram() }
  }

  private let path: String
  private let writeBytes: Int
  private var offset: UInt64 = 0
  private var supportsDirectIO = true
  private(set) var results = Results()

  /// An assumed lower bound on sync latency, used to size the latency buffer.
  private static let latencyNanosecondsMin: UInt64 = 10_000

  init(path: String, writeBytes: Int) {
    self.path = path
    self.writeBytes = writeBytes
  }

  /// Creates the zero-filled file that probes overwrite.
  static func prepare(_ path: String, bytes: Int) throws(ProbeError) {
    try ProbeError.check(path, unsafe cprobe_prepare(path, UInt64(bytes)))
  }

  /// Prepares a file and overwrites `bytes` of it with one sync per MiB, using `O_DIRECT` if
  /// possible.
  ///
  /// - Returns: The elapsed time in nanoseconds, excluding the preparation.
  static func measureSequentialWrite(_ path: String, bytes: Int) throws(ProbeError) -> UInt64 {
    let chunkBytes = 1 << 20
    try prepare(path, bytes: bytes + chunkBytes)
    var (offset, result) = (UInt64(0), cprobe_result())
    for mode in [Mode.direct, .buffered] {
      let status = unsafe cprobe_append(
        path, chunkBytes, mode == .direct ? 1 : 0, UInt64(bytes / chunkBytes), .max, &offset, nil,
        0, &result)
      do {
        try ProbeError.check(path, status)
        break
      } catch  where mode == .direct && error.isUnsupported {}
    }
    return result.nanoseconds
  }

  /// Takes one sample in each mode, splitting the duration equally.
  mutating func run(for nanoseconds: UInt64) throws(ProbeError) {
    for mode in Mode.allCases { try run(mode, for: nanoseconds / 2) }
  }

  private mutating func run(_ mode: Mode, for nanoseconds: UInt64) throws(ProbeError) {
    if mode == .direct, !supportsDirectIO { return }
    var result = cprobe_result()
    let latenciesMax = Int(nanoseconds / Self.latencyNanosecondsMin) + 1
    var latencies = [UInt32](repeating: 0, count: latenciesMax)
    let status = unsafe latencies.withUnsafeMutableBufferPointer {
      unsafe cprobe_append(
        path, writeBytes, mode == .direct ? 1 : 0, .max, nanoseconds, &offset, $0.baseAddress,
        $0.count, &result)
    }
    do {
      try ProbeError.check(path, status)
    } catch  where mode == .direct && error.isUnsupported {
      supportsDirectIO = false
      return
    }
    results.samples[mode, default: []].append(
      Sample(syncsPerSecond: Double(result.operations) * 1e9 / Double(max(result.nanoseconds, 1))))
    for latency in latencies.prefix(Int(result.operations)) {
      results.latenciesByMode[mode, default: LatencyHistogram()].add(UInt64(latency))
    }
  }
}

/// A raw write probe that includes some of a log's overheads, to show what each of them costs.
enum LoadedBaseline: CaseIterable {
  /// Writes to preallocated but unwritten extents, as a growing log does.
  case unwrittenExtents
  /// Like `unwrittenExtents`, but uses as much CPU time per write as the log does.
  case cpu
  /// Like `unwrittenExtents`, with one thread per appender that blocks until its record is synced.
  case threads

  /// Takes one sample and returns its throughput in records per second.
  ///
  /// - Parameters:
  ///   - scenario: The record size and concurrency.
  ///   - mode: The I/O mode that was faster for the plain probe.
  ///   - path: The file to write. An existing file is truncated.
  ///   - logCPUPerWrite: The log's CPU time per write, in nanoseconds.
  ///   - nanoseconds: The duration of the sample.
  func run(
    _ scenario: AppendScenario, _ mode: AppendProbe.Mode, _ path: String, logCPUPerWrite: Double,
    for nanoseconds: UInt64
  ) throws(ProbeError) -> Double {
    let unloaded = try measure(
      scenario, mode, path, extraCPUNanoseconds: 0, for: nanoseconds / (self == .cpu ? 2 : 1))
    guard self == .cpu else { return unloaded.recordsPerSecond }
    // The probe already spends CPU time in system calls, so add only the difference.
    let extra = max(0, logCPUPerWrite - unloaded.cpuPerWrite)
    return try measure(
      scenario, mode, path, extraCPUNanoseconds: UInt64(extra), for: nanoseconds / 2
    )
    .recordsPerSecond
  }

  private func measure(
    _ scenario: AppendScenario, _ mode: AppendProbe.Mode, _ path: String,
    extraCPUNanoseconds: UInt64,
    for nanoseconds: UInt64
  ) throws(ProbeError) -> (recordsPerSecond: Double, cpuPerWrite: Double) {
    let count = self == .threads ? scenario.appenderCount : 1
    let recordsPerAppender = scenario.recordsPerCommit / count
    var result = cprobe_result()
    let status = unsafe cprobe_shared_append(
      path, 256 << 20, scenario.recordBytes * recordsPerAppender, UInt32(count),
      mode == .direct ? 1 : 0,
      extraCPUNanoseconds, nanoseconds, &result)
    try ProbeError.check(path, status)
    let operations = Double(max(result.operations, 1))
    return (
      operations * Double(recordsPerAppender) * 1e9 / Double(max(result.nanoseconds, 1)),
      Double(result.cpu_nanoseconds) / operations
    )
  }
}

/// A failed system call in a probe.
struct ProbeError: Error, CustomStringConvertible {
  let path: String
  let errno: Errno

  var description: String { "I/O probe failed on \(path): \(errno)" }

  /// Whether the platform or file system is missing a required feature, such as `O_DIRECT`.
  var isUnsupported: Bool { errno == .invalidArgument || errno == .notSupported }

  /// Throws an error with the current `errno` if `status` is negative.
  static func check(_ path: String, _ status: some SignedInteger) throws(ProbeError) {
    if status < 0 { throw ProbeError(path: path, errno: SystemError.last) }
  }
}
