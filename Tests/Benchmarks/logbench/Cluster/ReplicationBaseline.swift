import CLogProbe

/// A minimal replication program in C, which gives an upper bound on throughput for this host.
struct ReplicationBaseline {
  /// Whether clients connect over TCP instead of running in the leader's event loop. For a fair
  /// comparison, this must match the cluster being measured.
  let overSockets: Bool

  /// The maximum number of latencies to record. Later latencies are dropped.
  private static let latenciesMax = 4 << 20

  /// Takes one sample. Returns `nil` on platforms without epoll(7).
  func run(
    _ clients: Int, _ load: ClientLoad, for nanoseconds: UInt64, in directory: String
  ) throws(ProbeError) -> Sample? {
    do {
      return try unsafe Sample.ofProbe(directory, latenciesMax: Self.latenciesMax) {
        latencies, result in
        unsafe cprobe_replicate(
          directory, overSockets ? 1 : 0, UInt32(clients), UInt32(load.pipeline), load.bytes,
          nanoseconds, latencies, Self.latenciesMax, &result)
      }
    } catch  where error.isUnsupported {
      return nil
    }
  }
}
