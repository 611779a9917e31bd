import Accounts
import Logging
import RaftLog
import ServiceLifecycle

/// Runs a node and submits three commands. The balances persist from one run to the next.
///
///     swift run --package-path Docs/Example Example DIRECTORY
@main
struct Example {
  static func main() async throws {
    let directory = CommandLine.arguments.dropFirst().first ?? "accounts"
    // A single-node cluster. For more nodes, list all of them in `peers` on every node.
    let options = ReplicatedLogOptions(
      id: 1, path: directory, peers: [PeerAddress(id: 1, host: "127.0.0.1", port: 7411)],
      logger: Logger(label: "example"))
    let log = try ReplicatedLog(options, machine: Accounts())

    let services = ServiceGroup(
      services: [log], gracefulShutdownSignals: [.sigterm, .sigint], logger: options.logger)
    async let running: Void = services.run()
    try await use(log)
    await services.triggerGracefulShutdown()
    try await running
  }

  static func use(_ log: ReplicatedLog<Accounts>) async throws {
    print(try await log.perform(Command.deposit(to: "anna", 10).encoded))
    print(try await log.perform(Command.transfer(from: "anna", to: "ben", 3).encoded))
    print(try await log.perform(Command.transfer(from: "ben", to: "anna", 1000).encoded))
    let balances = try await log.read { $0.balances }
    for (name, balance) in balances.sorted(by: { $0.key < $1.key }) { print(name, balance) }
  }
}
