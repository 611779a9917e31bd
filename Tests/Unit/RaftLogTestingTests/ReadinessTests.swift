import LogBuffers
import LogFormat
import LogIO
import Raft
import RaftLog
import RaftLogTesting
import SimulatedIO
import Testing

@Suite struct ReadinessTests {
  typealias LogCluster = TestCluster<ReplicatedLog<Bytes>>

  enum Victim: CaseIterable {
    case leader, follower, single

    var nodes: Int { self == .single ? 1 : 3 }
    func id(leader: NodeID) -> NodeID { self == .follower ? leader % 3 + 1 : leader }
  }

  private func makeCluster(nodes: Int = 3, timeout: Duration = .seconds(1)) throws -> SumCluster {
    let cluster = try TestCluster(nodes: nodes) {
      var configuration = $0
      configuration.requestTimeout = timeout
      return Sum.node(configuration)
    }
    try cluster.perform(1)
    cluster.advance(by: .seconds(1))
    return cluster
  }

  private func makeLogs(nodes: Int = 3) async throws -> LogCluster {
    let cluster = try TestCluster(nodes: nodes) { ReplicatedLog(configuration: $0) }
    try await cluster.run { try await cluster[1].append(Bytes("a")) }
    cluster.advance(by: .seconds(1))
    return cluster
  }

  @Test func readinessFollowsTheLifecycle() async throws {
    let node = Sum.node(NodeConfiguration(directory: "unused"))
    #expect(await node.readiness().reason == .starting)
    let cluster = try makeCluster()
    #expect(try await cluster.reasons() == [nil, nil, nil])
    try cluster.join(4)
    cluster.advance(by: .seconds(5))
    #expect(try await cluster.reason(of: 4) == .joining)
    let leader = try cluster.leader()
    try await cluster.run { try await cluster[leader].add(4, at: cluster.address(of: 4)) }
    cluster.advance(by: .seconds(2))
    #expect(try await cluster.reason(of: 4) == nil)
    cluster[leader].stop()
    #expect(try await cluster.reason(of: leader) == .shuttingDown)
    #expect(cluster.isUp(leader))
    cluster.advance(by: .seconds(2))
    #expect(try await cluster.reason(of: leader) == .shuttingDown)
  }

  @Test func nodesStayReadyWhileIdleAndDuringAnElection() async throws {
    let cluster = try makeCluster()
    let leader = try cluster.leader()
    for step in 0..<120 {
      if step == 60 { cluster.kill(leader) }
      cluster.advance(by: .milliseconds(100))
      for id in cluster.nodes where id != leader {
        #expect(try await cluster.reason(of: id) == nil)
      }
    }
  }

  @Test func slowClusterStaysReadyUnderLoadAndDuringAnElection() async throws {
    let cluster = try makeCluster(timeout: .seconds(60))
    cluster.setRoundTripDelay(.milliseconds(100))
    cluster.advance(by: .seconds(1))
    cluster.setRoundTripDelay(.milliseconds(400))
    for id in cluster.nodes { cluster.setWriteDelay(.seconds(2), of: id) }
    for _ in 0..<2 { try cluster.perform(1) }
    let leader = try cluster.leader()
    let writer = cluster.start { for _ in 0..<3 { try await cluster[leader].perform(1) } }
    for step in 0..<130 {
      if step == 50 {
        try await cluster.run { try await writer.value }
        cluster.kill(leader)
      }
      cluster.advance(by: .milliseconds(250))
      for id in cluster.nodes where cluster.isUp(id) {
        #expect(try await cluster.reason(of: id) == nil, "step \(step)")
      }
    }
  }

  @Test func nodeWithFullDiskStaysReady() async throws {
    var random = SplitMix64(seed: 1)
    let payload = (0..<60_000).map { _ in UInt8(truncatingIfNeeded: random.next()) }
    let logs = try await makeLogs(nodes: 1)
    logs[diskOf: 1].capacity = logs[diskOf: 1].usedBytes
    for _ in 0..<4 { logs.start { try await logs[1].append(payload) } }
    logs.advance(by: .seconds(15))
    #expect(logs[diskOf: 1].diskFullErrors > 0)
    #expect(try await logs.reason(of: 1) == nil)
  }

  @Test(arguments: Victim.allCases, [HostLane.writer, .stateMachine])
  func blockedLaneEndsReadinessAndRequests(_ victim: Victim, _ lane: HostLane) async throws {
    let cluster = try makeCluster(nodes: victim.nodes)
    let id = victim.id(leader: try cluster.leader())
    cluster.stall(lane, of: id, for: .seconds(12))
    let write = await cluster.failure(within: .seconds(6)) { try await cluster[id].perform(1) }
    #expect(write?.mayHaveTakenEffect == true)
    cluster.advance(by: .seconds(2))
    let reason: Readiness.Reason = lane == .writer ? .diskStalled : .stateMachineStalled
    #expect(try await cluster.reason(of: id) == reason)
    let later = await cluster.failure(within: .seconds(2)) { try await cluster[id].perform(1) }
    #expect(later?.code == .notLeader && later?.unreadiness == reason)
    cluster.advance(by: .seconds(8))
    #expect(try await cluster.reason(of: id) == nil)
    #expect(try cluster.read(on: id) { $0.value } == 2)
  }

