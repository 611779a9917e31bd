import LogBuffers
import LogFormat
import LogStorage
import Raft
import RaftLog
import RaftLogTesting
import RaftNode
import SimulatedIO
import Synchronization
import Testing

/// Runs the production node code with a simulated clock, network and disks.
@Suite struct TestClusterTests {
  private func makeCluster(_ nodes: Int = 3, seed: UInt64 = 1) throws -> SumCluster {
    try TestCluster(nodes: nodes, seed: seed) { Sum.node($0) }
  }

  @Test(arguments: [1, 2, 3, 5])
  func allNodesReachTheSameState(_ nodes: Int) throws {
    let cluster = try makeCluster(nodes)
    for (i, node) in cluster.nodes.enumerated() {
      _ = try cluster.leader()
      #expect(try cluster.perform(2, on: node) == 2 * (i + 1))
    }
    for node in cluster.nodes { #expect(try cluster.read(on: node) { $0.value } == 2 * nodes) }
  }

  @Test func jsonSnapshotNeverIncludesLaterCommands() throws {
    final class Account: Codable, Sendable {
      let balance = Atomic(0)
      init() {}
      init(from decoder: any Decoder) throws {
        balance.store(try Int(from: decoder), ordering: .relaxed)
      }
      func encode(to encoder: any Encoder) throws {
        try balance.load(ordering: .relaxed).encode(to: encoder)
      }
    }
    struct Bank: StateMachine, Codable {
      var account = Account()
      func apply(_ amount: Int, context: CommandContext) {
        account.balance.add(amount, ordering: .relaxed)
      }
    }
    let bank = Bank()
    let (capture, copy) = (bank.immediateSnapshot(), try bank.snapshot())
    bank.account.balance.add(1, ordering: .relaxed)
    #expect(try StateWriter.bytes(of: capture).text == #"{"account":0}"#)
    let error = #expect(throws: EncodingError.self) { try StateWriter.bytes(of: copy) }
    #expect(String(describing: error).contains("`account` has an instance of the class Account"))
  }

  @Test(arguments: 1...20 as ClosedRange<UInt64>)
  func acknowledgedWritesSurviveLeaderCrashes(_ seed: UInt64) throws {
    let cluster = try makeCluster(seed: seed)
    for i in 1...10 {
      #expect(try cluster.perform(1) == i)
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
    _ = try cluster.perform(1)
    let leader = try cluster.leader()
    cluster.isolate(leader)
    let error = #expect(throws: ReplicatedLogError.self) {
      try cluster.perform(10, on: leader)
    }
    #expect(error?.code == .unknownOutcome)
    let next = try cluster.leader()
    #expect(next != leader)
    #expect(try cluster.perform(1, on: next) == 2)
    cluster.heal()
    cluster.advance(by: .seconds(5))
    #expect(try cluster.read(on: leader) { $0.value } == 2)
  }

  /// An isolated leader steps down. With some of the delays, it does so during the transfer.
  @Test(arguments: [0, 100, 200, 300])
  func transferFromIsolatedLeaderFails(_ delayMilliseconds: Int) async throws {
    let cluster = try makeCluster()
    let leader = try cluster.leader()
    let log = cluster[leader]
    cluster.isolate(leader)
    cluster.advance(by: .milliseconds(delayMilliseconds))
    let transfer = cluster.start { try await log.transferLeadership(to: leader % 3 + 1) }
    await #expect(throws: ReplicatedLogError.self) {
      try await cluster.run { try await transfer.value }
    }
  }

  private func suffrages(_ cluster: SumCluster) async throws -> [NodeID: Suffrage] {
    let leader = cluster[try cluster.leader()]
    let status = try await cluster.run { try await leader.status() }
    let members = status?.members ?? []
    return Dictionary(uniqueKeysWithValues: members.map { ($0.id, $0.suffrage) })
  }

  private func add(
    _ new: NodeID, to cluster: SumCluster, replacing old: NodeID? = nil
  ) async throws {
    let (leader, address) = (cluster[try cluster.leader()], cluster.address(of: new))
    try await cluster.run { _ = try await leader.add(new, at: address, replacing: old) }
    for _ in 0..<1000 {
      if try await suffrages(cluster)[new] == .voter { return }
      cluster.advance(by: .milliseconds(10))
    }
  }

  enum Witness: CaseIterable { case withoutACommitHint, withTheIDOfAFormerLearner }

