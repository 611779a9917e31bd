import InMemoryLogging
import LogBuffers
import LogIO
import Logging
import RaftLog
import TestSupport
import Testing

/// The storage events that a replicated node writes to its logger.
@Suite(.timeLimit(.minutes(1))) struct NodeReportingTests {
  private let temporary = TemporaryDirectory()
  private let handler = InMemoryLogHandler()

  /// Runs a one-node cluster until it has committed an entry and logged `message`.
  @discardableResult
  private func run(
    until message: Logger.Message, reserveBytes: Int = 0
  ) async throws -> [InMemoryLogHandler.Entry] {
    handler.clear()
    var configuration = NodeConfiguration.forTests(
      id: 1, path: temporary.path, peers: try await ReplicatedLogTests.addresses(1),
      logger: Logger(label: "test") { _ in handler })
    configuration.options.engine.reserveBytes = reserveBytes
    let node = ReplicatedStateMachine<Counter>(configuration)
    async let nodeTask: Void = node.run()
    do {
      defer { node.stop() }
      _ = try await node.perform("entry")
      while !handler.entries.contains(where: { $0.message == message }) {
        try await Task.sleep(for: .milliseconds(1))
      }
    }
    try await nodeTask
    return handler.entries.filter { $0.message == message }
  }

  @Test func findingsAreLoggedOnlyAfterDamage() async throws {
    try await run(until: "node started")
    #expect(!handler.entries.contains { $0.message == "recovery finding" })

    try POSIXDirectory(path: temporary.path).open("vote-0", .update).write(Bytes("garbage"), at: 0)
    let restart = try await run(until: "recovery finding")
    let entry = try #require(restart.first { $0.metadata["file"] == "vote-0" })
    #expect(entry.level == .notice)
    #expect(entry.metadata["node"] == "1")
    let repairs = handler.entries.filter { $0.message == "corrupt file repaired" }
    #expect(repairs.map { $0.metadata["file"] } == ["vote-0"])
  }

  @Test func toleratedBackgroundErrorIsLogged() async throws {
    try await run(until: "node started")
    try POSIXDirectory(path: temporary.path).makeDirectory("reserve")
    let entries = try await run(until: "background file operation failed", reserveBytes: 4096)
    #expect(entries.map(\.level) == [.warning])
    #expect(entries.first?.metadata["path"] == "\(temporary.path)/reserve")
  }
}
