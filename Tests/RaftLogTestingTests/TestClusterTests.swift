import LogBuffers
import LogFormat
import LogStorage
import Raft
import RaftLog
import RaftLogTesting
import RaftNode
import Synchronization
import Testing

/// Runs the production node code with a simulated clock, network and disks.
@Suite struct TestClusterTests {
  private func makeCluster(_ nodes: Int = 3, seed: UInt64 = 1) throws -> TestCluster<Sum> {
    try TestCluster(nodes: nodes, seed: seed) { _ in Sum() }
  }

  @Test(arguments: [1, 2, 3, 5])
  func allNodesReachTheSameState(_ nodes: Int) throws {
    let cluster = try makeCluster(nodes)
    for (i, node) in cluster.nodes.enumerated() {
      _ = try cluster.leader()
      #expect(try cluster.perform(Bytes("2"), on: node) == 2 * (i + 1))
    }
    for node in cluster.nodes { #expect(try cluster.read(on: node) { $0.value } == 2 * nodes) }
  }

  @Test(arguments: 1...20 as ClosedRange<UInt64>)
  func acknowledgedWritesSurviveLeaderCrashes(_ seed: UInt64) throws {
    let cluster = try makeCluster(seed: seed)
    for i in 1...10 {
      #expect(try cluster.perform(Bytes("1")) == i)
      let leader = try cluster.leader()
      if i % 2 == 0 { cluster.kill(leader) } else { cluster.cutPower(of: leader) }
      #expect(try cluster.read { $0.value } == i)
      try cluster.restart(leader)
    }
  }

  /// The isolated leader reports an unknown outcome. Its entry is overwritten once the partition
  /// heals.
  @Test func writeToIsolatedLeaderIsNotCommitted() throws {
    let cluster = try makeCluster()
    _ = try cluster.perform(Bytes("1"))
    let leader = try cluster.leader()
    cluster.isolate(leader)
    let error = #expect(throws: ReplicatedLogError.self) {
      try cluster.perform(Bytes("10"), on: leader)
    }
    #expect(error?.code == .unknownOutcome)
    let next = try cluster.leader()
    #expect(next != leader)
    #expect(try cluster.perform(Bytes("1"), on: next) == 2)
    cluster.heal()
    cluster.advance(by: .seconds(5))
    #expect(try cluster.read(on: leader) { $0.value } == 2)
  }

  @Test(arguments: 1...10 as ClosedRange<UInt64>)
  func sessionAppliesRequestsOnceAcrossLeaderCrashes(_ seed: UInt64) async throws {
    let cluster = try TestCluster(nodes: 3, seed: seed) { _ in SessionMachine(Sum()) }
    let leader = try cluster.leader()
    let client = try #require(cluster.nodes.first { $0 != leader })
    let log = cluster[client]
    let totals = Mutex<[Int]>([])
    let requests = Task {
      var session = try await log.openSession()
      for _ in 1...20 {
        let total = try await session.perform(Bytes("1"))
        totals.withLock { $0.append(total) }
      }
      return try await session.repeat()
    }
    var killed = 0
    while totals.withLock({ $0.count }) < 20 {
      cluster.advance(by: .milliseconds(Int(seed)))
      await Task.yield()
      // Kill the leader while a request may be in flight.
      let leader = try cluster.leader()
      guard leader != client, totals.withLock({ $0.count }) > killed * 4 else { continue }
      cluster.kill(leader)
      killed += 1
      cluster.advance(by: .seconds(1))
      try cluster.restart(leader)
    }
    let last = try await cluster.run { try await requests.value }
    #expect(totals.withLock { $0 } == Array(1...20) && last == 20 && killed > 0)
    #expect(try cluster.read { $0.base.value } == 20)
  }

