// ReplicationBaseline: what a replicated log can do on this machine at most: a program in C that does nothing but that.
//
// What must always hold: it has as many clients as the group, in the same place: within the leader, or behind sockets.

import CLogProbe

struct ReplicationBaseline {
  let overSockets: Bool

  /// The first latencies that are kept.
  private static let latenciesMax = 4 << 20

  /// Nil where there is no such thing: it needs epoll(7).
  ///
  /// - Parameter burden: nanoseconds of processor time that an answer takes more than it has to.
  func run(
    _ clients: Int, _ load: Load, burden: Double = 0, for nanoseconds: UInt64, in directory: String
  ) throws(ProbeError) -> ClusterSlice? {
    var result = cprobe_result()
    var latencies = [UInt32](repeating: 0, count: Self.latenciesMax)
    let status = unsafe latencies.withUnsafeMutableBufferPointer {
      unsafe cprobe_group(
        directory, overSockets ? 1 : 0, UInt32(clients), UInt32(load.pipeline), load.bytes,
        UInt64(burden), nanoseconds, $0.baseAddress, $0.count, &result)
    }
    do {
      try ProbeError.check(directory, status)
    } catch  where error.isUnsupported {
      return nil
    }
    var slice = ClusterSlice(
      answers: Int(result.operations), nanoseconds: result.nanoseconds,
      processorNanoseconds: result.processor_nanoseconds)
    for latency in latencies.prefix(slice.answers) { slice.latencies.add(UInt64(latency)) }
    return slice
  }
}
