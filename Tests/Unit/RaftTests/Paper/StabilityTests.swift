import LogFormat
import Raft
import RaftSimulation
import Testing

/// Tests that a healthy leader is not disrupted and that an unhealthy leader steps down.
///
/// Quotations are from the Raft dissertation, sections 4.2.3, 6.2 and 9.6.
///
/// Regression numbers refer to the table of known Raft bugs in `RaftTests/README.md`.
@Suite struct StabilityTests {
  // MARK: Pre-vote (9.6)

  /// "A candidate only increments its term if it first learns from a majority of the cluster that
  /// they would be willing to grant the candidate their votes."
  @Test func preVoteDoesNotChangeHardState() throws {
    let cluster = CoreCluster(voters: 3)
    cluster.fireTimer(1)
    #expect(cluster[1].role == .preCandidate && cluster[1].hardState == HardState())
    cluster.deliver { $0.preVote != nil }
    #expect((1...3).allSatisfy { cluster[$0].hardState == HardState() })
    let replies = cluster.inFlight.compactMap(\.envelope.preVoteReply)
    #expect(replies == [VoteReply(term: 1, isGranted: true), VoteReply(term: 1, isGranted: true)])
    cluster.deliver()
    #expect(cluster[1].role == .leader && cluster[1].hardState.term == 1)
  }

  @Test func partitionedNodeRejoinsWithoutDisruptingLeader() throws {
    let cluster = CoreCluster(voters: 3)
    try cluster.elect(1)
    cluster.advanceTime(.seconds(5)) { $0.from != 3 && $0.to != 3 }
    cluster.drop()
    #expect(cluster[3].role != .follower || cluster[3].leader == nil)
    #expect(cluster[3].hardState.term == 1)
    cluster.advanceTime(.seconds(2))
    #expect(cluster[1].role == .leader && cluster[1].hardState.term == 1 && cluster[3].leader == 1)
  }

  /// A granted pre-vote counts even if the reply's term is lower than the candidate's, because a
  /// voter replies in its own term.
  @Test func preVoteFromLowerTermIsCounted() {
    let cluster = CoreCluster(logs: [[1], [1]], terms: [5, 2])
    cluster.fireTimer(1)
    cluster.deliver()
    #expect(cluster[1].role == .leader && cluster[1].hardState.term == 6)
  }

  /// A pre-candidate that is rejected by a voter with a higher term adopts that term, which allows
  /// its next pre-vote to succeed.
  @Test func rejectedPreVoteUpdatesCandidateTerm() {
    let cluster = CoreCluster(logs: [[1], [1]], terms: [2, 7])
    cluster.fireTimer(1)
    cluster.deliver()
    #expect(cluster[1].hardState.term == 7)
    cluster.fireTimer(1)
    cluster.deliver()
    #expect(cluster[1].role == .leader && cluster[1].hardState.term == 8)
  }

  /// Node 1 has pre-vote disabled, the highest term and the shortest log. It cannot win, and must
  /// not prevent the other nodes from winning (regression 29).
  @Test func clusterWithMixedPreVoteSettingsElectsLeader() throws {
    var withoutPreVote = RaftOptions()
    withoutPreVote.preVote = false
    let cluster = CoreCluster(
      logs: [[1], [1, 1], [1, 1]], terms: [9, 1, 1], optionOverrides: [1: withoutPreVote])
    cluster.advanceTime(.seconds(5))
    let leader = try #require(cluster.leader)
    #expect(leader != 1 && (1...3).allSatisfy { cluster[$0].commit == cluster[leader].commit })
  }

