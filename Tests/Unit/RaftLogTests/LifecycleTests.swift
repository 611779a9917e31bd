import InMemoryTracing
import LogIO
import NIOCore
import NIOPosix
import RaftClusterTools
import RaftLog
import ServiceLifecycle
import TestSupport
import Testing
import Tracing

/// Tests the lifecycle of a node with real threads, files and sockets.
@Suite struct LifecycleTests {
  private struct Consumer: Service {
    let body: @Sendable () async throws -> Void
    func run() async throws { try await body() }
  }

  private let directory = TemporaryDirectory()
  private var configuration: NodeConfiguration { .forTests(directory.path) }

  @Test func nodeThatNeverRanHoldsNoResources() async throws {
    weak var dropped: ClusterNode?
    do {
      let node = Sum.node(configuration)
      dropped = node
      #expect(try POSIXDirectory(path: directory.path).list().isEmpty)
    }
    #expect(dropped == nil)
    let stopped = Sum.node(configuration)
    stopped.stop()
    try await stopped.run()
    #expect(try POSIXDirectory(path: directory.path).list().isEmpty)
  }

  @Test func scopeReleasesTheDirectoryAndRethrows() async throws {
    struct Failure: Error {}
    for sum in 1...2 {
      let node = Sum.node(configuration)
      do {
        try await node.withRunning {
          #expect(try await node.perform(1) == sum)
          let error = await #expect(throws: LogError.self) {
            try await Sum.node(configuration).run()
          }
          #expect(error?.code == .locked)
          throw Failure()
        }
        Issue.record("the error was not rethrown")
      } catch is Failure {}
      let error = await #expect(throws: NodeError.self) { try await node.run() }
      #expect(error?.code == .alreadyRun)
    }
  }

  @Test func directoryOfAnotherKindOfNodeIsRejectedWithoutWrites() async throws {
    let log = ReplicatedLog(configuration: configuration)
    _ = try await log.withRunning { try await log.append("1".utf8) }
    let machine = Sum.node(configuration)
    let error = await #expect(throws: NodeError.self) {
      try await machine.withRunning { try await machine.perform(2) }
    }
    #expect(error?.message.contains("written by a ReplicatedLog") == true)
    let reopened = ReplicatedLog(configuration: configuration)
    #expect(
      try await reopened.withRunning { try await reopened.entries().values() } == [Bytes("1")])
  }

  @Test func requestToANodeThatIsNeverRunNamesTheCause() async {
    var configuration = configuration
    configuration.requestTimeout = .milliseconds(10)
    #expect(
      await requestError { try await Sum.node(configuration).perform(1) }?.code == .notRunning)
  }

  @Test func occupiedPortIsReportedByTheScopeAndByRequests() async throws {
    let members: [NodeID: String] = [1: "127.0.0.1:\(try await LocalCluster.reservePorts(1)[0])"]
    let other = TemporaryDirectory()
    defer { withExtendedLifetime(other) {} }
    let first = Sum.node(.forTests(other.path, members: members))
    try await first.withRunning {
      try await first.perform(1)
      let second = Sum.node(.forTests(directory.path, members: members))
      let error = await #expect(throws: NodeError.self) {
        try await second.withRunning { try await Task.sleep(for: .seconds(1800)) }
      }
      #expect(error?.code == .listenFailed)
      #expect(await requestError { try await second.perform(1) }?.nodeError == error)
      #expect(error?.errorDescription == error?.message)
    }
  }

  @Test(
    arguments: [
      ([1: "127.0.0.1:70000"], "from 1 to 65535"), ([1: "127.0.0.1"], "HOST:PORT"),
      ([2: "127.0.0.1:7001"], "do not include this node"),
      ([0: "a:1", 1: "b:1"], "use IDs from 1"),
    ] as [([NodeID: String], String)])
  func invalidMembersAreRejected(_ members: [NodeID: String], _ message: String) async {
    let node = Sum.node(.forTests(directory.path, members: members))
    let error = await #expect(throws: NodeError.self) { try await node.run() }
    #expect(error?.code == .invalidOptions && error?.message.contains(message) == true)
  }

  @Test func longestScrubCycleIsAccepted() async throws {
    var configuration = configuration
    configuration.options.scrubCycle = .seconds(Int64.max)
    let node = Sum.node(configuration)
    #expect(try await node.withRunning { try await node.perform(1) } == 1)
  }

  @Test(arguments: [Duration.zero, .seconds(-1)])
  func scrubCycleWithoutAPauseIsRejected(_ cycle: Duration) async {
    var configuration = configuration
    configuration.options.scrubCycle = cycle
    let error = await #expect(throws: NodeError.self) { try await Sum.node(configuration).run() }
    #expect(error?.code == .invalidOptions)
  }

  @Test func entryLimitThatExcludesATrimIsRejected() async {
    var configuration = configuration
    configuration.options.engine.entryBytesMax = 17
    let error = await #expect(throws: NodeError.self) { try await Sum.node(configuration).run() }
    #expect(error?.code == .invalidOptions)
  }

  @Test(arguments: [Duration.milliseconds(50), .seconds(Int64.max)])
  func invalidElectionTimeoutIsRejected(_ timeout: Duration) async {
    var configuration = configuration
    configuration.options.raft.electionTimeout = timeout
    configuration.options.raft.electionTimeoutMax = timeout
    let error = await #expect(throws: NodeError.self) { try await Sum.node(configuration).run() }
    #expect(error?.code == .invalidOptions)
  }

  /// The group shuts its services down in reverse order, so the node is still running when the
  /// consumer must end.
  @Test func gracefulShutdownEndsFollowingReadsAndLeaderServices() async throws {
    let log = ReplicatedLog(configuration: configuration)
    let (received, continuation) = AsyncStream.makeStream(of: String.self)
    let consumer = Consumer {
      for try await entry in log.follow() { continuation.yield(entry.payload.text) }
    }
    let observer = Consumer { for await _ in log.leadership {} }
    let producer = log.leaderService { term in
      try await log.append("hello".utf8, fence: term)
      try await Task.sleep(for: .seconds(1800))
    }
    let group = ServiceGroup(
      services: [log, consumer, observer, producer], logger: configuration.logger)
    async let running: Void = group.run()
    #expect(await received.first { _ in true } == "hello")
    await group.triggerGracefulShutdown()
    try await running
  }

  @Test func gracefulShutdownEndsObservers() async throws {
    let node = Sum.node(configuration)
    let (received, continuation) = AsyncStream.makeStream(of: Int.self)
    let observer = Consumer {
      for try await value in node.observe({ $0.value }) { continuation.yield(value) }
    }
    let group = ServiceGroup(services: [node, observer], logger: configuration.logger)
    async let running: Void = group.run()
    try await node.perform(3)
    #expect(await received.contains(3))
    await group.triggerGracefulShutdown()
    try await running
  }

  @Test func serviceGroupReportsTheFailureOfTheNode() async throws {
    let occupant = try await ServerBootstrap(group: .singletonMultiThreadedEventLoopGroup)
      .bind(host: "127.0.0.1", port: 0).get()
    defer { occupant.close(promise: nil) }
    let address = "127.0.0.1:\(occupant.localAddress?.port ?? 0)"
    let node = Sum.node(.forTests(directory.path, members: [1: address]))
    let observer = Consumer { for await _ in node.leadership {} }
    let worker = node.leaderService { _ in }
    let group = ServiceGroup(services: [node, observer, worker], logger: configuration.logger)
    let error = await #expect(throws: NodeError.self) { try await group.run() }
    #expect(error?.code == .listenFailed)
  }

  @Test func requestsHaveSpans() async throws {
    let tracer = InMemoryTracer()
    var configuration = configuration
    configuration.tracer = tracer
    let node = Sum.node(configuration)
    try await node.withRunning {
      try await tracer.withSpan("handler") { _ in
        try await node.perform(1)
        try await node.read { _ in }
        _ = await requestError { try await node.perform(1, fence: 99) }
      }
    }
    let spans = tracer.finishedSpans
    #expect(
      spans.map(\.operationName) == [
        "raftlog.perform", "raftlog.read", "raftlog.perform", "handler",
      ])
    #expect(spans.map(\.errors.count) == [0, 0, 1, 0])
    #expect(spans.dropLast().allSatisfy { $0.parentSpanID == spans.last?.spanID })
  }
}
