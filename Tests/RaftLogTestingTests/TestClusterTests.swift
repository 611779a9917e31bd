// TestClusterTests: nodes with the code of production, in a world that the test moves.

import LogBuffers
import LogFormat
import LogStorage
import Raft
import RaftLog
import RaftLogTesting
import RaftNode
import Synchronization
import Testing

@Suite struct TestClusterTests {
  private func group(_ nodes: Int = 3, seed: UInt64 = 1) throws -> TestCluster<Sum> {
    try TestCluster(nodes: nodes, seed: seed) { _ in Sum() }
  }

  @Test(arguments: [1, 2, 3, 5])
  func aGroupHoldsOneState(_ nodes: Int) throws {
    let group = try group(nodes)
    for (i, node) in group.nodes.enumerated() {
      _ = try group.leader()
      #expect(try group.perform(Bytes("2"), on: node) == 2 * (i + 1))
    }
    for node in group.nodes { #expect(try group.read(on: node) { $0.value } == 2 * nodes) }
  }

  /// What was answered stays, whoever dies.
  @Test(arguments: 1...20 as ClosedRange<UInt64>)
  func nothingIsLostWithLeaders(_ seed: UInt64) throws {
    let group = try group(seed: seed)
    for i in 1...10 {
      #expect(try group.perform(Bytes("1")) == i)
      let leader = try group.leader()
      if i % 2 == 0 { group.kill(leader) } else { group.cutPower(of: leader) }
      #expect(try group.read { $0.value } == i)
      try group.restart(leader)
    }
  }

  /// A leader that is cut off says that nobody knows, and takes it back when it is not done.
  @Test func whatACutOffLeaderTakesIsNotDone() throws {
    let group = try group()
    _ = try group.perform(Bytes("1"))
    let leader = try group.leader()
    group.isolate(leader)
    let error = #expect(throws: ReplicatedLogError.self) {
      try group.perform(Bytes("10"), on: leader)
    }
    #expect(error?.code == .unknownOutcome)
    let next = try group.leader()
    #expect(next != leader)
    #expect(try group.perform(Bytes("1"), on: next) == 2)
    group.heal()
    group.advance(by: .seconds(5))
    #expect(try group.read(on: leader) { $0.value } == 2)
  }

