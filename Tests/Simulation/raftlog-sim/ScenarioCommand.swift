import ArgumentParser
import LogBuffers
import LogIO
import RaftLogToolSupport
import RaftSimulation
import SystemPackage

/// The `raftlog-sim scenario` command, which runs a `Scenario` script from a file.
struct ScenarioCommand: ParsableCommand {
  static let configuration = CommandConfiguration(
    commandName: "scenario",
    abstract: "Runs a scenario script on a cluster of Raft cores and prints the transcript.",
    discussion: """
      Exits with status 1 if an expectation in the script fails. For the syntax, see \
      Tests/Simulation/RaftSimulation/Core/Scenario/Scenario.swift. For examples, see \
      Tests/Unit/RaftTests/Scenarios.
      """)

  @Argument(help: "The path of the scenario script.")
  var file: String

  func run() throws {
    let path = FilePath(file)
    guard let name = path.lastComponent else {
      throw ValidationError("'\(file)' is not a file path.")
    }
    let folder = path.removingLastComponent().string
    let script = try POSIXDirectory(path: folder.isEmpty ? "." : folder).open(name.string, .read)
    let text = try script.read(try script.size(), at: 0).text
    let scenario = Scenario()
    // Print the transcript even if the script fails, because it shows what led to the failure.
    defer { print(scenario.transcript, terminator: "") }
    try scenario.run(text)
  }
}