  @Test(arguments: [Victim.leader, .follower])
  func hungDiskIsNotReportedAsAnotherFault(_ victim: Victim) async throws {
    let cluster = try makeCluster()
    let id = victim.id(leader: try cluster.leader())
    cluster.stall(.writer, of: id, for: .seconds(60))
    cluster.start { try await cluster[id].perform(1) }
    var reasons: Set<Readiness.Reason?> = []
    for _ in 0..<30 {
      cluster.advance(by: .milliseconds(250))
      reasons.insert(try await cluster.reason(of: id))
    }
    #expect(reasons == [nil, .diskStalled])
  }

  @Test(arguments: [ReadConsistency.linearizable, .local])
  func stuckStateMachineReleasesReads(_ consistency: ReadConsistency) async throws {
    let cluster = try makeCluster(nodes: 1)
    cluster.stall(.stateMachine, of: 1, for: .seconds(60))
    let error = await cluster.failure(within: .seconds(6)) {
      try await cluster[1].read(consistency: consistency) { $0.value }
    }
    #expect(error?.unreadiness == .stateMachineStalled)
  }

  @Test func hungReadEndsReadinessAndFiniteReads() async throws {
    let cluster = try await makeLogs(nodes: 1)
    cluster.stall(.reader, of: 1, for: .seconds(60))
    let error = await cluster.failure(within: .seconds(6)) {
      for try await _ in cluster[1].entries() {}
    }
    #expect(error?.unreadiness == .diskStalled)
    #expect(try await cluster.reason(of: 1) == .diskStalled)
  }

  @Test(arguments: [HostLane.reader, .stateMachine], 1...3)
  func stalledLeaderYieldsOnlyToAWorkingMember(_ lane: HostLane, stalled: NodeID) async throws {
    let cluster = try makeCluster()
    let leader = try cluster.leader()
    let victims = (0..<stalled).map { (leader + $0 - 1) % 3 + 1 }
    let before = try #require(try await cluster.run { try await cluster[leader].status() })
    for id in victims { cluster.stall(lane, of: id, for: .seconds(30)) }
    cluster.start { try await cluster[leader].perform(1) }
    cluster.advance(by: .seconds(20))
    let after = try #require(try await cluster.run { try await cluster[leader].status() })
    #expect(after.term == before.term + (stalled < 3 ? 1 : 0))
    #expect(victims.contains(try #require(after.leader)) == (stalled == 3))
    #expect(cluster[leader].preparedRuntime.outage != nil)

    cluster.advance(by: .seconds(12))
    let current = try cluster.leader()
    let recovered = try #require(victims.first { $0 != current })
    try await cluster.run { try await cluster[current].transferLeadership(to: recovered) }
    #expect(try cluster.leader() == recovered)
  }

  @Test func leaderThatCannotReadWhatItsFollowersLackStepsDown() async throws {
    let cluster = try TestCluster(nodes: 3) {
      var configuration = $0
      configuration.options.raft.tailBytesMax = 4096
      return ReplicatedLog(configuration: configuration)
    }
    let leader = try cluster.leader()
    let (lagging, current) = (leader % 3 + 1, (leader + 1) % 3 + 1)
    cluster.stall(.reader, of: leader, for: .seconds(60))
    // Both followers miss the entries, which the leader then evicts from memory.
    cluster.isolate(leader)
    for _ in 0..<8 {
      cluster.start { try await cluster[leader].append([UInt8](repeating: 1, count: 600_000)) }
    }
    try await cluster.run { _ = await cluster[leader].readiness() }
    cluster.advance(by: .milliseconds(40))
    cluster.heal()
    cluster.advance(by: .seconds(4))
    let status = try #require(try await cluster.run { try await cluster[leader].status() })
    try #require(status.role == .leader && status.commit < status.last.index)
    cluster.advance(by: .seconds(8))
    #expect([lagging, current].contains(try cluster.leader()))
    try await cluster.run { try await cluster[current].append(Bytes("b")) }
  }

  @Test func leaderWhoseFollowersCannotSyncIsNotReady() async throws {
    let cluster = try makeCluster()
    let leader = try cluster.leader()
    for id in cluster.nodes where id != leader { cluster.stall(.writer, of: id, for: .seconds(60)) }
    let error = await cluster.failure(within: .seconds(15)) { try await cluster[leader].perform(1) }
    #expect(error?.code == .unknownOutcome)
    #expect(try await cluster.reason(of: leader) == .noQuorum)
  }

  @Test(arguments: [Victim.leader, .follower], [true, false])
  func partitionEndsReadiness(_ victim: Victim, _ isOneWay: Bool) async throws {
    let cluster = try makeCluster()
    let id = victim.id(leader: try cluster.leader())
    if isOneWay {
      let end = cluster.nanoseconds(after: .seconds(9))
      for peer in cluster.nodes { cluster.host(of: id).stallLink(to: peer, until: end) }
    } else {
      cluster.isolate(id)
    }
    #expect(await cluster.failure(within: .seconds(5)) { try await cluster[id].perform(1) } != nil)
    cluster.advance(by: .seconds(4))
    #expect(try await cluster.reasons() == cluster.nodes.map { $0 == id ? .noQuorum : nil })
    cluster.heal()
    cluster.advance(by: .seconds(7))
    #expect(try await cluster.reasons() == [nil, nil, nil])
  }

