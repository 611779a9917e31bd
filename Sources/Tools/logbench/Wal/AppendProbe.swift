// AppendProbe: raw writes and syncs, as fast as this device takes them from one thread.
//
// What must always hold: each round measures both ways of writing, through the page cache and around
// it, and the better one is the ceiling, so that the log is never held against a slow probe.

import CLogProbe
import RaftLogToolSupport
import SystemPackage

struct AppendProbe {
  enum Mode: String, CaseIterable {
    case buffered, direct
  }

  struct Slice {
    var syncsPerSecond: Double
  }

  /// What the probe's slices came to.
  struct Measured {
    fileprivate(set) var slices: [Mode: [Slice]] = [:]
    fileprivate var latenciesByMode: [Mode: LatencyHistogram] = [:]

    /// Nil for a mode that this file system does not have.
    func median(_ mode: Mode) -> Double? {
      slices[mode].map { Samples.median($0.map(\.syncsPerSecond)) }
    }

    /// The mode that does more.
    var mode: Mode { median(.direct) ?? 0 > median(.buffered) ?? 0 ? .direct : .buffered }
    var better: [Slice] { slices[mode] ?? [] }
    var syncsPerSecond: Double { median(mode) ?? 0 }
    var latencies: LatencyHistogram { latenciesByMode[mode] ?? LatencyHistogram() }
  }

  private let path: String
  private let writeBytes: Int
  private var offset: UInt64 = 0
  private var isDirectPossible = true
  private(set) var measured = Measured()

  /// No device syncs faster than this.
  private static let latencyNanosecondsMin: UInt64 = 10_000

  init(path: String, writeBytes: Int) {
    self.path = path
    self.writeBytes = writeBytes
  }

  /// Makes the file that all probes write to.
  static func prepare(_ path: String, bytes: Int) throws(ProbeError) {
    try ProbeError.check(path, unsafe cprobe_prepare(path, UInt64(bytes)))
  }

  /// Writes so many bytes to a file that is made before, a mebibyte a sync, and around the page cache where that is possible.
  ///
  /// - Returns: nanoseconds.
  static func write(_ path: String, bytes: Int) throws(ProbeError) -> UInt64 {
    let piece = 1 << 20
    try prepare(path, bytes: bytes + piece)
    var (offset, result) = (UInt64(0), cprobe_result())
    for mode in [Mode.direct, .buffered] {
      let status = unsafe cprobe_append(
        path, piece, mode == .direct ? 1 : 0, UInt64(bytes / piece), .max, &offset, nil, 0, &result)
      do {
        try ProbeError.check(path, status)
        break
      } catch  where mode == .direct && error.isUnsupported {}
    }
    return result.nanoseconds
  }

  /// A slice of both modes, half of the time each.
  mutating func run(for nanoseconds: UInt64) throws(ProbeError) {
    for mode in Mode.allCases { try run(mode, for: nanoseconds / 2) }
  }

  private mutating func run(_ mode: Mode, for nanoseconds: UInt64) throws(ProbeError) {
    if mode == .direct, !isDirectPossible { return }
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
      isDirectPossible = false
      return
    }
    measured.slices[mode, default: []].append(
      Slice(syncsPerSecond: Double(result.operations) * 1e9 / Double(max(result.nanoseconds, 1))))
    for latency in latencies.prefix(Int(result.operations)) {
      measured.latenciesByMode[mode, default: LatencyHistogram()].add(UInt64(latency))
    }
  }
}

/// The same device with what a log has to do besides: what is left of the difference is the log's own.
enum LoadedBaseline: CaseIterable {
  /// It writes to space that is only reserved, like a log that grows.
  case space
  /// That, and each write uses as much processor time as the log does for one.
  case work
  /// Space, and each appender is a thread that sleeps until its record is synced.
  case appenders

  /// - Parameters:
  ///   - cell: what is appended.
  ///   - mode: how the device does more without it.
  ///   - path: the file that is written; it is made anew.
  ///   - work: processor time that the log uses for a write, in nanoseconds.
  ///   - nanoseconds: for how long.
  /// - Returns: records a second.
  func run(
    _ cell: AppendCell, _ mode: AppendProbe.Mode, _ path: String, work: Double,
    for nanoseconds: UInt64
  ) throws(ProbeError) -> Double {
    let own = try perform(cell, mode, path, burden: 0, for: nanoseconds / (self == .work ? 2 : 1))
    guard self == .work else { return own.recordsPerSecond }
    // Of what the log uses the system has a part, and that is here already.
    let more = max(0, work - own.processorPerWrite)
    return try perform(cell, mode, path, burden: UInt64(more), for: nanoseconds / 2)
      .recordsPerSecond
  }

  private func perform(
    _ cell: AppendCell, _ mode: AppendProbe.Mode, _ path: String, burden: UInt64,
    for nanoseconds: UInt64
  ) throws(ProbeError) -> (recordsPerSecond: Double, processorPerWrite: Double) {
    let count = self == .appenders ? cell.appenderCount : 1
    let recordsEach = cell.recordsPerCommit / count
    var result = cprobe_result()
    let status = unsafe cprobe_shared_append(
      path, 256 << 20, cell.recordBytes * recordsEach, UInt32(count), mode == .direct ? 1 : 0,
      burden, nanoseconds, &result)
    try ProbeError.check(path, status)
    let operations = Double(max(result.operations, 1))
    return (
      operations * Double(recordsEach) * 1e9 / Double(max(result.nanoseconds, 1)),
      Double(result.processor_nanoseconds) / operations
    )
  }
}

/// A probe that could not do its work.
struct ProbeError: Error, CustomStringConvertible {
  let path: String
  let errno: Errno

  var description: String { "the probe of \(path) failed: \(errno)" }

  /// O_DIRECT is not to be had here.
  var isUnsupported: Bool { errno == .invalidArgument || errno == .notSupported }

  /// Throws the reason of a call that returned a negative number.
  static func check(_ path: String, _ status: some SignedInteger) throws(ProbeError) {
    if status < 0 { throw ProbeError(path: path, errno: SystemError.last) }
  }
}
