import LogFormat
import Raft
import RaftSimulation
import Testing

/// Tests linearizable reads with ReadIndex. Quotations are from the Raft dissertation, section 6.4.
///
/// Regression numbers refer to the table of known Raft bugs in `RaftTests/README.md`.
@Suite struct ReadTests {
  /// "If the leader has not yet marked an entry from its current term committed, it waits until it
  /// has done so" (regression 24).
  @Test func readWaitsForCommitInCurrentTerm() throws {
    let cluster = CoreCluster(logs: [[1, 1], [1, 1], [1, 1]])
    cluster.fireTimer(1)
    cluster.deliver { $0.append?.entries == nil }
    try #require(cluster[1].role == .leader && cluster[1].commit == 0)
    let read = cluster.read(1)
    cluster.deliver { $0.append?.entries == nil }
    #expect(cluster.readOutcome(1, read) == nil)
    cluster.advanceTime(.milliseconds(100))
    #expect(cluster.readOutcome(1, read) == .ready(3) && cluster.violation == nil)
  }

  /// "It issues a new round of heartbeats and waits for their acknowledgments from a majority of
  /// the cluster."
  @Test func readWaitsForHeartbeatMajority() throws {
    let cluster = CoreCluster(voters: 5)
    try cluster.elect(1)
    let read = cluster.read(1)
    cluster.deliver { $0.to == 2 || $0.from == 2 }
    #expect(cluster.readOutcome(1, read) == nil)
    cluster.deliver { $0.to == 3 || $0.from == 3 }
    #expect(cluster.readOutcome(1, read) == .ready(1))
  }

  @Test func readIsNotConfirmedByEarlierRound() throws {
    let cluster = CoreCluster(voters: 3)
    try cluster.elect(1)
    let first = cluster.read(1)
    let second = cluster.read(1)
    cluster.deliverOne { $0.to == 2 }
    cluster.deliver { $0.from == 2 }
    #expect(cluster.readOutcome(1, first) == .ready(1))
    #expect(cluster.readOutcome(1, second) == nil, "this read arrived after the round started")
    cluster.deliver()
    #expect(cluster.readOutcome(1, second) == .ready(1))
  }

  /// The leader "can use a single round of heartbeats for any number of read-only queries that it
  /// has accumulated."
  @Test func concurrentReadsShareHeartbeatRound() throws {
    let cluster = CoreCluster(voters: 3)
    try cluster.elect(1)
    let reads = (0..<100).map { _ in cluster.read(1) }
    #expect(cluster.messages(from: 1, to: 2).count == 1)
    cluster.deliver()
    #expect(reads.allSatisfy { cluster.readOutcome(1, $0) == .ready(1) })
  }

  @Test func deposedLeaderDoesNotServeReads() throws {
    let cluster = CoreCluster(voters: 3)
    try cluster.elect(1)
    cluster.advanceTime(.milliseconds(400)) { $0.from != 1 && $0.to != 1 }
    let leader = try #require([2, 3].first { cluster[$0].role == .leader })
    cluster.drop()
    _ = cluster.propose(leader)
    cluster.deliver { $0.from != 1 && $0.to != 1 }
    let read = cluster.read(1)
    cluster.advanceTime(.seconds(1))
    if case .ready? = cluster.readOutcome(1, read) { Issue.record("served a stale read") }
    #expect(cluster.readOutcome(1, read) != nil && cluster.violation == nil)
  }

  @Test func followerGetsReadIndexFromLeader() throws {
    let cluster = CoreCluster(voters: 3)
    try cluster.elect(1)
    _ = cluster.propose(1, count: 4)
    cluster.deliver()
    let read = cluster.read(3)
    cluster.deliver()
    #expect(cluster.readOutcome(3, read) == .ready(5))
  }

