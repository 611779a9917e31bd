import ArgumentParser
import CLogPOSIX
import RaftLogToolSupport

/// Benchmarks the write-ahead log and replicated clusters.
///
/// Absolute numbers depend on the host and its load, so throughput is reported as a ratio to a
/// reference measured in the same run. The benchmarks share these terms:
///
/// - A *probe* measures raw device I/O, without a log.
/// - The *baseline* is a minimal replication program in C. See `ReplicationBaseline`.
/// - A *sample* is one timed run of raftlog or of a reference.
/// - A *round* takes one sample of raftlog and one of each reference, so that changes in host load
///   affect them equally.
/// - A *record* is one appended payload. In raftlog, each record becomes one entry.
@main
struct Logbench: ParsableCommand {
  static let configuration = CommandConfiguration(
    commandName: "logbench",
    abstract: "Benchmarks raftlog and compares it with raw device performance.",
    subcommands: [
      All.self, Wal.self, Cluster.self, Failover.self, Recover.self, CatchUp.self,
      Streams.self, Groups.self, GroupHostProcess.self, Cost.self, ReplayOnce.self, CostOnce.self,
    ])

  static func main() {
    StandardStreams.prepare()
    // Each client needs a socket, and the default limit on open files is low.
    _ = raftlog_raise_descriptor_limit()
    main(nil)
  }
}
