import LogBuffers
import LogFormat
import Raft
import RaftLog
import RaftLogTesting
import Synchronization
import Testing

@Suite struct LeaderTimeoutTests {
  typealias Log = ReplicatedStateMachine<Recorder>

  struct Recorder: StateMachine, Codable {
    var numbers: [Int] = []

    mutating func apply(_ number: Int, context: CommandContext) { numbers.append(number) }
  }

  enum Request: CaseIterable {
    case perform, performWithKey, read, removeMember

    /// Returns the error code, or nil on success.
    func send(to log: Log) async -> ReplicatedLogError.Code? {
      do {
        switch self {
        case .perform: try await log.perform(1)
        case .performWithKey: try await log.perform(1, idempotencyKey: "a")
        case .read: try await log.read { _ in }
        case .removeMember: try await log.remove(9)
        }
        return nil
      } catch {
        return (error as! ReplicatedLogError).code
      }
    }
  }

  private static let unlimited = Duration.seconds(Int64.max)

  private func makeCluster(nodes: Int = 3, seed: UInt64 = 1, timeout: Duration = unlimited) throws
    -> TestCluster<Log>
  {
    try TestCluster(nodes: nodes, seed: seed) {
      var configuration = $0
      configuration.requestTimeout = timeout
      return Log(Recorder(), codec: .json, configuration: configuration)
    }
  }

  /// A cluster in which node 1 is partitioned from the others and knows no leader.
  private func partitioned(timeout: Duration) throws -> TestCluster<Log> {
    let cluster = try makeCluster(timeout: timeout)
    _ = try cluster.leader()
    cluster.isolate(1)
    cluster.advance(by: .seconds(5))
    return cluster
  }

  @Test(arguments: Request.allCases)
  func requestFailsOnlyAfterTheTimeout(_ request: Request) async throws {
    let cluster = try partitioned(timeout: .seconds(2))
    let (log, start) = (cluster[1], cluster.now)
    #expect(try await cluster.run { await request.send(to: log) } == .notLeader)
    #expect(cluster.now - start >= .seconds(2))
  }

  @Test(arguments: Request.allCases, [true, false])
  func waitEndsOnCancellationOrShutdown(_ request: Request, _ cancels: Bool) async throws {
    let cluster = try partitioned(timeout: Self.unlimited)
    let log = cluster[1]
    let task = cluster.start { await request.send(to: log) }
    cluster.advance(by: .milliseconds(5))
    if cancels { task.cancel() } else { log.stop() }
    #expect(try await cluster.run { try await task.value } == (cancels ? .cancelled : .stopped))
  }

  @Test(arguments: [Request.perform, .performWithKey, .read], [1, 3])
  func firstRequestWaitsForTheFirstElection(_ request: Request, _ nodes: Int) async throws {
    let cluster = try makeCluster(nodes: nodes)
    let log = cluster[1]
    let task = cluster.start { await request.send(to: log) }
    #expect(try await cluster.run { try await task.value } == nil)
  }