  /// The leader receives three copies of a read request and replies only once (regression 37).
  @Test func duplicateReadRequestGetsOneReply() throws {
    let cluster = CoreCluster(voters: 3)
    try cluster.elect(1)
    let read = cluster.read(3)
    cluster.inFlight += cluster.inFlight + cluster.inFlight
    cluster.deliver { $0.to != 3 || $0.append != nil }
    #expect(cluster.messages(from: 1, to: 3).count { $0.append == nil } == 1, "expected one reply")
    cluster.deliver()
    #expect(cluster.readOutcome(3, read) == .ready(1) && cluster.violation == nil)
  }

  @Test func readFailsWithoutReachableLeader() throws {
    let cluster = CoreCluster(voters: 3)
    let early = cluster.read(1)
    #expect(cluster.readOutcome(1, early) == .failed(.notLeader(hint: nil)))
    try cluster.elect(1)
    let lost = cluster.read(2)
    cluster.drop()
    cluster.now += cluster.options.electionTimeout * 2
    cluster.step(2, .deadline)
    #expect(cluster.readOutcome(2, lost) == .failed(.timedOut))
    let interrupted = cluster.read(3)
    cluster.drop()
    cluster.inject(cluster.makeAppend(to: 3), from: 2, to: 3, term: 9)
    #expect(cluster.readOutcome(3, interrupted) == .failed(.notLeader(hint: nil)))
  }

  @Test func readCompletesWhenAwaitedVoterIsRemoved() throws {
    let cluster = CoreCluster(voters: 2)
    try cluster.elect(1)
    let read = cluster.read(1)
    cluster.drop()
    _ = cluster.changeMembers(1, .change([.remove(2)]))
    #expect(cluster.readOutcome(1, read) == .ready(1))
    let later = cluster.read(1)
    #expect(cluster.readOutcome(1, later) != nil)
  }

  /// A read times out if a new leader cannot commit an entry in its term. This can happen when the
  /// followers' disks stall: the followers acknowledge heartbeats but not entries, so the leader
  /// neither commits nor steps down. The test simulates this by withholding appends that carry
  /// entries.
  @Test func readTimesOutIfLeaderCannotCommit() throws {
    let cluster = CoreCluster(voters: 3)
    cluster.fireTimer(1)
    cluster.deliver { $0.append?.entries == nil }
    let read = cluster.read(1)
    cluster.advanceTime(.milliseconds(200)) { $0.append?.entries == nil }
    #expect(cluster[1].role == .leader && cluster.readOutcome(1, read) == .failed(.timedOut))
  }

  @Test func onePeerCannotFillReadQueue() throws {
    var options = RaftOptions()
    options.waitingReadsMax = 10
    let cluster = CoreCluster(voters: 3, options: options)
    try cluster.elect(1)
    for i in 0..<20 as Range<UInt64> {
      let request = ReadRequest(id: RequestID(rawValue: i), boot: cluster.node(3).boot)
      cluster.inject(.read(request), from: 3, to: 1, term: 1)
    }
    // Each of the two followers may use half of the limit, so the leader queues five reads and
    // immediately rejects the rest.
    #expect(
      cluster.messages(from: 1, to: 3).count {
        if case .readReply = $0.message { true } else { false }
      }
        == 15)
    let localRead = cluster.read(1)
    cluster.deliver()
    #expect(cluster.readOutcome(1, localRead) == .ready(1))
  }

  @Test func readIsRejectedWhenQueueIsFull() throws {
    var options = RaftOptions()
    options.waitingReadsMax = 2
    let cluster = CoreCluster(voters: 3, options: options)
    try cluster.elect(1)
    let reads = (0..<3).map { _ in cluster.read(1) }
    #expect(
      cluster.readOutcome(1, reads[2]) == .failed(.overloaded(waiting: 2, limit: 2, unit: .reads)))
    cluster.deliver()
    #expect(cluster.readOutcome(1, reads[1]) == .ready(1))
  }

  @Test func singleNodeServesReadImmediately() {
    let cluster = CoreCluster(voters: 1)
    cluster.advanceTime(.zero)
    let read = cluster.read(1)
    #expect(cluster.readOutcome(1, read) == .ready(1))
  }
}
