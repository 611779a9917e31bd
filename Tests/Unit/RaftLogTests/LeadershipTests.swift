import RaftLogTesting
import TestSupport
import Testing

/// Tests leadership transfers, leadership updates and leader services in a simulated cluster.
@Suite struct LeadershipTests {
  @Test(arguments: 1...4 as ClosedRange<NodeID>, [false, true])
  func stoppingLeaderSkipsAVoterThatHasJustHung(_ offset: NodeID, isTransferring: Bool) async throws
  {
    let cluster = try TestCluster(nodes: 5) { Sum.node($0) }
    let leader = try cluster.leader()
    cluster.advance(by: .seconds(1))
    let hung = (leader - 1 + offset) % 5 + 1
    cluster.isolate(hung)
    let (runtime, roles) = (cluster[leader].preparedRuntime, Recorded<RoleKind?>())
    try await cluster.run {
      async let transfer: Void? =
        isTransferring ? try? cluster[leader].transferLeadership(to: hung) : nil
      try await cluster.sleep(for: .milliseconds(1))
      runtime.host.execute { runtime.resign { roles.append(runtime.currentStatus?.role) } }
      try await cluster.sleep(for: .seconds(2))
      await transfer
    }
    #expect(roles.all == [.follower])
  }

  @Test(arguments: 1...4 as ClosedRange<NodeID>)
  func leadershipDoesNotPassToAStoppingVoter(_ offset: NodeID) async throws {
    let cluster = try TestCluster(nodes: 5) { Sum.node($0) }
    let leader = try cluster.leader()
    let staying = (leader - 1 + offset) % 5 + 1
    let stopping = cluster.nodes.filter { $0 != leader && $0 != staying }
    cluster.advance(by: .seconds(1))
    let term = try #require(cluster[leader].preparedRuntime.leaderTerm)
    for id in stopping { cluster.resign(id) }
    cluster.advance(by: .milliseconds(10))
    let error = await #expect(throws: ReplicatedLogError.self) {
      try await cluster.run { try await cluster[leader].transferLeadership(to: stopping[0]) }
    }
    #expect(
      error?.message
        == "node \(stopping[0]) is shutting down, stalled or not intact; choose another voter")
    cluster.resign(leader)
    cluster.advance(by: .seconds(1))
    #expect(cluster[staying].preparedRuntime.leaderTerm == term + 1)

    try cluster.restart(stopping[0])
    cluster.advance(by: .seconds(1))
    cluster.resign(staying)
    cluster.advance(by: .seconds(5))
    #expect(cluster[stopping[0]].preparedRuntime.leaderTerm != nil)
  }

  @Test func voterThatStopsDuringATransferPassesLeadershipOn() throws {
    let cluster = try TestCluster { Sum.node($0) }
    let leader = try cluster.leader()
    let target = leader % 3 + 1
    cluster.advance(by: .seconds(1))
    let term = try #require(cluster[leader].preparedRuntime.leaderTerm)
    cluster.setRoundTripDelay(.milliseconds(20))
    _ = cluster.start { try await cluster[leader].transferLeadership(to: target) }
    cluster.advance(by: .milliseconds(1))
    cluster.resign(target)
    cluster.advance(by: .seconds(2))
    let status = try #require(cluster[target].preparedRuntime.currentStatus)
    #expect(status.term == term + 2 && status.role == .follower && status.leader != nil)
  }

  /// Clients on all nodes write and read continuously. A graceful stop also transfers leadership.
  @Test(arguments: [3, 5], [false, true])
  func plannedTransfersCauseNoErrors(_ nodes: Int, stopsLeader: Bool) async throws {
    let cluster = try TestCluster(nodes: nodes, seed: UInt64(nodes)) { Sum.node($0) }
    let (outputs, stopped, done) = (Recorded<Int>(), Recorded<ClusterNode>(), Recorded<Void>())
    try await cluster.run {
      try await withThrowingDiscardingTaskGroup { group in
        for id in cluster.nodes + cluster.nodes {
          group.addTask {
            var random = SimulationRandom(seed: id)
            while done.all.isEmpty {
              let node = cluster[id]
              do {
                outputs.append(try await node.perform(1))
                try await node.read { _ in }
              } catch let error as ReplicatedLogError where error.code == .stopped {
                #expect(stopped.all.contains { $0 === node })
                try await cluster.sleep(for: .milliseconds(20))
              }
              try await cluster.sleep(for: .microseconds(Int.random(in: 0...999, using: &random)))
            }
          }
        }
        group.addTask {
          defer { done.append(()) }
          var leader = await cluster[1].leadership.first { $0.leader != nil }!.leader!
          for _ in 1...(stopsLeader ? 3 : 10) {
            try await cluster.sleep(for: .milliseconds(20))
            if stopsLeader {
              stopped.append(cluster[leader])
              cluster[leader].stop()
              while cluster.isUp(leader) { try await cluster.sleep(for: .milliseconds(1)) }
              try cluster.restart(leader)
              try await cluster[leader].read { _ in }
            } else {
              try await cluster[leader].transferLeadership(to: leader % NodeID(nodes) + 1)
            }
            leader = try await #require(cluster[leader].status()?.leader)
          }
        }
      }
    }
    #expect(outputs.all.count > 100 && outputs.all.sorted() == Array(1...outputs.all.count))
    #expect(try cluster.read { $0.value } == outputs.all.count)
  }

  /// A new leader accepts plain appends before it can check a condition.
  @Test func plannedTransfersDoNotFailConditionalAppends() async throws {
    let cluster = try TestCluster { ReplicatedLog(codec: .json(Int.self), configuration: $0) }
    let done = Recorded<Void>()
    try await cluster.run {
      let clients = (0..<12).map { client in
        cluster.start {
          while done.all.isEmpty {
            do throws(ReplicatedLogError) {
              let log = cluster[NodeID(client % 3 + 1)]
              try await log.append(client, ifLastIndexIs: client < 6 ? 1 : nil)
            } catch {
              #expect(error.code == .unexpectedIndex)
            }
          }
        }
      }
      var leader = await cluster[1].leadership.first { $0.leader != nil }!.leader!
      for _ in 1...10 {
        try await cluster.sleep(for: .milliseconds(20))
        try await cluster[leader].transferLeadership(to: leader % 3 + 1)
        leader = leader % 3 + 1
      }
      done.append(())
      for client in clients { try await client.value }
    }
  }

  @Test func leaderServiceFollowsLeadershipAndIsFenced() async throws {
    let cluster = try TestCluster { Sum.node($0) }
    let (events, leaders) = (Recorded<String>(), Recorded<ReplicatedStateMachine<Sum>.Leader>())
    try await cluster.run {
      let services = cluster.nodes.map { id in
        let service = cluster[id].leaderService { leader in
          leaders.append(leader)
          events.append("start \(id) at \(try await leader.perform(1))")
          defer { events.append("end \(id)") }
          try await cluster.sleep(for: .seconds(1000))
        }
        return cluster.start { try await service.run() }
      }
      let first = try cluster.leader()
      let second = first % 3 + 1
      try await cluster.sleep(for: .seconds(1))
      try await cluster[first].transferLeadership(to: second)
      try await cluster.sleep(for: .seconds(1))
      #expect(events.all == ["start \(first) at 1", "end \(first)", "start \(second) at 2"])
      let deposed = leaders.all[0]
      #expect(deposed.term < leaders.all[1].term)
      #expect(await requestError { try await deposed.perform(1) }?.code == .fenced)
      #expect(await requestError { try await deposed.read { $0.value } }?.code == .fenced)
      for id in cluster.nodes { cluster.kill(id) }
      for service in services { try await service.value }
      #expect(events.all.last == "end \(second)")
    }
  }

  /// The leader is cut off after its followers have stored the command.
  @Test(.enabled(if: isReleaseBuild))
  func retryOfACommandWhoseKeyIsForgottenIsNotApplied() async throws {
    let cluster = try TestCluster {
      var configuration = $0
      configuration.requestTimeout = .seconds(3600)
      return Sum.node(configuration)
    }
    let (leader, other) = (try cluster.leader(), try cluster.follower())
    try await cluster.run {
      _ = try await cluster[leader].perform(0)
      cluster.setRoundTripDelay(.milliseconds(20))
      let call = cluster.start { try await cluster[leader].perform(1, idempotencyKey: "first") }
      try await cluster.sleep(for: .milliseconds(15))
      cluster.isolate(leader)
      cluster.setRoundTripDelay(.zero)
      try await cluster.sleep(for: .seconds(2))
      #expect(try await cluster[other].read { $0.value } == 1)
      try await withThrowingDiscardingTaskGroup { group in
        for client in 0..<1000 {
          group.addTask {
            for i in 0..<100 {
              try await cluster[other].perform(0, idempotencyKey: "\(client) \(i)")
            }
          }
        }
      }
      cluster.heal()
      #expect(await requestError { try await call.value }?.mayHaveTakenEffect == true)
      #expect(try await cluster[other].read { $0.value } == 1)
    }
  }

  @Test func leaderServiceThrowsTheErrorOfItsClosure() async throws {
    struct Failure: Error {}
    let cluster = try TestCluster(nodes: 1) { Sum.node($0) }
    await #expect(throws: Failure.self) {
      try await cluster.run { try await cluster[1].leaderService { _ in throw Failure() }.run() }
    }
  }

  @Test(arguments: [ReplicatedLogError.Code.unknownOutcome, .inactiveVersion])
  func leaderServiceRestartsAfterATransientError(_ code: ReplicatedLogError.Code) async throws {
    struct Finished: Error {}
    let (cluster, starts) = (try TestCluster(nodes: 1) { Sum.node($0) }, Recorded<Void>())
    let service = cluster[1].leaderService { _ in
      starts.append(())
      if starts.all.count < 3 { throw ReplicatedLogError(code, "try again") }
      throw Finished()
    }
    await #expect(throws: Finished.self) { try await cluster.run { try await service.run() } }
  }

  @Test func leadershipUpdatesReportEachTermAndEndWithTheNode() async throws {
    let cluster = try TestCluster { Sum.node($0) }
    try await cluster.run {
      let (first, second) = (try cluster.leader(), try cluster.follower())
      let node = cluster[second]
      let updates = cluster.start { await node.leadership.reduce(into: []) { $0.append($1) } }
      try await cluster[first].transferLeadership(to: second)
      try await cluster.sleep(for: .seconds(1))
      cluster.kill(second)
      let states = try await updates.value
      #expect(states.first?.leader == first && states.last?.leader == nil)
      #expect(states.filter(\.isLeader).map(\.term) == [states[0].term + 1])
    }
  }
}

extension TestCluster {
  /// Begins a shutdown as a server does, which keeps the node running while it drains its clients.
  fileprivate func resign(_ id: NodeID) {
    let runtime = anyNode(id).preparedRuntime
    runtime.host.execute { runtime.resign {} }
  }
}
