import LogFormat
import RaftLogTesting
import Testing

/// Tests `observe`, and the reads that wait for an index.
@Suite struct ObservationTests {
  private typealias Cluster = TestCluster<ReplicatedStateMachine<Sum>>

  /// Consumes `updates` in the background. The task returns the error that ends the sequence.
  private func record<Node>(
    _ updates: StateUpdates<Int>, in cluster: TestCluster<Node>, pausing pause: Duration = .zero
  ) -> (values: Recorded<Int>, task: Task<(any Error)?, any Error>) {
    let values = Recorded<Int>()
    let task = cluster.start { () -> (any Error)? in
      do {
        for try await value in updates {
          if value != values.all.last { values.append(value) }
          if pause > .zero { try await cluster.sleep(for: pause) }
        }
        return nil
      } catch {
        return error
      }
    }
    cluster.advance(by: .milliseconds(100))
    return (values, task)
  }

  private func end(of task: Task<(any Error)?, any Error>, in cluster: Cluster) async throws
    -> (any Error)?
  {
    try await cluster.run { try await task.value }
  }

  // MARK: Observers

  @Test func followerYieldsTheCurrentValueAndEachChange() async throws {
    let cluster = try TestCluster(node: Sum.node)
    let follower = try cluster.follower()
    try cluster.perform(1, on: follower)
    let (values, task) = record(cluster[follower].observe { $0.value }, in: cluster)
    for round in 0..<3 {
      if round == 1 { cluster.kill(try cluster.leader()) }
      try cluster.perform(1)
      cluster.advance(by: .milliseconds(100))
    }
    #expect(values.all == [1, 2, 3, 4])
    cluster[follower].stop()
    #expect(try await end(of: task, in: cluster) == nil)
  }

  @Test func idleObserverDoesNotRun() throws {
    let cluster = try TestCluster(nodes: 1, node: Sum.node)
    try cluster.perform(1)
    cluster.advance(by: .seconds(1))
    let calls = Recorded<Int>()
    let updates = cluster[1].observe {
      calls.append($0.value)
      return $0.value
    }
    let (_, task) = record(updates, in: cluster)
    cluster.advance(by: .seconds(30))
    #expect(calls.all == [1])
    task.cancel()
  }

  @Test func slowConsumerSkipsToTheNewestValue() throws {
    let cluster = try TestCluster(nodes: 1, node: Sum.node)
    try cluster.perform(1)
    let (values, task) = record(cluster[1].observe { $0.value }, in: cluster, pausing: .seconds(60))
    for _ in 0..<20 { try cluster.perform(1) }
    #expect(values.all == [1])
    cluster.advance(by: .seconds(60))
    #expect(values.all == [1, 21])
    task.cancel()
  }