  /// The code `stopped` would tell the caller that the command had no effect.
  @Test func failedRepeatOfAppliedCommandHasUnknownOutcome() async throws {
    let cluster = try TestCluster(nodes: 1) { _ in SessionMachine(Sum()) }
    let log = cluster[try cluster.leader()]
    let error = await #expect(throws: ReplicatedLogError.self) {
      try await cluster.run {
        var session = try await log.openSession()
        _ = try await session.perform(Bytes("1"))
        log.stop()
        try await log.run()
        return try await session.repeat()
      }
    }
    #expect(error?.code == .unknownOutcome)
  }

  /// An isolated leader steps down. With some of the delays, it does so during the transfer.
  @Test(arguments: [0, 100, 200, 300])
  func transferFromIsolatedLeaderFails(_ delayMilliseconds: Int) async throws {
    let cluster = try makeCluster()
    let leader = try cluster.leader()
    let log = cluster[leader]
    cluster.isolate(leader)
    cluster.advance(by: .milliseconds(delayMilliseconds))
    let transfer = Task.immediate { try await log.transferLeadership(to: leader % 3 + 1) }
    await #expect(throws: ReplicatedLogError.self) {
      try await cluster.run { try await transfer.value }
    }
  }

  private func suffrages(_ cluster: TestCluster<Sum>) async throws -> [NodeID: Suffrage] {
    let leader = cluster[try cluster.leader()]
    let status = try await cluster.run { try await leader.status() }
    let members = status?.configuration.configuration.members ?? []
    return Dictionary(uniqueKeysWithValues: members.map { ($0.id, $0.suffrage) })
  }

  private func add(
    _ new: NodeID, to cluster: TestCluster<Sum>, replacing old: NodeID? = nil
  ) async throws {
    let (leader, address) = (cluster[try cluster.leader()], cluster.address(of: new))
    try await cluster.run { _ = try await leader.add(address, replacing: old) }
    for _ in 0..<1000 {
      if try await suffrages(cluster)[new] == .voter { return }
      cluster.advance(by: .milliseconds(10))
    }
  }

  @Test(arguments: 1...10 as ClosedRange<UInt64>)
  func allInitialMembersCanBeReplaced(_ seed: UInt64) async throws {
    let cluster = try makeCluster(seed: seed)
    for old in 1...3 as ClosedRange<NodeID> {
      #expect(try cluster.perform(Bytes("1")) == Int(old))
      try cluster.join(old + 3)
      try await add(old + 3, to: cluster, replacing: old)
      let members = try await suffrages(cluster)
      #expect(members.count == 3 && members[old] == nil && members[old + 3] == .voter)
      cluster.kill(old)
    }
    #expect(try cluster.perform(Bytes("1")) == 4)
    for node in 4...6 as ClosedRange<NodeID> {
      #expect(try cluster.read(on: node) { $0.value } == 4)
    }
  }

  /// Each `tick` cuts the power at a different point of the join.
  @Test(arguments: 0..<30)
  func joiningNodeSurvivesPowerLoss(_ tick: Int) async throws {
    let cluster = try makeCluster(seed: UInt64(tick))
    #expect(try cluster.perform(Bytes("1")) == 1)
    try cluster.join(4)
    cluster.advance(by: .microseconds(100 * tick))
    cluster.cutPower(of: 4)
    try cluster.restart(4)
    try await add(4, to: cluster)
    #expect(try cluster.read(on: 4) { $0.value } == 1)
  }

  /// A joining node rejects proposals instead of forwarding them. Otherwise the caller would have
  /// to wait for the output until the node had caught up.
  @Test func joiningNodeRejectsProposals() async throws {
    let cluster = try makeCluster()
    #expect(try cluster.perform(Bytes("1")) == 1)
    try cluster.join(4)
    let (leader, address) = (cluster[try cluster.leader()], cluster.address(of: 4))
    try await cluster.run { _ = try await leader.add(address) }
    // Wait until node 4 knows the leader and sees itself as joining.
    var isJoining = false
    for _ in 0..<10_000 where !isJoining {
      cluster.advance(by: .microseconds(10))
      let new = cluster[4]
      let status = try await cluster.run { try await new.status() }
      isJoining =
        status?.leader != nil && status?.configuration.configuration[4]?.suffrage == .joining
    }
    #expect(isJoining)
    cluster.isolate(4)
    let error = #expect(throws: ReplicatedLogError.self) { try cluster.perform(Bytes("1"), on: 4) }
    #expect(error?.code == .notLeader)
    cluster.heal()
    try await add(4, to: cluster)
    #expect(try cluster.perform(Bytes("1"), on: 4) == 2)
  }

  @Test func unreachableNodeIsNotAdded() async throws {
    let cluster = try makeCluster()
    let leader = cluster[try cluster.leader()]
    let address = cluster.address(of: 4)
    let error = await #expect(throws: ReplicatedLogError.self) {
      try await cluster.run { _ = try await leader.add(address) }
    }
    #expect(error?.message.contains("start it there") == true)
    #expect(try await suffrages(cluster).count == 3)
  }

  @Test func sameSeedProducesSameHistory() throws {
    func times(_ seed: UInt64) throws -> [Duration] {
      let cluster = try makeCluster(seed: seed)
      return try (0..<5).map { _ in
        _ = try cluster.perform(Bytes("1"))
        cluster.kill(try cluster.leader())
        let now = cluster.now
        for node in cluster.nodes where !cluster.isUp(node) { try cluster.restart(node) }
        return now
      }
    }
    #expect(try times(3) == times(3))
    #expect(try times(3) != times(4))
  }

  /// Concurrent reads share one ReadIndex request. A read that arrives while that request is in
  /// flight must not join it, because the caller may already have observed a later write.
  @Test func followerReadSeesAllCompletedWrites() throws {
    let cluster = try makeCluster()
    _ = try cluster.perform(Bytes("1"))
    let leader = try cluster.leader()
    let follower = try #require(cluster.nodes.first { $0 != leader })
    for i in 0..<100 {
      let isDone = Mutex(false)
      cluster[leader].perform(Bytes("1")) { _ in isDone.withLock { $0 = true } }
      cluster.advance(by: .microseconds(i * 20))
      cluster[follower].read { _ in }
      while !isDone.withLock({ $0 }) { cluster.advance(by: .microseconds(10)) }
      #expect(try cluster.read(on: follower) { $0.value } == i + 2)
    }
  }

  /// A state machine with its own storage must persist the index that a restored snapshot covers.
  @Test func persistentStateMachineReceivesSnapshotIndex() async throws {
    let store = StateStore()
    let cluster = try TestCluster(nodes: 1) { _ in PersistentSum(store) }
    for i in 1...5 { #expect(try cluster.perform(Bytes("1")) == i) }
    let node = cluster[1]
    let index = try await cluster.run { try await node.takeSnapshot() }
    cluster.kill(1)
    // Wipe the state machine's storage but keep the log.
    store.states.withLock { $0 = [] }
    try cluster.restart(1)
    #expect(try cluster.read { $0.value } == 5)
    #expect(store.states.withLock { $0.first } == .init(value: 5, index: index))
    // Another restart must not apply any entry twice.
    cluster.kill(1)
    try cluster.restart(1)
    #expect(try cluster.perform(Bytes("1")) == 6)
  }

  /// A restarted node replays its whole log before it takes an automatic snapshot. A snapshot taken
  /// partway through would leave the remaining entries to be replayed on every later start.
  @Test func restartedNodeFinishesReplayBeforeTakingSnapshot() async throws {
    var options = NodeOptions.small
    (options.engine.segmentBytes, options.engine.initialSegmentBytes) = (1 << 20, 1 << 20)
    var policy = SnapshotPolicy()
    policy.logBytes = 3 << 19
    options.snapshots = policy
    let cluster = try TestCluster(nodes: 1, options: options) { _ in Sum() }
    // The payload is incompressible and not a number, so it adds 0 to the sum.
    var random = SplitMix64(seed: 1)
    let noise = Bytes((0..<32 << 10).map { _ in UInt8(0x30 + random.next() % 64) })
    for _ in 1...73 { #expect(try cluster.perform(noise) == 0) }
    let node = cluster[1]
    let before = try #require(try await cluster.run { try await node.status() })
    #expect(30...50 ~= before.snapshot?.index ?? 0)
    cluster.kill(1)
    try cluster.restart(1)
    #expect(try cluster.read { $0.value } == 0)
    cluster.advance(by: .seconds(1))
    let restarted = cluster[1]
    let status = try await cluster.run { try await restarted.status() }
    #expect(try #require(status?.snapshot).index + 5 > before.last.index)
  }

  /// A handshake that is in flight must not make the killed node dial its peer, because `kill`
  /// would wait for the retries forever.
  @Test(arguments: 0..<8)
  func nodeCanBeKilledDuringHandshake(_ tick: Int) throws {
    let cluster = try makeCluster()
    #expect(try cluster.perform(Bytes("1")) == 1)
    cluster.kill(1)
    try cluster.restart(1)
    cluster.advance(by: .microseconds(50 * tick))
    cluster.kill(2)
    cluster.advance(by: .seconds(2))
    #expect(try cluster.read { $0.value } == 1)
  }

  @Test func requestToKilledNodeFailsAsStopped() async throws {
    let cluster = try makeCluster()
    let node = cluster[try cluster.leader()]
    #expect(try cluster.perform(Bytes("1")) == 1)
    cluster.kill(try cluster.leader())
    let error = await #expect(throws: ReplicatedLogError.self) {
      try await cluster.run { try await node.perform(Bytes("1")) }
    }
    #expect(error?.code == .stopped)
    #expect(try cluster.perform(Bytes("1")) == 2)
  }

  @Test func cancellingOneWaiterDoesNotAffectOthers() async throws {
    let cluster = try makeCluster()
    let append = cluster[try cluster.leader()].enqueue([Bytes("1")])
    let cancelled = Task { try await append.committed() }
    let remaining = Task { try await append.committed() }
    for _ in 0..<10 { await Task.yield() }
    cancelled.cancel()
    let error = await #expect(throws: ReplicatedLogError.self) { try await cancelled.value }
    #expect(error?.code == .cancelled)
    let position = try await cluster.run { try await remaining.value }
    let again = try await append.committed()
    #expect(position == again)
  }

  /// Each `tick` kills the node at a different stage of the requests. A lost completion makes the
  /// test hang.
  @Test(arguments: 0..<40)
  func pendingRequestsCompleteWhenNodeIsKilled(_ tick: Int) async throws {
    let cluster = try makeCluster(seed: UInt64(tick))
    let leader = try cluster.leader()
    let node = cluster[leader]
    let write = Task { try await node.perform(Bytes("1")) }
    let read = Task { try await node.read { $0.value } }
    if tick % 4 == 0 { node.stop() }
    for _ in 0..<tick {
      await Task.yield()
      cluster.advance(by: .microseconds(50))
    }
    cluster.kill(leader)
    _ = await (write.result, read.result)
  }

  /// The error must name the state machine failure rather than only a timeout.
  @Test func stateMachineErrorIsReported() throws {
    let cluster = try TestCluster(nodes: 1) { _ in FailingStateMachine() }
    #expect(throws: ReplicatedLogError.self) { try cluster.perform(Bytes("1")) }
    #expect(!cluster.isUp(1))
    let error = #expect(throws: ReplicatedLogError.self) { try cluster.leader() }
    #expect(error?.message.contains("node 1 failed: the state machine failed: no") == true)
    // The entry is still in the log, so it fails again after a restart.
    try cluster.restart(1)
    #expect(throws: ReplicatedLogError.self) { try cluster.leader() }
  }

  /// Code under test may call `run()` even though the test cluster has already started the node.
  @Test func runIsAllowedOnNodeStartedByCluster() async throws {
    let cluster = try makeCluster(1)
    let node = cluster[try cluster.leader()]
    let value = try await cluster.run {
      async let nodeTask: Void = node.run()
      let value = try await node.perform(Bytes("3"))
      node.stop()
      try await nodeTask
      return value
    }
    #expect(value == 3 && !cluster.isUp(1))
    try cluster.restart(1)
    #expect(try cluster.perform(Bytes("1")) == 4)
  }

  @Test func pipelinedAppendsCommitInOrder() async throws {
    let cluster = try makeCluster()
    let node = cluster[try cluster.leader()]
    let (positions, value) = try await cluster.run {
      let pending = (0..<50).map { _ in node.enqueue([Bytes("1"), Bytes("1")]) }
      var positions: [LogPosition] = []
      for append in pending { positions.append(try await append.committed()) }
      try await node.readBarrier()
      return (positions, try await node.readLocally { $0.value })
    }
    #expect(zip(positions, positions.dropFirst()).allSatisfy { $0.index + 2 <= $1.index })
    #expect(value == 100)
  }

  @Test func runAdvancesSimulatedTimeForAsyncCode() async throws {
    let cluster = try makeCluster()
    let leader = try cluster.leader()
    let node = cluster[leader]
    let values = try await cluster.run {
      var values: [Int] = []
      for _ in 0..<5 { values.append(try await node.perform(Bytes("1"))) }
      return values
    }
    #expect(values == [1, 2, 3, 4, 5])
  }
}