  /// Node 3 restarts with a higher term than the leader's and rejects its appends. The cluster must
  /// elect a leader in a still higher term so that node 3 can rejoin.
  @Test func nodeWithHigherTermRejoinsCluster() throws {
    let cluster = CoreCluster(logs: [[1], [1], [1]], terms: [1, 1, 9])
    cluster.crash(3)
    cluster.fireTimer(1)
    cluster.deliver()
    try #require(cluster[1].role == .leader && cluster[1].hardState.term == 2)
    cluster.start(3)
    cluster.advanceTime(.seconds(2))
    let leader = try #require(cluster.leader)
    #expect(cluster[leader].hardState.term > 9)
    #expect((1...3).allSatisfy { cluster[$0].commit == cluster[leader].commit })
  }

  // MARK: Check-quorum (6.2 and 4.2.3)

  /// "If a server receives a RequestVote request within the minimum election timeout of hearing
  /// from a current leader, it does not update its term or grant its vote."
  @Test func followerWithActiveLeaderIgnoresVoteRequest() throws {
    let cluster = CoreCluster(voters: 3)
    try cluster.elect(1)
    let request = cluster.makeVoteRequest(to: 2, term: 8, last: LogPosition(term: 7, index: 99))
    cluster.inject(.vote(request), from: 3, to: 2, term: 8)
    #expect(cluster[2].hardState.term == 1 && cluster.inFlight.isEmpty)
    cluster.now += cluster.options.electionTimeout
    cluster.inject(.vote(request), from: 3, to: 2, term: 8)
    #expect(cluster[2].hardState == HardState(term: 8, vote: 3))
  }

  @Test func leaderWithQuorumIgnoresVoteRequest() throws {
    let cluster = CoreCluster(voters: 3)
    try cluster.elect(1)
    let request = cluster.makeVoteRequest(to: 1, term: 8, last: LogPosition(term: 7, index: 99))
    cluster.inject(.vote(request), from: 3, to: 1, term: 8)
    #expect(cluster[1].role == .leader && cluster[1].hardState.term == 1)
  }

  /// "A leader in Raft steps down if an election timeout elapses without a successful round of
  /// heartbeats to a majority of its cluster." It must keep its vote for that term (regression 12).
  @Test func leaderWithoutQuorumStepsDown() throws {
    let cluster = CoreCluster(voters: 5)
    try cluster.elect(1)
    cluster.advanceTime(.seconds(1)) { [1, 2, 3].contains($0.from) && [1, 2, 3].contains($0.to) }
    #expect(cluster[1].role == .leader, "three of five nodes are still a quorum")
    let partitionedAt = cluster.now
    while cluster[1].role == .leader, cluster.now < partitionedAt + .seconds(2) {
      cluster.fireTimer(1)
    }
    #expect(cluster[1].role == .follower && cluster[1].hardState == HardState(term: 1, vote: 1))
    #expect(cluster.now <= partitionedAt + cluster.options.electionTimeout * 2)
  }

  /// Proposes an entry to leader 1, and runs for `time` while only `fastNodes` complete writes.
  private func stallWrites(except fastNodes: [NodeID], for time: Duration) throws -> CoreCluster {
    let cluster = CoreCluster(voters: 3)
    try cluster.elect(1)
    cluster.autoCompletes = false
    _ = cluster.propose(1)
    let end = cluster.now + time
    while cluster.now < end {
      cluster.deliver()
      for id in fastNodes { cluster.completeWrites(id) }
      cluster.advanceTime(.milliseconds(1))
    }
    return cluster
  }

  /// A leader yields to a faster peer after four election timeouts. Otherwise its heartbeats would
  /// keep the followers from electing a working leader (regression 33).
  @Test func leaderWithStalledDiskStepsDown() throws {
    #expect(try stallWrites(except: [2, 3], for: .milliseconds(590)).leader == 1)
    let cluster = try stallWrites(except: [2, 3], for: .milliseconds(650))
    #expect([2, 3].contains(cluster.leader) && cluster[1].role == .follower)
  }

  @Test(arguments: [[], [2]] as [[NodeID]])
  func slowLeaderStaysUnlessFasterPeersFormQuorum(_ fastNodes: [NodeID]) throws {
    let cluster = try stallWrites(except: fastNodes, for: .seconds(5))
    #expect(cluster.leader == 1 && cluster[1].term == 1)
  }