  @Test(arguments: Witness.allCases, 1...4 as ClosedRange<UInt64>)
  func laterVoterExposesAnOldCopyOfASoleVoter(_ witness: Witness, seed: UInt64) async throws {
    var join: [NodeID: [String]] = [:]
    let cluster = try TestCluster(nodes: 2, seed: seed) {
      var configuration = $0
      configuration.join = join[$0.id] ?? []
      return Sum.node(configuration)
    }
    let sole = try cluster.leader()
    let (leader, other) = (cluster[sole], 3 - sole)
    try await cluster.run { _ = try await leader.remove(other) }
    if witness == .withTheIDOfAFormerLearner {
      let address = cluster.address(of: other)
      try await cluster.run { _ = try await leader.addLearner(other, at: address) }
    }
    cluster.advance(by: .seconds(1))
    let copy = cluster[diskOf: sole].afterProcessCrash()
    if witness == .withTheIDOfAFormerLearner {
      try await cluster.run { _ = try await leader.remove(other) }
      cluster.kill(other)
      cluster[diskOf: other] = SimulatedDisk()
      join[other] = [cluster.address(of: sole)]
      try cluster.restart(other)
      cluster.advance(by: .seconds(1))
    }
    try await add(other, to: cluster)
    #expect(try cluster.perform(1) == 1)
    for node in cluster.nodes { cluster.kill(node) }
    cluster[diskOf: sole] = copy
    if witness == .withoutACommitHint {
      try cluster[diskOf: other].remove(WatermarkRecord.fileName)
    }
    for node in cluster.nodes { try cluster.restart(node) }
    cluster.advance(by: .seconds(5))
    #expect("\(cluster[sole].outcome as Any)".contains("old copy of a sole voter"))
    #expect(cluster.isUp(other))
  }

  /// Node 2 misses both replacements. It knows the removed node either as a member or not at all.
  @Test(arguments: [3, 4] as [NodeID], 1...3 as ClosedRange<UInt64>)
  func removedNodeDoesNotHideTheSuccessorWithItsID(_ reused: NodeID, seed: UInt64) async throws {
    let cluster = try makeCluster(seed: seed)
    #expect(try cluster.perform(1, on: 2) == 1)
    cluster.kill(2)
    if try cluster.leader() != 1 {
      try await cluster.run { try await cluster[3].transferLeadership(to: 1) }
    }
    for new in 4...reused + 1 {
      try cluster.join(new)
      try await add(new, to: cluster, replacing: new - 1)
      cluster.advance(by: .seconds(1))
    }
    try cluster.start(9, as: reused, on: SimulatedDisk())
    try await cluster.run {
      _ = try await cluster[1].add(reused, at: cluster.address(of: 9), replacing: reused + 1)
    }
    cluster.advance(by: .seconds(2))
    cluster.kill(1)
    cluster.isolate(reused)
    try cluster.restart(2)
    cluster.advance(by: .milliseconds(seed % 2 * 20))
    cluster.heal()
    cluster.advance(by: .seconds(5))
    #expect(try cluster.perform(1, on: 2) == 2)
  }

  @Test(arguments: 1...10 as ClosedRange<UInt64>)
  func allInitialMembersCanBeReplaced(_ seed: UInt64) async throws {
    let cluster = try makeCluster(seed: seed)
    for old in 1...3 as ClosedRange<NodeID> {
      #expect(try cluster.perform(1) == Int(old))
      try cluster.join(old + 3)
      try await add(old + 3, to: cluster, replacing: old)
      let members = try await suffrages(cluster)
      #expect(members.count == 3 && members[old] == nil && members[old + 3] == .voter)
      cluster.kill(old)
    }
    #expect(try cluster.perform(1) == 4)
    for node in 4...6 as ClosedRange<NodeID> {
      #expect(try cluster.read(on: node) { $0.value } == 4)
    }
  }

  /// Each `tick` cuts the power at a different point of the join.
  @Test(arguments: 0..<30)
  func joiningNodeSurvivesPowerLoss(_ tick: Int) async throws {
    let cluster = try makeCluster(seed: UInt64(tick))
    #expect(try cluster.perform(1) == 1)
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
    #expect(try cluster.perform(1) == 1)
    try cluster.join(4)
    let (leader, address) = (cluster[try cluster.leader()], cluster.address(of: 4))
    try await cluster.run { _ = try await leader.add(4, at: address) }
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
    let error = #expect(throws: ReplicatedLogError.self) { try cluster.perform(1, on: 4) }
    #expect(error?.code == .notLeader)
    cluster.heal()
    try await add(4, to: cluster)
    #expect(try cluster.perform(1, on: 4) == 2)
  }

