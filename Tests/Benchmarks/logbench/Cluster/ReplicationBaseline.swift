import CLogProbe

/// A minimal replication program in C, which gives an upper bound on throughput for this host.
struct ReplicationBaseline {
  /// Whether clients connect over TCP instead of running in the leader's event loop. For a fair
  /// comparison, this must match the cluster being measured.
  let overSockets: Bool

  /// The maximum number of latencies to record. Later latencies are dropped.
  private static let latenciesMax = 4 << 20

  /// Takes one sample. Returns `nil` on platforms without epoll(7).
  ///
  /// The nodes spin for a total of `extraCPUNanoseconds` per operation.
  func run(
    _ clients: Int, _ load: ClientLoad, extraCPUNanoseconds: Double = 0, for nanoseconds: UInt64,
    in directory: String
  ) throws(ProbeError) -> ClusterSample? {
    var result = cprobe_result()
    var latencies = [UInt32](repeating: 0, count: Self.latenciesMax)
    let status = unsafe latencies.withUnsafeMutableBufferPointer {
      unsafe cprobe_replicate(
        directory, overSockets ? 1 : 0, UInt32(clients), UInt32(load.pipeline), load.bytes,
        UInt64(extraCPUNanoseconds), nanoseconds, $0.baseAddress, $0.count, &result)
    }
    do {
      try ProbeError.check(directory, status)
    } catch  where error.isUnsupported {
      return nil
    }
    var sample = ClusterSample(
      operations: Int(result.operations), nanoseconds: result.nanoseconds,
      cpuNanoseconds: result.cpu_nanoseconds)
    for latency in latencies.prefix(sample.operations) { sample.latencies.add(UInt64(latency)) }
    return sample
  }
}
