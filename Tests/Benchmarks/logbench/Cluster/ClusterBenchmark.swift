import ArgumentParser
import RaftLogToolSupport

/// A cluster that can be benchmarked with concurrent clients.
protocol SystemUnderTest {
  /// Runs clients for the given duration. Each sends its next request as soon as it gets a reply.
  func runClients(_ clients: Int, _ load: ClientLoad, for nanoseconds: UInt64) throws -> Sample
  /// The process IDs of the nodes. Empty if the nodes run in this process.
  var processes: [Int32] { get }
}

/// Compares a cluster with the raw device, the replication baseline and external benchmarks.
///
/// Each round measures these systems one at a time, so that they do not compete for the host.
struct ClusterBenchmark {
  enum Kind: String, ExpressibleByArgument, CaseIterable {
    case embedded, daemons
  }

  let workspace: Workspace
  let kind: Kind
  let load: ClientLoad
  let schedule: Schedule
  var externalBenchmarks: [ExternalBenchmark] = []
  var includesBaseline = true

  /// Measures each client count on one cluster, and passes each result to `onResult` immediately.
  func measure(_ clientCounts: [Int], _ onResult: (ClusterResult) throws -> Void) throws {
    func measureAll(_ cluster: some SystemUnderTest) throws {
      // Warm up, because the first segments are small and the connections are new.
      _ = try cluster.runClients(64, load, for: schedule.nanoseconds)
      for clients in clientCounts { try onResult(measure(cluster, clients)) }
    }
    StandardError.progress("starting the cluster")
    switch kind {
    case .embedded: try EmbeddedCluster.run(in: workspace, measureAll)
    case .daemons: try DaemonCluster.run(in: workspace, measureAll)
    }
  }

  private func measure(_ cluster: some SystemUnderTest, _ clients: Int) throws -> ClusterResult {
    let nanoseconds = schedule.nanoseconds
    var comparison = Comparison(with: externalBenchmarks)
    var probe = try AppendProbe(
      workspace.freshPath("probe"), fileBytes: 64 << 20, writeBytes: 4 << 10)
    let baseline = includesBaseline ? ReplicationBaseline(overSockets: kind == .daemons) : nil
    try ProgressLine.rounds(schedule.rounds, of: TextFormat.count(clients, "client", "clients")) {
      Quiescence.waitForWrites(of: cluster.processes)
      // If the nodes run in this process, the CPU time includes that of the clients.
      comparison.raftlog.add(
        try .withCPUTime(of: cluster.processes) {
          try cluster.runClients(clients, load, for: nanoseconds)
        })
      Quiescence.waitForWrites(of: cluster.processes)
      try probe.run(for: nanoseconds / 2)
      if let sample = try baseline?.run(
        clients, load, for: nanoseconds, in: workspace.makeDirectory("compared"))
      {
        comparison.baseline.add(sample)
      }
      try comparison.sampleExternalBenchmarks(
        ["{clients}": "\(clients)", "{bytes}": "\(load.bytes)"], seconds: schedule.seconds,
        in: workspace)
    }
    comparison.device = probe.fasterSeries
    return ClusterResult(
      clients: clients, comparison: comparison,
      peakBytes: cluster.processes.compactMap { PeakMemory.bytes(of: $0) }.max())
  }
}

/// The results at one client count, over all rounds.
struct ClusterResult {
  let clients: Int
  let comparison: Comparison
  /// The highest peak RSS of any node so far, or `nil` if it is unavailable.
  let peakBytes: UInt64?

  var rows: [[Cell]] {
    comparison.rows.map { program, cells in
      [.label("", program, width: 16, json: ["program": program]), .count("clients", clients)]
        + cells
    }
  }
}