  @Test func unreachableNodeIsNotAdded() async throws {
    let cluster = try makeCluster()
    let leader = cluster[try cluster.leader()]
    let address = cluster.address(of: 4)
    let error = await #expect(throws: ReplicatedLogError.self) {
      try await cluster.run { _ = try await leader.add(4, at: address) }
    }
    #expect(error?.message.contains("start it there") == true)
    #expect(try await suffrages(cluster).count == 3)
  }

  @Test func sameSeedProducesSameHistory() throws {
    func times(_ seed: UInt64) throws -> [Duration] {
      let cluster = try makeCluster(seed: seed)
      return try (0..<5).map { _ in
        _ = try cluster.perform(1)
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
    _ = try cluster.perform(1)
    let leader = try cluster.leader()
    let follower = try #require(cluster.nodes.first { $0 != leader })
    for i in 0..<100 {
      let isDone = Mutex(false)
      cluster[leader].perform(payload: Bytes("1")) { _ in isDone.withLock { $0 = true } }
      cluster.advance(by: .microseconds(i * 20))
      cluster[follower].attemptRead { _ in }
      while !isDone.withLock({ $0 }) { cluster.advance(by: .microseconds(10)) }
      #expect(try cluster.read(on: follower) { $0.value } == i + 2)
    }
  }

  /// A restarted node replays its whole log before it takes an automatic snapshot. A snapshot taken
  /// partway through would leave the remaining entries to be replayed on every later start.
  @Test func restartedNodeFinishesReplayBeforeTakingSnapshot() async throws {
    var options = NodeOptions.small
    (options.engine.segmentBytes, options.engine.initialSegmentBytes) = (1 << 20, 1 << 20)
    var policy = SnapshotPolicy()
    policy.logBytes = 3 << 19
    options.snapshots = policy
    // Every command is encoded as the same incompressible payload.
    var random = SplitMix64(seed: 1)
    let noise = Bytes((0..<32 << 10).map { _ in UInt8(0x30 + random.next() % 64) })
    let cluster = try TestCluster(nodes: 1) { [options] in
      var configuration = $0
      configuration.options = options
      let codec = LogCodec<Int>(encode: { _ in noise }, decode: { _ in 0 })
      return ReplicatedStateMachine(
        Sum(), codec: CommandCodec(command: codec, output: nil), configuration: configuration)
    }
    for _ in 1...73 { #expect(try cluster.perform(0) == 0) }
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
    #expect(try cluster.perform(1) == 1)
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
    #expect(try cluster.perform(1) == 1)
    cluster.kill(try cluster.leader())
    let error = await #expect(throws: ReplicatedLogError.self) {
      try await cluster.run { try await node.perform(1) }
    }
    #expect(error?.code == .stopped)
    #expect(try cluster.perform(1) == 2)
  }

  @Test func cancellingOneWaiterDoesNotAffectOthers() async throws {
    let cluster = try TestCluster { ReplicatedLog(codec: .json(Int.self), configuration: $0) }
    let log = cluster[try cluster.leader()]
    let append = try await log.enqueue([1])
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
  /// test time out.
  @Test(arguments: 0..<40)
  func pendingRequestsCompleteWhenNodeIsKilled(_ tick: Int) async throws {
    let cluster = try makeCluster(seed: UInt64(tick))
    let leader = try cluster.leader()
    let node = cluster[leader]
    let write = cluster.start { try await node.perform(1) }
    let read = cluster.start { try await node.read { $0.value } }
    if tick % 4 == 0 { node.stop() }
    cluster.advance(by: .microseconds(50 * tick))
    cluster.kill(leader)
    try await cluster.run { _ = await (write.result, read.result) }
  }

  /// The error must name the state machine failure rather than only a timeout.
  @Test func stateMachineErrorIsReported() throws {
    let cluster = try TestCluster(nodes: 1) {
      ReplicatedStateMachine(FailingStateMachine(), codec: .json, configuration: $0)
    }
    #expect(throws: ReplicatedLogError.self) { try cluster.perform(1) }
    let error = #expect(throws: SimulationError.self) { try cluster.leader() }
    #expect(error?.code == .nodeFailed && error?.message.contains("entry 2: no") == true)
    #expect(!cluster.isUp(1))
    // The entry is still in the log, so it fails again after a restart.
    try cluster.restart(1)
    #expect(throws: SimulationError.self) { try cluster.leader() }
  }

  @Test func runTimesOutInSimulatedTime() async throws {
    let cluster = try makeCluster()
    let error = await #expect(throws: SimulationError.self) {
      try await cluster.run(timeout: .seconds(1)) { try await cluster.sleep(for: .seconds(2)) }
    }
    #expect(error?.code == .timedOut)
  }

  @Test func runWaitsForWorkOnOtherThreads() async throws {
    let cluster = try makeCluster(1)
    let value = try await cluster.run(timeout: .seconds(1)) {
      try await Task.sleep(for: .milliseconds(20))
      return try await cluster[1].perform(3)
    }
    #expect(value == 3)
  }

  @Test func runAdvancesSimulatedTimeForAsyncCode() async throws {
    let cluster = try makeCluster()
    let leader = try cluster.leader()
    let node = cluster[leader]
    let values = try await cluster.run {
      var values: [Int] = []
      for _ in 0..<5 { values.append(try await node.perform(1)) }
      return values
    }
    #expect(values == [1, 2, 3, 4, 5])
  }
}

private struct FailingStateMachine: StateMachine, Codable {
  private struct ApplyError: Error, CustomStringConvertible { var description: String { "no" } }

  func apply(_ command: Int, context: CommandContext) throws { throw ApplyError() }
}
