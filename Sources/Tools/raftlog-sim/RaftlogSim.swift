import ArgumentParser

/// The entry point of `raftlog-sim`.
@main
struct RaftlogSim: ParsableCommand {
  static let configuration = CommandConfiguration(
    commandName: "raftlog-sim",
    abstract: "Runs deterministic fault simulations of the write-ahead log and Raft.",
    subcommands: [
      Storage.self, Flips.self, Sectors.self, Images.self, Repairs.self, Cores.self,
      ClusterCommand.self, Script.self,
    ])
}
