import ArgumentParser

/// The entry point of `raftlog-sim`.
@main
struct RaftlogSim: ParsableCommand {
  static let configuration = CommandConfiguration(
    commandName: "raftlog-sim",
    abstract: "Runs deterministic fault simulations of the write-ahead log and Raft.",
    subcommands: [
      StorageCommand.self, FlipsCommand.self, SectorsCommand.self, ImagesCommand.self,
      RepairsCommand.self, CoresCommand.self, ClusterCommand.self, RuntimeCommand.self,
      BackupsCommand.self, GroupsCommand.self, ScenarioCommand.self, WorkloadCommand.self,
    ])
}