  @Test func databaseObserverSeesAnInstalledSnapshot() async throws {
    let cluster = try TestCluster {
      ReplicatedStateMachine(
        PersistentStateMachineTests.Database(), codec: .json, configuration: $0)
    }
    let (leader, follower) = (cluster[try cluster.leader()], try cluster.follower())
    try cluster.perform(1, on: follower)
    let (values, task) = record(cluster[follower].observe { $0.sum }, in: cluster)
    cluster.isolate(follower)
    try await cluster.run {
      for _ in 0..<2 {
        try await leader.perform(2)
        try await leader.takeSnapshot()
      }
    }
    // The partition outlasts the timeouts of ordinary requests.
    cluster.advance(by: .seconds(20))
    cluster.heal()
    cluster.advance(by: .seconds(3))
    #expect(
      try await cluster.run { try await cluster[follower].status()?.snapshot?.index } ?? 0 > 0)
    #expect(values.all == [1, 5])
    task.cancel()
  }

  @Test func observerOutlastsAStalledStateMachine() throws {
    let cluster = try TestCluster(node: Sum.node)
    let follower = try cluster.follower()
    let (values, task) = record(cluster[follower].observe { $0.value }, in: cluster)
    cluster.host(of: follower).stall(.stateMachine, until: 30_000_000_000)
    try cluster.perform(1)
    cluster.advance(by: .seconds(31))
    #expect(values.all == [0, 1])
    task.cancel()
  }

  @Test func manyObserversSeeAWriteAndEndWhenCancelled() async throws {
    let cluster = try TestCluster(nodes: 1, node: Sum.node)
    try cluster.perform(1)
    let values = Recorded<Int>()
    let tasks = (0..<1000).map { _ in
      cluster.start {
        for try await value in cluster[1].observe({ $0.value }) { values.append(value) }
      }
    }
    cluster.advance(by: .seconds(1))
    try cluster.perform(1)
    cluster.advance(by: .seconds(1))
    #expect(values.all.count { $0 == 2 } == 1000)
    for task in tasks { task.cancel() }
    try await cluster.run {
      for task in tasks { #expect(await requestError { try await task.value }?.code == .cancelled) }
    }
  }

  @Test func observerThrowsAfterARemoval() async throws {
    let cluster = try TestCluster(node: Sum.node)
    let (leader, follower) = (cluster[try cluster.leader()], try cluster.follower())
    let (_, task) = record(cluster[follower].observe { $0.value }, in: cluster)
    try await cluster.run { try await leader.remove(follower) }
    let error = try await end(of: task, in: cluster) as? ReplicatedLogError
    #expect(error?.unreadiness == .removed)
  }

  @Test func observerThrowsTheErrorOfItsClosureAndOfItsNode() async throws {
    typealias Program = PromotionTests.Program
    let cluster = try TestCluster(nodes: 1) {
      ReplicatedStateMachine(Program(defect: .apply), codec: .json, configuration: $0)
    }
    // The sequence retries after such an error if it comes from the node.
    let own = ReplicatedLogError(.notLeader, "from the closure")
    let throwing = record(cluster[1].observe { _ in throw own }, in: cluster).task
    #expect(try await cluster.run { try await throwing.value } as? ReplicatedLogError == own)
    let task = record(cluster[1].observe { $0.value }, in: cluster).task
    #expect(throws: ReplicatedLogError.self) { try cluster.perform(1) }
    let error = try await cluster.run { try await task.value } as? ReplicatedLogError
    #expect(error?.nodeError?.code == .halted)
  }

  // MARK: Reads that wait for an index

  @Test func readWaitsForTheIndexAndNeedsNoLeader() async throws {
    let cluster = try TestCluster(node: Sum.node)
    let (leader, id) = (cluster[try cluster.leader()], try cluster.follower())
    let follower = cluster[id]
    cluster.isolate(id)
    let index = try await cluster.run { try await leader.performReturningIndex(5).index }
    let read = cluster.start {
      try await follower.read(consistency: .applied(through: index)) { $0.value }
    }
    cluster.advance(by: .seconds(1))
    cluster.heal()
    #expect(try await cluster.run { try await read.value } == 5)
    cluster.isolate(id)
    cluster.advance(by: .seconds(20))
    try await cluster.run {
      let value = try await follower.read(consistency: .applied(through: index)) { $0.value }
      #expect(value == 5)
      let error = await requestError {
        try await follower.read(consistency: .applied(through: index + 100)) { $0.value }
      }
      #expect(error?.unreadiness == .noQuorum)
    }
  }

  @Test(arguments: [1000, LogIndex.max])
  func readOfAnIndexThatNeverArrivesFails(_ index: LogIndex) async throws {
    let cluster = try TestCluster(nodes: 1) { ReplicatedLog(configuration: $0) }
    let error = try await cluster.run(timeout: .seconds(11)) {
      await requestError {
        try await cluster[1].entries(consistency: .applied(through: index)).values()
      }
    }
    #expect(error?.code == .indexNotReached && error?.index == index)
  }

  @Test func repeatedKeyReturnsTheOriginalIndex() async throws {
    let cluster = try TestCluster(node: Sum.node)
    try await cluster.run {
      let first = try await cluster[1].performReturningIndex(5, idempotencyKey: "a")
      let retry = try await cluster[2].performReturningIndex(5, idempotencyKey: "a")
      let other = try await cluster[2].performReturningIndex(5)
      #expect(retry == first && other.index > first.index + 1)
    }
  }
}