  /// Leaders die, and what they were asked for is done once all the same.
  @Test(arguments: 1...10 as ClosedRange<UInt64>)
  func aSessionOutlivesLeaders(_ seed: UInt64) async throws {
    let group = try TestCluster(nodes: 3, seed: seed) { _ in SessionMachine(Sum()) }
    let leader = try group.leader()
    let client = try #require(group.nodes.first { $0 != leader })
    let log = group[client]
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
      group.advance(by: .milliseconds(Int(seed)))
      await Task.yield()
      // In the middle of whatever is under way.
      let leader = try group.leader()
      guard leader != client, totals.withLock({ $0.count }) > killed * 4 else { continue }
      group.kill(leader)
      killed += 1
      group.advance(by: .seconds(1))
      try group.restart(leader)
    }
    let last = try await group.run { try await requests.value }
    #expect(totals.withLock { $0 } == Array(1...20) && last == 20 && killed > 0)
    #expect(try group.read { $0.base.value } == 20)
  }

  private func suffrages(_ group: TestCluster<Sum>) async throws -> [NodeID: Suffrage] {
    let leader = group[try group.leader()]
    let status = try await group.run { try await leader.status() }
    let members = status?.configuration.configuration.members ?? []
    return Dictionary(uniqueKeysWithValues: members.map { ($0.id, $0.suffrage) })
  }

  private func add(
    _ new: NodeID, to group: TestCluster<Sum>, replacing old: NodeID? = nil
  ) async throws {
    let (leader, place) = (group[try group.leader()], group.address(of: new))
    try await group.run { _ = try await leader.add(place, replacing: old) }
    for _ in 0..<1000 {
      if try await suffrages(group)[new] == .voter { return }
      group.advance(by: .milliseconds(10))
    }
  }

  /// A group outlives all those that founded it.
  @Test(arguments: 1...10 as ClosedRange<UInt64>)
  func everyNodeCanBeReplaced(_ seed: UInt64) async throws {
    let group = try group(seed: seed)
    for old in 1...3 as ClosedRange<NodeID> {
      #expect(try group.perform(Bytes("1")) == Int(old))
      try group.join(old + 3)
      try await add(old + 3, to: group, replacing: old)
      let members = try await suffrages(group)
      #expect(members.count == 3 && members[old] == nil && members[old + 3] == .voter)
      group.kill(old)
    }
    #expect(try group.perform(Bytes("1")) == 4)
    for node in 4...6 as ClosedRange<NodeID> {
      #expect(try group.read(on: node) { $0.value } == 4)
    }
  }

  /// Wherever the power fails while a node finds its group: it goes on from there.
  @Test(arguments: 0..<30)
  func aNodeThatJoinsSurvivesACrash(_ tick: Int) async throws {
    let group = try group(seed: UInt64(tick))
    #expect(try group.perform(Bytes("1")) == 1)
    try group.join(4)
    group.advance(by: .microseconds(100 * tick))
    group.cutPower(of: 4)
    try group.restart(4)
    try await add(4, to: group)
    #expect(try group.read(on: 4) { $0.value } == 1)
  }

  /// Whoever asked it would wait until it has the log.
  @Test func aNodeThatIsNoMemberYetTakesNothing() async throws {
    let group = try group()
    #expect(try group.perform(Bytes("1")) == 1)
    try group.join(4)
    let (leader, place) = (group[try group.leader()], group.address(of: 4))
    try await group.run { _ = try await leader.add(place) }
    // It knows whom to ask, and that it is not in yet.
    var isJoining = false
    for _ in 0..<10_000 where !isJoining {
      group.advance(by: .microseconds(10))
      let new = group[4]
      let status = try await group.run { try await new.status() }
      isJoining =
        status?.leader != nil && status?.configuration.configuration[4]?.suffrage == .joining
    }
    #expect(isJoining)
    group.isolate(4)
    let error = #expect(throws: ReplicatedLogError.self) { try group.perform(Bytes("1"), on: 4) }
    #expect(error?.code == .notLeader)
    group.heal()
    try await add(4, to: group)
    #expect(try group.perform(Bytes("1"), on: 4) == 2)
  }

  /// Nobody becomes a member who does not answer.
  @Test func whoDoesNotAnswerIsNotAdded() async throws {
    let group = try group()
    let leader = group[try group.leader()]
    let place = group.address(of: 4)
    let error = await #expect(throws: ReplicatedLogError.self) {
      try await group.run { _ = try await leader.add(place) }
    }
    #expect(error?.message.contains("start it there") == true)
    #expect(try await suffrages(group).count == 3)
  }

  @Test func theSameSeedIsTheSameHistory() throws {
    func times(_ seed: UInt64) throws -> [Duration] {
      let group = try group(seed: seed)
      return try (0..<5).map { _ in
        _ = try group.perform(Bytes("1"))
        group.kill(try group.leader())
        let now = group.now
        for node in group.nodes where !group.isUp(node) { try group.restart(node) }
        return now
      }
    }
    #expect(try times(3) == times(3))
    #expect(try times(3) != times(4))
  }

  /// Reads that come together ask the leader for one index. Who comes while that is on its way must not join them: it may
  /// have seen more done.
  @Test func aReadSeesAllThatWasDoneBeforeIt() throws {
    let group = try group()
    _ = try group.perform(Bytes("1"))
    let leader = try group.leader()
    let follower = try #require(group.nodes.first { $0 != leader })
    for i in 0..<100 {
      let isDone = Mutex(false)
      group[leader].perform(Bytes("1")) { _ in isDone.withLock { $0 = true } }
      group.advance(by: .microseconds(i * 20))
      group[follower].read { _ in }
      while !isDone.withLock({ $0 }) { group.advance(by: .microseconds(10)) }
      #expect(try group.read(on: follower) { $0.value } == i + 2)
    }
  }

  /// A machine that keeps its state by itself hears which entries a snapshot stands for.
  @Test func aKeptStateKnowsItsLastEntry() async throws {
    let shelf = Shelf()
    let group = try TestCluster(nodes: 1) { _ in KeptSum(shelf) }
    for i in 1...5 { #expect(try group.perform(Bytes("1")) == i) }
    let node = group[1]
    let index = try await group.run { try await node.takeSnapshot() }
    group.kill(1)
    // Its disk was replaced; the log's is there.
    shelf.kept.withLock { $0 = [] }
    try group.restart(1)
    #expect(try group.read { $0.value } == 5)
    #expect(shelf.kept.withLock { $0.first } == .init(value: 5, index: index))
    // And nothing is applied twice.
    group.kill(1)
    try group.restart(1)
    #expect(try group.perform(Bytes("1")) == 6)
  }

  /// A snapshot of the first entries would leave the others to each start that follows.
  @Test func whoComesBackIsDoneWithItsLogBeforeItTakesASnapshot() async throws {
    var options = NodeOptions.small
    (options.engine.segmentBytes, options.engine.initialSegmentBytes) = (1 << 20, 1 << 20)
    var policy = SnapshotPolicy()
    policy.logBytes = 3 << 19
    options.snapshots = policy
    let group = try TestCluster(nodes: 1, options: options) { _ in Sum() }
    // Nothing that can be compressed; it adds 0.
    var random = SplitMix64(seed: 1)
    let noise = Bytes((0..<32 << 10).map { _ in UInt8(0x30 + random.next() % 64) })
    for _ in 1...73 { #expect(try group.perform(noise) == 0) }
    let node = group[1]
    let before = try #require(try await group.run { try await node.status() })
    #expect(30...50 ~= before.snapshot?.index ?? 0)
    group.kill(1)
    try group.restart(1)
    #expect(try group.read { $0.value } == 0)
    group.advance(by: .seconds(1))
    let restarted = group[1]
    let status = try await group.run { try await restarted.status() }
    #expect(try #require(status?.snapshot).index + 5 > before.last.index)
  }

  /// Who asks what is no more is told so.
  @Test func aDeadNodeKeepsNobodyWaiting() async throws {
    let group = try group()
    let node = group[try group.leader()]
    #expect(try group.perform(Bytes("1")) == 1)
    group.kill(try group.leader())
    let error = await #expect(throws: ReplicatedLogError.self) {
      try await group.run { try await node.perform(Bytes("1")) }
    }
    #expect(error?.code == .stopped)
    #expect(try group.perform(Bytes("1")) == 2)
  }

  /// Who gives up leaves those alone who wait for the same.
  @Test func whoIsCancelledTakesNobodyAlong() async throws {
    let group = try group()
    let append = group[try group.leader()].enqueue([Bytes("1")])
    let hasty = Task { try await append.committed() }
    let patient = Task { try await append.committed() }
    for _ in 0..<10 { await Task.yield() }
    hasty.cancel()
    let error = await #expect(throws: ReplicatedLogError.self) { try await hasty.value }
    #expect(error?.code == .cancelled)
    let position = try await group.run { try await patient.value }
    let again = try await append.committed()
    #expect(position == again)
  }

  /// Whatever it was doing for them.
  @Test(arguments: 0..<40)
  func whoWaitsForADyingNodeIsTold(_ tick: Int) async throws {
    let group = try group(seed: UInt64(tick))
    let leader = try group.leader()
    let node = group[leader]
    let written = Task { try await node.perform(Bytes("1")) }
    let read = Task { try await node.read { $0.value } }
    if tick % 4 == 0 { node.stop() }
    for _ in 0..<tick {
      await Task.yield()
      group.advance(by: .microseconds(50))
    }
    group.kill(leader)
    _ = await (written.result, read.result)
  }

  /// The reason is the machine's, and not that time passes.
  @Test func aMachineThatThrowsIsNamed() throws {
    let group = try TestCluster(nodes: 1) { _ in Broken() }
    #expect(throws: ReplicatedLogError.self) { try group.perform(Bytes("1")) }
    #expect(!group.isUp(1))
    let error = #expect(throws: ReplicatedLogError.self) { try group.leader() }
    #expect(error?.message.contains("node 1 has ended: the state machine failed: no") == true)
    // What is in the log fails once more.
    try group.restart(1)
    #expect(throws: ReplicatedLogError.self) { try group.leader() }
  }

  /// Code under test may run a node as a service: it runs already.
  @Test func aNodeRunsOnce() async throws {
    let group = try group(1)
    let node = group[try group.leader()]
    let value = try await group.run {
      async let end: Void = node.run()
      let value = try await node.perform(Bytes("3"))
      node.stop()
      try await end
      return value
    }
    #expect(value == 3 && !group.isUp(1))
    try group.restart(1)
    #expect(try group.perform(Bytes("1")) == 4)
  }

  /// Nobody has to wait for one before the next is on its way.
  @Test func whatIsEnqueuedKeepsItsOrder() async throws {
    let group = try group()
    let node = group[try group.leader()]
    let (positions, value) = try await group.run {
      let pending = (0..<50).map { _ in node.enqueue([Bytes("1"), Bytes("1")]) }
      var positions: [LogPosition] = []
      for append in pending { positions.append(try await append.committed()) }
      try await node.readBarrier()
      return (positions, try await node.readLocally { $0.value })
    }
    #expect(zip(positions, positions.dropFirst()).allSatisfy { $0.index + 2 <= $1.index })
    #expect(value == 100)
  }

  /// Code that waits sees time pass.
  @Test func codeWithTasksRuns() async throws {
    let group = try group()
    let leader = try group.leader()
    let node = group[leader]
    let values = try await group.run {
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

private struct Broken: StateMachine {
  private struct Refusal: Error, CustomStringConvertible { var description: String { "no" } }

  func apply(_ entry: CommittedEntry) throws { throw Refusal() }
  func capture() -> StateCapture { { _ in } }
  func restore(_ state: inout StateReader) {}
}

/// What a machine has kept, newest last.
private final class Shelf: Sendable {
  struct State: Equatable {
    var value: Int
    var index: LogIndex
  }

  let kept = Mutex<[State]>([])
}

private struct KeptSum: StateMachine {
  private let shelf: Shelf
  private(set) var value: Int
  let appliedIndex: LogIndex

  init(_ shelf: Shelf) {
    self.shelf = shelf
    let last = shelf.kept.withLock { $0.last }
    (value, appliedIndex) = (last?.value ?? 0, last?.index ?? 0)
  }

  mutating func apply(_ entry: CommittedEntry) -> Int {
    value += 1
    return value
  }

  func didApplyBatch(at index: LogIndex) {
    shelf.kept.withLock { $0.append(.init(value: value, index: index)) }
  }

  func capture() -> StateCapture {
    let value = value
    return { state in try state.write(Bytes("\(value)")) }
  }

  mutating func restore(_ state: inout StateReader) throws {
    value = Int(try state.readAll().text) ?? 0
  }
}
