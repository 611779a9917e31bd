import CLogProbe

/// Measures the device's rate of raw synced writes from one thread.
///
/// Each round measures both buffered and `O_DIRECT` writes. The log is compared with the faster
/// mode, so that its relative throughput is not overstated.
struct AppendProbe {
  private let path: String
  private let writeBytes: Int
  private let recordsPerWrite: Int
  private var offset: UInt64 = 0
  private var buffered = Series("device")
  /// Has no samples if the file system does not support `O_DIRECT`.
  private var direct = Series("device")

  /// An assumed lower bound on sync latency, used to size the latency buffer.
  private static let latencyNanosecondsMin: UInt64 = 10_000

  /// Creates a zero-filled file, which the probe overwrites, wrapping around at its end.
  ///
  /// Each write counts as `recordsPerWrite` operations.
  init(_ path: String, fileBytes: Int, writeBytes: Int, recordsPerWrite: Int = 1) throws(ProbeError)
  {
    (self.path, self.writeBytes, self.recordsPerWrite) = (path, writeBytes, recordsPerWrite)
    try ProbeError.check(path, unsafe cprobe_prepare(path, UInt64(fileBytes)))
  }

  /// The samples of the mode with the higher median rate.
  var fasterSeries: Series {
    direct.rates.median ?? 0 > buffered.rates.median ?? 0 ? direct : buffered
  }

  /// Takes one sample in each mode, splitting the duration equally.
  mutating func run(for nanoseconds: UInt64) throws(ProbeError) {
    let latenciesMax = Int(nanoseconds / 2 / Self.latencyNanosecondsMin) + 1
    buffered.add(try write(isDirect: false, for: nanoseconds / 2, latenciesMax: latenciesMax))
    do {
      direct.add(try write(isDirect: true, for: nanoseconds / 2, latenciesMax: latenciesMax))
    } catch  where error.isUnsupported {}
  }

  /// Takes one sample at a fixed rate, with `O_DIRECT` if possible.
  mutating func run(at rate: Int, for nanoseconds: UInt64) throws {
    let isDirect = (try? write(isDirect: true, writesMax: 1)) != nil
    let sample = try Sample.paced(at: rate, for: nanoseconds) {
      try write(isDirect: isDirect, writesMax: 1).nanoseconds
    }
    if isDirect { direct.add(sample) } else { buffered.add(sample) }
  }

  /// Prepares a file and overwrites `bytes` of it with one sync per MiB, using `O_DIRECT` if
  /// possible.
  ///
  /// - Returns: The elapsed time in nanoseconds, excluding the preparation.
  static func measureSequentialWrite(_ path: String, bytes: Int) throws(ProbeError) -> UInt64 {
    let chunkBytes = 1 << 20
    var probe = try AppendProbe(path, fileBytes: bytes + chunkBytes, writeBytes: chunkBytes)
    let writes = UInt64(bytes / chunkBytes)
    do {
      return try probe.write(isDirect: true, writesMax: writes).nanoseconds
    } catch  where error.isUnsupported {
      return try probe.write(isDirect: false, writesMax: writes).nanoseconds
    }
  }

  private mutating func write(
    isDirect: Bool, writesMax: UInt64 = .max, for nanoseconds: UInt64 = .max, latenciesMax: Int = 0
  ) throws(ProbeError) -> Sample {
    var sample = try unsafe Sample.ofProbe(path, latenciesMax: latenciesMax) { latencies, result in
      unsafe cprobe_append(
        path, writeBytes, isDirect ? 1 : 0, writesMax, nanoseconds, &offset, latencies,
        latenciesMax, &result)
    }
    sample.operations *= recordsPerWrite
    return sample
  }
}