  @Test func followerRedirectsAdministrativeRequestsWithoutWaiting() async throws {
    let cluster = try makeCluster()
    let leader = try cluster.leader()
    let follower = cluster[leader % 3 + 1]
    let error = await #expect(throws: ReplicatedLogError.self) {
      try await cluster.run { try await follower.remove(9) }
    }
    #expect(error?.leader == leader)
  }

  @Test(arguments: [Duration.zero, .seconds(1)])
  func expiredProposalIsNeverAppended(_ timeout: Duration) throws {
    let cluster = try partitioned(timeout: timeout)
    let outcomes = Outcomes()
    outcomes.submit(0, to: cluster[1])
    cluster.advance(by: timeout + .milliseconds(30))
    #expect(outcomes.all == [0: .rejected(.notLeader(hint: nil))])
    cluster.heal()
    cluster.advance(by: .seconds(5))
    #expect(try cluster.read { $0.numbers } == [])
  }

  @Test func testClusterLimitsAnUnlimitedWait() throws {
    let cluster = try partitioned(timeout: Self.unlimited)
    let error = #expect(throws: SimulationError.self) { try cluster.perform(7, on: 1) }
    #expect(error?.code == .timedOut)
  }

  @Test func membershipChangeWaitsForAFailingTransfer() async throws {
    let cluster = try makeCluster()
    let leader = try cluster.leader()
    let (log, target) = (cluster[leader], leader % 3 + 1)
    cluster.isolate(target)
    let transfer = cluster.start { try await log.transferLeadership(to: target) }
    let removal = cluster.start { try await log.remove(target) }
    _ = try await cluster.run { try await removal.value }
    await #expect(throws: ReplicatedLogError.self) {
      try await cluster.run { try await transfer.value }
    }
  }

  @Test(arguments: 1...10 as ClosedRange<UInt64>)
  func proposalsKeepTheirOrderAcrossElections(_ seed: UInt64) throws {
    let cluster = try makeCluster(seed: seed)
    let outcomes = Outcomes()
    for number in 0..<600 {
      if number % 100 == 99 {
        cluster.heal()
        if number < 599 { cluster.isolate(NodeID(number / 100 % 3 + 1)) }
      }
      outcomes.submit(number, to: cluster[1])
      cluster.advance(by: .milliseconds(number % 20))
    }
    cluster.advance(by: .seconds(5))
    let ordered = outcomes.all.sorted { $0.key < $1.key }.map(\.value)
    let indices = ordered.compactMap { if case .done(let last) = $0 { last.index } else { nil } }
    #expect(indices.count > 300 && indices == indices.sorted())
    #expect(indices.count + ordered.count { $0 == .unknown } == 600)
    let applied = try cluster.read { $0.numbers }
    #expect(applied == Set(applied).sorted())
    #expect(Set(applied).isSuperset(of: outcomes.all.filter { $0.value != .unknown }.keys))
  }

  private final class Outcomes: Sendable {
    private let byNumber = Mutex<[Int: RequestOutcome]>([:])

    var all: [Int: RequestOutcome] { byNumber.withLock { $0 } }

    func submit(_ number: Int, to log: Log) {
      log.preparedRuntime.submit([Bytes("\(number)")], options: ProposalOptions()) { outcome in
        let earlier = self.byNumber.withLock { $0.updateValue(outcome, forKey: number) }
        #expect(earlier == nil)
      }
    }
  }

  /// With a quota, a new leader rejects proposals until it has the space reports of a quorum.
  @Test(arguments: [2, 20], UInt64(1)...10)
  func appendsThroughAFollowerLeaveNoGapAfterAnElection(milliseconds: Int, seed: UInt64)
    async throws
  {
    let cluster = try TestCluster(seed: seed) {
      var configuration = $0
      configuration.options.engine.bytesMax = 1 << 30
      return ReplicatedLog<Bytes>(configuration: configuration)
    }
    let delay = Duration.milliseconds(milliseconds)
    cluster.setRoundTripDelay(delay)
    try await cluster.run {
      try await cluster[1].append([0])
      try await cluster.sleep(for: .seconds(5))
      let leader = try await cluster[1].status()!.leader!
      try await cluster[leader].append([0])
      let followers = (NodeID(1)...3).filter { $0 != leader }
      let log = cluster[followers[1]]
      cluster.start { try await cluster[leader].transferLeadership(to: followers[0]) }
      for await leadership in log.leadership where leadership.leader == followers[0] {
        var appends: [PendingAppend] = []
        for _ in 0..<12 {
          appends.append(try await log.enqueue([Bytes([1])], fence: leadership.term))
          try await cluster.sleep(for: delay / 4 + .microseconds(300))
        }
        var indices: [LogIndex] = []
        for append in appends { indices.append(try await append.committed()) }
        #expect(indices == indices.sorted())
        break
      }
    }
  }
}
