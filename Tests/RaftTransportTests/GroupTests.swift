// GroupTests: what the users of a group see of it: outputs, reads, the log as a sequence, snapshots, and a leader that
// hands over. Three nodes with threads, sockets and disks.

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

@Suite struct GroupTests {
  private typealias Node = ReplicatedLog<Counter>

  /// Runs a group of three for as long as `body` takes.
  private static func withGroup(
    _ body: @escaping @Sendable ([Node]) async throws -> Void
  ) async throws {
    let peers = try await ReplicatedLogTests.addresses(3)
    let directories = peers.map { _ in TemporaryDirectory() }
    defer { withExtendedLifetime(directories) {} }
    let nodes = try zip(peers, directories).map { peer, directory in
      try Node(
        ReplicatedLogOptions.forTests(
          id: peer.id, path: directory.path, peers: peers, logger: silent),
        machine: Counter())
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
      // A node that ends with an error says why, here. What the body makes of that counts only if none did.
      var failure: (any Error)?
      for try await error in group { failure = failure ?? error }
      if let failure { throw failure }
    }
  }

  /// Whichever node is asked, the machine's answer is that of the same state.
  @Test func everyNodeTakesCommands() async throws {
    try await Self.withGroup { nodes in
      for round in 0..<10 {
        for (i, node) in nodes.enumerated() {
          let value = try await node.perform(Bytes("\(round) \(i)"))
          #expect(value == round * 3 + i + 1)
        }
      }
      for node in nodes {
        let seen = try await node.read { $0.value }
        #expect(seen == 30, "a read that lags behind")
      }
    }
  }

  /// Many at once: what comes together goes into the log together, and each gets its own answer.
  @Test func everybodyGetsTheirOwnAnswer() async throws {
    try await Self.withGroup { nodes in
      _ = try await nodes[0].perform(Bytes("first"))
      let values = try await withThrowingTaskGroup { group in
        for i in 0..<300 {
          group.addTask {
            try await nodes[i % 3].perform(Bytes("entry \(i)"))
          }
        }
        var values: [Int] = []
        for try await value in group { values.append(value) }
        return values
      }
      #expect(values.sorted() == Array(2...301))
    }
  }

  /// The log as a sequence: what was there, and what comes.
  @Test func committedEntriesCanBeFollowed() async throws {
    try await Self.withGroup { nodes in
      async let followed = {
        var texts: [String] = []
        for try await entry in nodes[2].committed() {
          texts.append(entry.payload.text)
          if texts.count == 20 { break }
        }
        return texts
      }()
      for i in 0..<20 {
        _ = try await nodes[i % 2].append([Bytes("entry \(i)")])
      }
      #expect(try await followed == (0..<20).map { "entry \($0)" })
    }
  }

  /// A leader that stops has handed over before: the others need no election timeout.
  @Test func aLeaderHandsOver() async throws {
    try await Self.withGroup { nodes in
      _ = try await nodes[0].perform(Bytes("first"))
      let leader = try await Self.leader(of: nodes)
      let term = try await leader.status()?.hardState.term ?? 0
      leader.stop()
      let others = nodes.filter { $0 !== leader }
      let next = try await Self.leader(of: others)
      #expect(try await next.status()?.hardState.term == term + 1)
    }
  }

  private static func leader(of nodes: [Node]) async throws -> Node {
    while true {
      for node in nodes where try await node.status()?.role == .leader { return node }
      await Task.yield()
    }
  }

  // MARK: One node

  private static func settings(_ directory: TemporaryDirectory) async throws -> ReplicatedLogOptions
  {
    ReplicatedLogOptions.forTests(
      id: 1, path: directory.path, peers: try await ReplicatedLogTests.addresses(1), logger: silent)
  }

  /// The state comes back from the snapshot, and from the log behind it.
  @Test func aStateOutlivesItsNode() async throws {
    let directory = TemporaryDirectory()
    defer { withExtendedLifetime(directory) {} }
    let first = try Node(try await Self.settings(directory), machine: Counter())
    async let end: Void = first.run()
    for text in ["a", "b"] {
      _ = try await first.perform(Bytes(text))
    }
    #expect(try await first.takeSnapshot() == 3)
    _ = try await first.perform(Bytes("c"))
    first.stop()
    try await end
    let second = try Node(try await Self.settings(directory), machine: Counter())
    async let again: Void = second.run()
    let texts = try await second.read { $0.texts }
    #expect(texts == ["a", "b", "c"])
    second.stop()
    try await again
  }