  @Test func restartedNodeIsReadyOnlyAfterItsReplay() async throws {
    let cluster = try makeCluster(nodes: 1)
    try cluster.restart(1)
    while try await cluster.run({ try await cluster[1].status() }) == nil {
      cluster.advance(by: .microseconds(10))
    }
    cluster.stall(.stateMachine, of: 1, for: .seconds(2))
    cluster.advance(by: .seconds(1))
    #expect(try await cluster.run { try await cluster[1].status()?.role } == .leader)
    #expect(try await cluster.reason(of: 1) == .catchingUp)
    cluster.advance(by: .milliseconds(1500))
    #expect(try await cluster.reason(of: 1) == nil)
  }

  enum Removal: CaseIterable { case follower, leader, whileDown, whilePartitioned, thenRestarted }

  @Test(arguments: Removal.allCases)
  func removedNodeFailsRequestsAtOnce(_ removal: Removal) async throws {
    let cluster = try makeCluster(timeout: .seconds(3600))
    let leader = try cluster.leader()
    let id = [.leader, .thenRestarted].contains(removal) ? leader : leader % 3 + 1
    if removal == .whileDown { cluster.kill(id) }
    if removal == .whilePartitioned { cluster.isolate(id) }
    try await cluster.run { try await cluster[leader].remove(id) }
    cluster.advance(by: .seconds(1))
    cluster.heal()
    if [.whileDown, .thenRestarted].contains(removal) { try cluster.restart(id) }
    cluster.advance(by: .seconds(2))
    #expect(try await cluster.reasons() == cluster.nodes.map { $0 == id ? .removed : nil })
    let (node, limit) = (cluster[id], Duration.milliseconds(20))
    for error in [
      await cluster.failure(within: limit) { try await node.perform(1) },
      await cluster.failure(within: limit) { try await node.read { $0.value } },
      await cluster.failure(within: limit) { try await node.remove(9) },
    ] {
      #expect(error?.code == .notLeader && error?.unreadiness == .removed)
    }

    let successor = try cluster.leader()
    try await cluster.run { try await cluster[successor].add(id, at: cluster.address(of: id)) }
    cluster.advance(by: .seconds(2))
    #expect(try await cluster.reasons() == [nil, nil, nil])
    #expect(try cluster.perform(1, on: id) == 2)
  }

  @Test func subscriptionSurvivesAPartitionAndEndsWithRemoval() async throws {
    let cluster = try await makeLogs()
    let leader = try cluster.leader()
    let id = leader % 3 + 1
    let consumer = cluster.start { () -> ([String], Readiness.Reason?) in
      var texts: [String] = []
      do throws(ReplicatedLogError) {
        for try await entry in cluster[id].follow() { texts.append(entry.payload.text) }
      } catch {
        return (texts, error.unreadiness)
      }
      return (texts, nil)
    }
    cluster.isolate(id)
    try await cluster.run { try await cluster[leader].append(Bytes("b")) }
    cluster.advance(by: .seconds(12))
    cluster.heal()
    cluster.advance(by: .seconds(1))
    try await cluster.run { try await cluster[leader].remove(id) }
    let (texts, reason) = try await cluster.run { try await consumer.value }
    #expect(texts == ["a", "b"] && reason == .removed)
  }

  @Test func leaderReportsAnUnresponsiveFollowerWhileIdle() async throws {
    let cluster = try makeCluster()
    let leader = try cluster.leader()
    cluster.kill(leader % 3 + 1)
    cluster.advance(by: .seconds(3))
    let peers = try await cluster.run { try await cluster[leader].status()?.peers }
    #expect(peers?.filter { !$0.isResponsive }.map(\.id) == [leader % 3 + 1])
  }
}

extension TestCluster {
  fileprivate func reason(of id: NodeID) async throws -> Readiness.Reason? {
    try await run { [self] in await self[id].readiness().reason }
  }

  fileprivate func reasons() async throws -> [Readiness.Reason?] {
    var reasons: [Readiness.Reason?] = []
    for id in nodes { reasons.append(try await reason(of: id)) }
    return reasons
  }

  fileprivate func nanoseconds(after duration: Duration) -> UInt64 {
    UInt64((now + duration).attoseconds / 1_000_000_000)
  }

  fileprivate func stall(_ lane: HostLane, of id: NodeID, for duration: Duration) {
    host(of: id).stall(lane, until: nanoseconds(after: duration))
  }

  /// Returns the error of a request, or nil if it succeeds or is still pending after `limit`.
  fileprivate func failure<Value: Sendable>(
    within limit: Duration, _ request: @escaping @Sendable () async throws -> Value
  ) async -> ReplicatedLogError? {
    do {
      try await run(timeout: limit, request)
      return nil
    } catch {
      return error as? ReplicatedLogError
    }
  }
}
