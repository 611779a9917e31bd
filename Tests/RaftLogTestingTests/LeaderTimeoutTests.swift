import LogBuffers
import LogFormat
import Raft
import RaftLog
import RaftLogTesting
import Synchronization
import Testing

@Suite struct LeaderTimeoutTests {
  typealias Log = ReplicatedLog<Recorder>

  struct Recorder: StateMachine {
    var numbers: [Int] = []

    mutating func apply(_ entry: CommittedEntry) { numbers.append(Int(entry.payload.text) ?? -1) }
    func capture() -> StateCapture { { _ in } }
    func restore(_ state: inout StateReader) {}
  }

  enum Request: CaseIterable {
    case append, perform, read, removeMember

    /// Returns the error code, or nil on success.
    func send(to log: Log) async -> ReplicatedLogError.Code? {
      do throws(ReplicatedLogError) {
        switch self {
        case .append: try await log.append([Bytes("a")])
        case .perform: _ = try await log.perform(Bytes("a"))
        case .read: try await log.readBarrier()
        case .removeMember: try await log.remove(9)
        }
        return nil
      } catch {
        return error.code
      }
    }
  }

  /// Simulated time keeps advancing while a task waits for a thread, so tests that must not time
  /// out use a timeout that is never reached.
  private static let unlimited = Duration.seconds(Int64.max)

  /// A cluster in which node 1 is partitioned from the others and knows no leader.
  private func partitioned(timeout: Duration) throws -> TestCluster<Recorder> {
    let cluster = try TestCluster(leaderTimeout: timeout) { _ in Recorder() }
    try cluster.read(on: 1) { _ in }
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
    let task = Task.immediate { await request.send(to: log) }
    cluster.advance(by: .milliseconds(5))
    if cancels { task.cancel() } else { log.stop() }
    #expect(try await cluster.run { await task.value } == (cancels ? .cancelled : .stopped))
  }

  @Test(arguments: [Request.append, .perform, .read], [1, 3])
  func firstRequestWaitsForTheFirstElection(_ request: Request, _ nodes: Int) async throws {
    let cluster = try TestCluster(nodes: nodes, leaderTimeout: Self.unlimited) { _ in Recorder() }
    let log = cluster[1]
    let task = Task.immediate { await request.send(to: log) }
    #expect(try await cluster.run { await task.value } == nil)
  }

  @Test func followerRedirectsAdministrativeRequestsWithoutWaiting() async throws {
    let cluster = try TestCluster(leaderTimeout: Self.unlimited) { _ in Recorder() }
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

  @Test func abandonedProposalHasAnUnknownOutcome() throws {
    let cluster = try partitioned(timeout: Self.unlimited)
    let error = #expect(throws: ReplicatedLogError.self) { try cluster.perform(Bytes("7"), on: 1) }
    #expect(error?.code == .unknownOutcome)
  }

  @Test func membershipChangeWaitsForAFailingTransfer() async throws {
    let cluster = try TestCluster(leaderTimeout: Self.unlimited) { _ in Recorder() }
    let leader = try cluster.leader()
    let (log, target) = (cluster[leader], leader % 3 + 1)
    cluster.isolate(target)
    let transfer = Task.immediate { try await log.transferLeadership(to: target) }
    let removal = Task.immediate { try await log.remove(target) }
    _ = try await cluster.run { try await removal.value }
    await #expect(throws: ReplicatedLogError.self) { try await transfer.value }
  }

  @Test(arguments: 1...10 as ClosedRange<UInt64>)
  func proposalsKeepTheirOrderAcrossElections(_ seed: UInt64) throws {
    let cluster = try TestCluster(seed: seed) { _ in Recorder() }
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
      log.submit([Bytes("\(number)")]) { outcome in
        let earlier = self.byNumber.withLock { $0.updateValue(outcome, forKey: number) }
        #expect(earlier == nil)
      }
    }
  }
}
