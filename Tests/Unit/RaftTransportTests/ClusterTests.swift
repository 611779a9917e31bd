import LogBuffers
import LogFormat
import LogStorage
import NIOCore
import NIOPosix
import Raft
import RaftLog
import RaftNode
import RaftTransport
import ServiceLifecycle
import TestSupport
import Testing

/// Tests the public API on clusters with real threads, sockets and disks.
@Suite struct ClusterTests {
  private typealias Node = ReplicatedStateMachine<Counter>

  /// Runs a three-node cluster for the duration of `body`.
  private static func withCluster(
    _ body: @escaping @Sendable ([Node]) async throws -> Void
  ) async throws {
    let peers = try await ReplicatedLogTests.addresses(3)
    let directories = peers.map { _ in TemporaryDirectory() }
    defer { withExtendedLifetime(directories) {} }
    let nodes = zip(peers, directories).map { peer, directory in
      var configuration = NodeConfiguration.forTests(
        id: peer.id, path: directory.path, peers: peers, logger: silentLogger)
      // On a busy machine, a needless election would leave the outcome of a command unknown.
      configuration.options.raft.electionTimeout = .seconds(2)
      return Node(configuration)
    }
    try await withThrowingTaskGroup { group in
      for node in nodes {
        group.addTask { () -> (any Error)? in
          try await node.run()
          return nil
        }
      }
      group.addTask {
        defer { for node in nodes { node.stop() } }
        do { try await body(nodes) } catch { return error }
        return nil
      }
      // A node's error takes precedence, because an error in `body` is probably a consequence of
      // it.
      var failure: (any Error)?
      for try await error in group { failure = failure ?? error }
      if let failure { throw failure }
    }
  }

  @Test func everyNodeAcceptsCommands() async throws {
    try await Self.withCluster { nodes in
      for round in 0..<10 {
        for (i, node) in nodes.enumerated() {
          let value = try await node.perform("\(round) \(i)")
          #expect(value == round * 3 + i + 1)
        }
      }
      for node in nodes {
        let seen = try await node.read { $0.value }
        #expect(seen == 30, "stale read")
      }
    }
  }

  /// Concurrent commands are batched, so each output must be routed back to its caller.
  @Test func concurrentCommandsReceiveTheirOwnOutputs() async throws {
    try await Self.withCluster { nodes in
      _ = try await nodes[0].perform("first")
      let values = try await withThrowingTaskGroup { group in
        for i in 0..<300 {
          group.addTask {
            try await nodes[i % 3].perform("entry \(i)")
          }
        }
        var values: [Int] = []
        for try await value in group { values.append(value) }
        return values
      }
      #expect(values.sorted() == Array(2...301))
    }
  }

  /// A leader transfers leadership when it is stopped, so that the remaining nodes need not wait
  /// for an election timeout.
  @Test func stoppingLeaderTransfersLeadership() async throws {
    try await Self.withCluster { nodes in
      _ = try await nodes[0].perform("first")
      let leader = try await Self.leader(of: nodes)
      let term = try await leader.status()?.term ?? 0
      leader.stop()
      let others = nodes.filter { $0 !== leader }
      let next = try await Self.leader(of: others)
      #expect(try await next.status()?.term == term + 1)
    }
  }

  private static func leader(of nodes: [Node]) async throws -> Node {
    while true {
      for node in nodes where try await node.status()?.role == .leader { return node }
      await Task.yield()
    }
  }

  // MARK: One node

  private static func makeConfiguration(_ directory: TemporaryDirectory) async throws
    -> NodeConfiguration
  {
    NodeConfiguration.forTests(
      id: 1, path: directory.path, peers: try await ReplicatedLogTests.addresses(1),
      logger: silentLogger)
  }

  @Test func restartRestoresStateFromSnapshotAndLog() async throws {
    let directory = TemporaryDirectory()
    defer { withExtendedLifetime(directory) {} }
    let first = Node(try await Self.makeConfiguration(directory))
    async let firstTask: Void = first.run()
    for text in ["a", "b"] {
      _ = try await first.perform(text)
    }
    #expect(try await first.takeSnapshot() == 3)
    _ = try await first.perform("c")
    first.stop()
    try await firstTask
    let second = Node(try await Self.makeConfiguration(directory))
    async let secondTask: Void = second.run()
    let texts = try await second.read { $0.texts }
    #expect(texts == ["a", "b", "c"])
    second.stop()
    try await secondTask
  }