  /// Whoever asks for one while one is taken gets the next.
  @Test func everySnapshotIsAnswered() async throws {
    let directory = TemporaryDirectory()
    defer { withExtendedLifetime(directory) {} }
    let node = try Node(try await Self.settings(directory), machine: Counter())
    async let end: Void = node.run()
    _ = try await node.perform(Bytes("first"))
    try await withThrowingTaskGroup { group in
      for i in 0..<20 {
        group.addTask {
          _ = try await node.perform(Bytes("entry \(i)"))
          #expect(try await node.takeSnapshot() > 2)
        }
      }
      try await group.waitForAll()
    }
    node.stop()
    try await end
  }

  /// What nobody takes is refused by itself, whatever others append at the same time.
  @Test func entriesThatAreTooLargeAreRefused() async throws {
    let directory = TemporaryDirectory()
    defer { withExtendedLifetime(directory) {} }
    var settings = try await Self.settings(directory)
    settings.node.engine.entryBytesMax = 100
    let node = try Node(settings, machine: Counter())
    async let end: Void = node.run()
    _ = try await node.perform(Bytes("first"))
    let codes = await withTaskGroup { group in
      for i in 0..<100 {
        group.addTask {
          let text = String(repeating: "x", count: i % 2 == 0 ? 10 : 101)
          do throws(ReplicatedLogError) {
            try await node.append(i == 50 ? [] : [Bytes(text)])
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
    try await end
  }

  /// Nobody waits for a node that has ended, or never began.
  @Test(arguments: [false, true]) func everythingIsRefusedAfterTheEnd(_ isStarted: Bool)
    async throws
  {
    let directory = TemporaryDirectory()
    defer { withExtendedLifetime(directory) {} }
    let node = try Node(try await Self.settings(directory), machine: Counter())
    if isStarted {
      async let end: Void = node.run()
      _ = try await node.perform(Bytes("first"))
      node.stop()
      try await end
    } else {
      node.stop()
      try await node.run()
    }
    let questions: [@Sendable () async throws -> Void] = [
      { try await node.append([Bytes("late")]) }, { _ = try await node.perform(Bytes("late")) },
      { _ = try await node.read { $0.value } }, { _ = try await node.readLocally { $0.value } },
      { _ = try await node.status() }, { try await node.takeSnapshot() },
      { try await node.change(.leaveJoint) }, { try await node.transferLeadership(to: 2) },
      { for try await _ in node.committed(from: 9) {} },
    ]
    for (i, question) in questions.enumerated() {
      let error = await #expect(throws: ReplicatedLogError.self) { try await question() }
      #expect(error?.code == .stopped, "question \(i)")
    }
    await #expect(throws: NodeError.self, "it runs a second time") { try await node.run() }
  }

  /// A machine that fails ends its node, and whoever waits gets to know.
  @Test func aMachineThatFailsEndsItsNode() async throws {
    let directory = TemporaryDirectory()
    defer { withExtendedLifetime(directory) {} }
    let node = try Node(try await Self.settings(directory), machine: Counter())
    let end = Task { try await node.run() }
    let error = await #expect(throws: ReplicatedLogError.self) {
      try await node.perform(Bytes("fail"))
    }
    #expect(error?.code == .unknownOutput)
    let reason = await #expect(throws: NodeError.self) { try await end.value }
    #expect(reason?.code == .halted && reason?.message.contains("the state machine failed") == true)
  }

  /// A task that is cancelled waits no longer, and a service that is shut down closes its log.
  @Test func cancellationEndsTheWait() async throws {
    let peers = try await ReplicatedLogTests.addresses(2)
    let directory = TemporaryDirectory()
    defer { withExtendedLifetime(directory) {} }
    // The other node never comes: nothing is committed.
    let node = try Node(
      ReplicatedLogOptions.forTests(id: 1, path: directory.path, peers: peers, logger: silent),
      machine: Counter())
    let service = Task { try await node.run() }
    let follower = Task {
      var entries = node.committed().makeAsyncIterator()
      return try await entries.next()
    }
    follower.cancel()
    let error = await #expect(throws: ReplicatedLogError.self) { try await follower.value }
    #expect(error?.code == .cancelled)
    service.cancel()
    try await service.value
  }
}
