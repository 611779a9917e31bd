import LogIO
import CLogProbe
import SystemPackage

/// A failed system call in a probe.
struct ProbeError: Error, CustomStringConvertible {
  let path: String
  let errno: Errno

  var description: String { "I/O probe failed on \(path): \(errno)" }

  /// Whether the platform or file system is missing a required feature, such as `O_DIRECT`.
  var isUnsupported: Bool { errno == .invalidArgument || errno == .notSupported }

  /// Throws an error with the current `errno` if `status` is negative.
  static func check(_ path: String, _ status: some SignedInteger) throws(ProbeError) {
    if status < 0 { throw ProbeError(path: path, errno: lastError()) }
  }
}

extension Sample {
  /// Runs a C probe, which fills in a result and a buffer of up to `latenciesMax` latencies.
  ///
  /// `path` names the probe's file in errors.
  static func ofProbe(
    _ path: String, latenciesMax: Int,
    _ probe: (UnsafeMutablePointer<UInt32>?, inout cprobe_result) -> Int32
  ) throws(ProbeError) -> Sample {
    var result = cprobe_result()
    var latencies = [UInt32](repeating: 0, count: latenciesMax)
    let status = unsafe latencies.withUnsafeMutableBufferPointer {
      unsafe probe($0.baseAddress, &result)
    }
    try ProbeError.check(path, status)
    var sample = Sample(
      operations: Int(result.operations), nanoseconds: result.nanoseconds,
      cpuNanoseconds: result.cpu_nanoseconds == 0 ? nil : result.cpu_nanoseconds)
    for latency in latencies.prefix(sample.operations) { sample.latencies.add(UInt64(latency)) }
    return sample
  }
}