  /// A request that arrives while a snapshot is in progress is served by the next snapshot.
  @Test func concurrentSnapshotRequestsAllComplete() async throws {
    let directory = TemporaryDirectory()
    defer { withExtendedLifetime(directory) {} }
    let node = Node(try await Self.makeConfiguration(directory))
    async let nodeTask: Void = node.run()
    _ = try await node.perform("first")
    try await withThrowingTaskGroup { group in
      for i in 0..<20 {
        group.addTask {
          _ = try await node.perform("entry \(i)")
          #expect(try await node.takeSnapshot() > 2)
        }
      }
      try await group.waitForAll()
    }
    node.stop()
    try await nodeTask
  }

  @Test func invalidAppendsDoNotAffectConcurrentAppends() async throws {
    let directory = TemporaryDirectory()
    defer { withExtendedLifetime(directory) {} }
    var configuration = try await Self.makeConfiguration(directory)
    configuration.options.engine.entryBytesMax = 100
    let node = ReplicatedLog(configuration: configuration)
    async let nodeTask: Void = node.run()
    try await node.append("first".utf8)
    let codes = await withTaskGroup { group in
      for i in 0..<100 {
        group.addTask {
          let text = String(repeating: "x", count: i % 2 == 0 ? 10 : 101)
          do throws(ReplicatedLogError) {
            try await node.append(contentsOf: i == 50 ? [] : [Bytes(text)])
            return "done"
          } catch {
            return error.code.description
          }
        }
      }
      return await group.reduce(into: [:]) { $0[$1, default: 0] += 1 }
    }
    #expect(codes == ["done": 49, "tooLarge": 50, "invalidRequest": 1])
    node.stop()
    try await nodeTask
  }

  /// Requests must fail rather than hang, even if the node was stopped before it started.
  @Test(arguments: [false, true]) func stoppedNodeRejectsAllRequests(_ isStarted: Bool)
    async throws
  {
    let directory = TemporaryDirectory()
    defer { withExtendedLifetime(directory) {} }
    let node = Node(try await Self.makeConfiguration(directory))
    if isStarted {
      async let nodeTask: Void = node.run()
      _ = try await node.perform("first")
      node.stop()
      try await nodeTask
    } else {
      node.stop()
      try await node.run()
    }
    let requests: [@Sendable () async throws -> Void] = [
      { try await node.perform("late") }, { _ = try await node.command(at: 1) },
      { _ = try await node.read { $0.value } },
      { _ = try await node.read(consistency: .local) { $0.value } },
      { _ = try await node.status() }, { try await node.takeSnapshot() },
      { try await node.change(.leaveJoint) }, { try await node.transferLeadership(to: 2) },
    ]
    for (i, request) in requests.enumerated() {
      let error = await #expect(throws: ReplicatedLogError.self) { try await request() }
      #expect(error?.code == .stopped, "request \(i)")
    }
    await #expect(throws: NodeError.self, "a node can run only once") { try await node.run() }
  }

  @Test func stateMachineErrorHaltsNodeAndFailsCommand() async throws {
    let directory = TemporaryDirectory()
    defer { withExtendedLifetime(directory) {} }
    let node = Node(try await Self.makeConfiguration(directory))
    let nodeTask = Task { try await node.run() }
    let error = await #expect(throws: ReplicatedLogError.self) {
      try await node.perform("fail")
    }
    #expect(error?.code == .unknownOutput && error?.message.contains("CounterError") == true)
    let reason = await #expect(throws: NodeError.self) { try await nodeTask.value }
    #expect(reason?.code == .halted && reason?.message.contains("the state machine failed") == true)
  }

  @Test func cancellationEndsSubscriptionAndStopsNode() async throws {
    let peers = try await ReplicatedLogTests.addresses(2)
    let directory = TemporaryDirectory()
    defer { withExtendedLifetime(directory) {} }
    // Node 2 never starts, so nothing is committed.
    let node = ReplicatedLog(
      configuration: .forTests(
        id: 1, path: directory.path, peers: peers, logger: silentLogger))
    let service = Task { try await node.run() }
    let subscriber = Task {
      var entries = node.follow().makeAsyncIterator()
      return try await entries.next()
    }
    subscriber.cancel()
    let error = await #expect(throws: ReplicatedLogError.self) { try await subscriber.value }
    #expect(error?.code == .cancelled)
    service.cancel()
    try await service.value
  }
}
