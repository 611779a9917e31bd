import ArgumentParser
import ExampleSupport
import RaftLog
import ServiceLifecycle

@main
struct Feed: AsyncParsableCommand {
  static let configuration = CommandConfiguration(
    abstract: "Appends each line of input to a replicated log, and prints the lines of all nodes.")

  @OptionGroup var node: NodeArguments
  @Option(help: "The amount of log to keep.") var retainBytes = 1 << 30
  @Option(help: "How long to keep an entry.") var retainSeconds = 7 * 86_400

  func run() async throws {
    let log = ReplicatedLog(configuration: node.configuration)
    let producer = Console(log) { line in try await log.append(line.utf8) }
    let consumer = Consumer(log: log, cursorPath: "\(node.data)/cursor")
    let retention = log.leaderService { _ in
      try await log.setRetention(bytes: retainBytes, age: .seconds(retainSeconds))
    }

    try await ServiceGroup(
      services: [log, retention, consumer, producer],
      gracefulShutdownSignals: [.sigterm, .sigint], logger: log.configuration.logger
    ).run()
  }
}