  /// A long write queue is not a stall as long as writes keep completing.
  @Test func leaderWithBusyDiskDoesNotStepDown() throws {
    let cluster = CoreCluster(voters: 3)
    try cluster.elect(1)
    cluster.autoCompletes = false
    for _ in 0..<500 { _ = cluster.propose(1) }
    while cluster.node(1).hasWrites {
      cluster.advanceTime(cluster.options.electionTimeout / 2)
      cluster.completeWrites(1, 1)
    }
    #expect(cluster.now > cluster.options.electionTimeoutMax)
    #expect(cluster[1].role == .leader && cluster[1].hardState.term == 1)
  }

  /// A sole voter remains leader during a disk stall, because no other node could replace it.
  @Test func soleVoterWithStalledDiskDoesNotStepDown() throws {
    let cluster = CoreCluster(voters: 1, learners: 1)
    try cluster.elect(1)
    cluster.autoCompletes = false
    let request = cluster.propose(1)
    cluster.advanceTime(cluster.options.electionTimeoutMax * 2)
    #expect(cluster[1].role == .leader && cluster.outcome(1, request) == nil)
  }

  // MARK: Timers

  /// Rejecting a vote request leaves the election timer unchanged. Otherwise a candidate that
  /// cannot win could keep other nodes from campaigning (regression 11).
  @Test func rejectingVoteDoesNotResetElectionTimer() {
    let cluster = CoreCluster(logs: [[1, 2], [1, 2]])
    let deadline = cluster.node(1).deadline
    cluster.expireVoteLeases()
    cluster.inject(
      .vote(cluster.makeVoteRequest(to: 1, term: 6, last: LogPosition(term: 1, index: 9))), from: 2,
      to: 1,
      term: 6)
    #expect(cluster[1].hardState == HardState(term: 6) && cluster.node(1).deadline == deadline)
  }

  @Test func grantingVoteResetsElectionTimer() throws {
    let cluster = CoreCluster(logs: [[1], [1]])
    let deadline = try #require(cluster.node(1).deadline)
    cluster.now = deadline - .milliseconds(1)
    cluster.inject(
      .vote(cluster.makeVoteRequest(to: 1, term: 6, last: LogPosition(term: 1, index: 9))), from: 2,
      to: 1,
      term: 6)
    #expect(cluster.node(1).deadline! >= cluster.now + cluster.options.electionTimeout)
  }

  /// An append resets the election timer even if it fails the consistency check, because it proves
  /// that the leader is alive.
  @Test func rejectingAppendResetsElectionTimer() throws {
    let cluster = CoreCluster(logs: [[1], [1]])
    let deadline = try #require(cluster.node(1).deadline)
    cluster.now = deadline - .milliseconds(1)
    cluster.inject(
      cluster.makeAppend(to: 1, after: LogPosition(term: 2, index: 9)), from: 2, to: 1, term: 6)
    #expect(cluster.messages(from: 1).first?.rejectedPrevious == 9)
    #expect(cluster.node(1).deadline! >= cluster.now + cluster.options.electionTimeout)
  }

  /// Receiving part of a message counts as contact with the leader, because a large message can
  /// delay the heartbeats queued after it beyond the election timeout.
  @Test func partialMessageCountsAsLeaderContact() throws {
    let cluster = CoreCluster(voters: 3)
    try cluster.elect(1)
    for _ in 0..<50 {
      cluster.step(2, .receivedPartialMessage(1))
      cluster.step(3, .receivedPartialMessage(1))
      cluster.advanceTime(.milliseconds(20)) { $0.to == 1 }
      cluster.drop()
    }
    #expect(cluster[1].role == .leader && cluster[2].leader == 1 && cluster[3].leader == 1)
    #expect(cluster[1].hardState.term == 1 && cluster.violation == nil)
  }
}