private struct Sum: StateMachine {
  private(set) var value = 0

  mutating func apply(_ entry: CommittedEntry) -> Int {
    value += Int(entry.payload.text) ?? 0
    return value
  }

  func capture() -> StateCapture {
    let value = value
    return { state in try state.write(Bytes("\(value)")) }
  }

  mutating func restore(_ state: inout StateReader) throws {
    value = Int(try state.readAll().text) ?? 0
  }
}

private struct FailingStateMachine: StateMachine {
  private struct ApplyError: Error, CustomStringConvertible { var description: String { "no" } }

  func apply(_ entry: CommittedEntry) throws { throw ApplyError() }
  func capture() -> StateCapture { { _ in } }
  func restore(_ state: inout StateReader) {}
}

/// Stands in for a state machine's own durable storage. States are listed oldest first.
private final class StateStore: Sendable {
  struct State: Equatable {
    var value: Int
    var index: LogIndex
  }

  let states = Mutex<[State]>([])
}

private struct PersistentSum: StateMachine {
  private let store: StateStore
  private(set) var value: Int
  let appliedIndex: LogIndex

  init(_ store: StateStore) {
    self.store = store
    let last = store.states.withLock { $0.last }
    (value, appliedIndex) = (last?.value ?? 0, last?.index ?? 0)
  }

  mutating func apply(_ entry: CommittedEntry) -> Int {
    value += 1
    return value
  }

  func didApplyBatch(at index: LogIndex) {
    store.states.withLock { $0.append(.init(value: value, index: index)) }
  }

  func capture() -> StateCapture {
    let value = value
    return { state in try state.write(Bytes("\(value)")) }
  }

  mutating func restore(_ state: inout StateReader) throws {
    value = Int(try state.readAll().text) ?? 0
  }
}
