// logbench: how fast the log is, as a share of what the device can do.
//
// What must always hold: nothing is measured without the raw probe beside it, in the same run, turn
// and turn about; what others did to the machine meanwhile is said.

import ArgumentParser
import CLogPOSIX
import RaftLogToolSupport

@main
struct Logbench: ParsableCommand {
  static let configuration = CommandConfiguration(
    commandName: "logbench",
    abstract: "Measures the log beside raw probes of the device, in the same run.",
    subcommands: [
      All.self, Wal.self, Cluster.self, Curves.self, Failover.self, Recover.self, CatchUp.self,
      Core.self, Cost.self, Workload.self, ReplayOnce.self, CostOnce.self,
    ])

  static func main() {
    StandardStreams.prepare()
    // Each client is a connection, and shells let a program have few.
    _ = raftlog_raise_descriptor_limit()
    main(nil)
  }
}
