import CoreMetrics
import Dispatch
import Logging
import RaftLogTesting
import TestSupport
import Testing

@Suite(.timeLimit(.minutes(10))) struct LoggingTests {
  private struct RecordingHandler: LogHandler {
    let messages = Recorded<String>()
    var logLevel = Logger.Level.info
    var metadata = Logger.Metadata()

    subscript(metadataKey key: String) -> Logger.Metadata.Value? {
      get { metadata[key] }
      set { metadata[key] = newValue }
    }

    func log(event: LogEvent) { messages.append("\(event.message)") }
  }

  /// Records the increments of the counter of dropped messages, and discards all other metrics.
  private final class DropCounter: MetricsFactory, CounterHandler {
    let increments = Recorded<Int64>()

    func increment(by amount: Int64) { increments.append(amount) }
    func reset() {}

    func makeCounter(label: String, dimensions: [(String, String)]) -> any CounterHandler {
      label == "raftlog.log_messages_dropped" ? self : NOOPMetricsHandler.instance
    }

    func makeRecorder(label: String, dimensions: [(String, String)], aggregate: Bool)
      -> any RecorderHandler
    { NOOPMetricsHandler.instance }

    func makeTimer(label: String, dimensions: [(String, String)]) -> any TimerHandler {
      NOOPMetricsHandler.instance
    }

    func destroyCounter(_ handler: any CounterHandler) {}
    func destroyRecorder(_ handler: any RecorderHandler) {}
    func destroyTimer(_ handler: any TimerHandler) {}
  }

  private let directory = TemporaryDirectory()
  private let handler = RecordingHandler()
  private var logger: Logger { Logger(label: "test") { _ in handler } }

  @Test func droppedMessagesAreCountedInTheMetric() async throws {
    let counter = DropCounter()
    var configuration = NodeConfiguration.forTests(directory.path)
    configuration.logger = LogMessageQueue(logger, bytesMax: 0).wrap(logger)
    configuration.metrics = counter
    let node = Sum.node(configuration)
    try await node.withRunning { _ = try await node.perform(1) }
    #expect(!counter.increments.all.isEmpty)
    #expect(!handler.messages.all.contains("node started"))
  }

  @Test func shutdownReportsABlockedStateMachine() async throws {
    var configuration = NodeConfiguration.forTests(directory.path)
    configuration.logger = logger
    let (node, gate) = (Sum.node(configuration), DispatchSemaphore(value: 0))
    async let running: Void = node.run()
    try await node.perform(1)
    async let blocked: Void = node.read { _ in
      node.stop()
      gate.wait()
    }
    while !handler.messages.all.contains("shutdown is waiting for the state machine") {
      try await Task.sleep(for: .milliseconds(10))
    }
    gate.signal()
    _ = try? await blocked
    try await running
  }

  @Test func joiningRemovedAndQuorumlessNodesFallSilent() async throws {
    let cluster = try TestCluster { [logger] configuration in
      var configuration = configuration
      configuration.logger = logger
      return Sum.node(configuration)
    }
    let (leader, removed) = (try cluster.leader(), try cluster.follower())
    let node = cluster[leader]
    try await cluster.run {
      _ = try await node.perform(1)
      _ = try await node.remove(removed)
    }
    try cluster.join(4)
    cluster.advance(by: .seconds(1))
    cluster.kill(leader)
    cluster.advance(by: .seconds(30))
    let messages = handler.messages.all
    cluster.advance(by: .seconds(60))
    #expect(messages.contains("role changed") && handler.messages.all == messages)
  }
}
