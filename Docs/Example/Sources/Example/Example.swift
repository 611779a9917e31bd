// Example: a program with a replicated log in it. Run it twice with the same directory: the second time goes on where
// the first one ended.
//
//   swift run --package-path Docs/Example Example DIRECTORY

import Accounts
import Logging
import RaftLog
import RaftTransport
import ServiceLifecycle

@main
struct Example {
  static func main() async throws {
    let directory = CommandLine.arguments.dropFirst().first ?? "accounts"
    // A group of one. For three give each program its own id and directory, and all of them the same three peers.
    let settings = ReplicatedLogOptions(
      id: 1, path: directory, peers: [PeerAddress(id: 1, host: "127.0.0.1", port: 7411)],
      logger: Logger(label: "example"))
    let log = try ReplicatedLog(settings, machine: Accounts())

    // A server would go on until it is asked to end: a leader hands over first.
    let services = ServiceGroup(
      services: [log], gracefulShutdownSignals: [.sigterm, .sigint], logger: settings.logger)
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
