import LogFormat
import Raft
import RaftSimulation
import Testing

/// Tests terms and leader election. Quotations are from the Raft paper, sections 5.1 and 5.2.
///
/// Regression numbers refer to the table of known Raft bugs in `RaftTests/README.md`.
@Suite struct ElectionTests {
  private var withoutPreVote: RaftOptions {
    var options = RaftOptions()
    options.preVote = false
    return options
  }

  // MARK: Terms (5.1)

  /// "If one server's current term is smaller than the other's, then it updates its current term to
  /// the larger value. If a candidate or leader discovers that its term is out of date, it
  /// immediately reverts to follower state."
  @Test(arguments: [RoleKind.follower, .preCandidate, .candidate, .leader])
  func higherTermConvertsNodeToFollower(_ role: RoleKind) throws {
    let cluster = CoreCluster(voters: 3)
    switch role {
    case .preCandidate: cluster.fireTimer(1)
    case .candidate:
      cluster.fireTimer(1)
      cluster.deliver { $0.preVote != nil || $0.preVoteReply != nil }
    case .leader: try cluster.elect(1)
    case .follower, .halted: break
    }
    try #require(cluster[1].role == role)
    cluster.inject(cluster.makeAppend(to: 1), from: 2, to: 1, term: 7)
    #expect(
      cluster[1].role == .follower && cluster[1].hardState.term == 7 && cluster[1].leader == 2)
    #expect(cluster.violation == nil)
  }

  /// "If a server receives a request with a stale term number, it rejects the request."
  @Test func appendWithStaleTermIsRejected() throws {
    let cluster = CoreCluster(logs: [[1, 2], [1, 2], [1, 2]])
    cluster.inject(
      cluster.makeAppend(to: 1, after: LogPosition(term: 2, index: 2), terms: [2]), from: 2, to: 1,
      term: 2)
    try #require(cluster.node(1).terms == [1, 2, 2])
    cluster.inject(
      .vote(cluster.makeVoteRequest(to: 1, term: 5, last: LogPosition(term: 4, index: 9))), from: 3,
      to: 1,
      term: 5)
    cluster.drop()
    // The node ignored the vote request because it has an active leader, so it is still in term 2.
    // Advance its term with an append from a new leader.
    cluster.inject(cluster.makeAppend(to: 1), from: 3, to: 1, term: 5)
    cluster.drop()
    cluster.inject(
      cluster.makeAppend(to: 1, after: LogPosition(term: 2, index: 3), terms: [4]), from: 2, to: 1,
      term: 4)
    #expect(cluster.node(1).terms == [1, 2, 2] && cluster[1].leader == 3)
    let reply = try #require(cluster.messages(from: 1, to: 2).first)
    #expect(reply.term == 5, "the reply must carry the current term")
  }

  // MARK: Leader election (5.2)

  /// "When servers start up, they begin as followers."
  @Test func nodesStartAsFollowers() {
    let cluster = CoreCluster(voters: 3)
    #expect((1...3).allSatisfy { cluster[$0].role == .follower && cluster[$0].leader == nil })
  }

  /// "To begin an election, a follower increments its current term and transitions to candidate
  /// state. It then votes for itself and issues RequestVote RPCs in parallel to each of the other
  /// servers in the cluster."
  @Test func followerCampaignsAfterElectionTimeout() {
    let cluster = CoreCluster(voters: 5, options: withoutPreVote)
    cluster.fireTimer(1)
    #expect(cluster[1].role == .candidate)
    #expect(cluster[1].hardState == HardState(term: 1, vote: 1))
    let requests = cluster.messages(from: 1)
    #expect(requests.map(\.to) == [2, 3, 4, 5] && requests.allSatisfy { $0.vote?.term == 1 })
  }

  /// "A candidate wins an election if it receives votes from a majority of the servers in the full
  /// cluster for the same term."
  @Test(arguments: [(1, 0), (2, 1), (3, 1), (4, 2), (5, 2), (6, 3), (7, 3)])
  func candidateWinsWithMajority(_ voters: Int, _ needed: Int) {
    let cluster = CoreCluster(voters: voters, options: withoutPreVote)
    cluster.fireTimer(1)
    for i in 0..<needed {
      #expect(cluster[1].role == .candidate, "elected with \(i + 1) of \(voters) votes")
      cluster.inject(
        .voteReply(VoteReply(term: 1, isGranted: true)), from: NodeID(i) + 2, to: 1, term: 1)
    }
    #expect(cluster[1].role == .leader)
  }

  @Test func duplicateAndStaleVotesAreNotCounted() {
    let cluster = CoreCluster(voters: 5, options: withoutPreVote)
    cluster.fireTimer(1)
    cluster.fireTimer(1)
    try? #require(cluster[1].hardState.term == 2)
    for _ in 0..<3 {
      cluster.inject(.voteReply(VoteReply(term: 2, isGranted: true)), from: 2, to: 1, term: 2)
      cluster.inject(.voteReply(VoteReply(term: 1, isGranted: true)), from: 3, to: 1, term: 1)
    }
    #expect(cluster[1].role == .candidate)
  }

  /// "Each server will vote for at most one candidate in a given term, on a first-come-first-served
  /// basis." A repeated request from that candidate is granted again.
  @Test func nodeVotesForOneCandidatePerTerm() {
    let cluster = CoreCluster(voters: 3)
    cluster.expireVoteLeases()
    let last = LogPosition()
    for candidate in [2, 3, 2] as [NodeID] {
      cluster.inject(
        .vote(cluster.makeVoteRequest(to: 1, term: 4, last: last)), from: candidate, to: 1, term: 4)
    }
    let replies = cluster.messages(from: 1).map { ($0.to, $0.voteReply?.isGranted) }
    #expect(replies.map(\.0) == [2, 3, 2] && replies.map(\.1) == [true, false, true])
    #expect(cluster[1].hardState == HardState(term: 4, vote: 2))
  }

  /// A pre-candidate has not voted for itself, so it can still vote for another node.
  @Test func preCandidateCanGrantVote() {
    let cluster = CoreCluster(logs: [[1], [1, 1], [1]], terms: [3, 3, 3])
    cluster.fireTimer(1)
    cluster.inject(
      .vote(cluster.makeVoteRequest(to: 1, term: 3, last: LogPosition(term: 1, index: 2))), from: 2,
      to: 1,
      term: 3)
    #expect(cluster[1].role == .follower && cluster[1].hardState == HardState(term: 3, vote: 2))
  }

  /// "It then sends heartbeat messages to all of the other servers to establish its authority and
  /// prevent new elections."
  @Test func leaderSendsHeartbeatsEveryInterval() throws {
    let cluster = CoreCluster(voters: 3)
    try cluster.elect(1)
    for _ in 0..<3 {
      let before = cluster.now
      cluster.advanceTime(cluster.options.heartbeatInterval, where: { _ in false })
      #expect(cluster.now == before + cluster.options.heartbeatInterval)
      #expect(cluster.messages(from: 1, to: 2).contains { $0.append?.entries == nil })
      #expect(cluster.messages(from: 1, to: 3).contains { $0.append?.entries == nil })
      cluster.deliver()
    }
    cluster.advanceTime(.seconds(3))
    #expect(cluster[1].role == .leader && cluster[1].hardState.term == 1)
  }

  /// "If the leader's term (included in its RPC) is at least as large as the candidate's current
  /// term, then the candidate recognizes the leader as legitimate and returns to follower state. If
  /// the term in the RPC is smaller than the candidate's current term, then the candidate rejects
  /// the RPC and continues in candidate state."
  @Test(arguments: [(0, RoleKind.candidate), (1, .follower), (2, .follower)] as [(Term, RoleKind)])
  func candidateFollowsLeaderUnlessTermIsStale(_ term: Term, _ role: RoleKind) throws {
    let cluster = CoreCluster(voters: 3, options: withoutPreVote)
    cluster.fireTimer(1)
    cluster.inject(cluster.makeAppend(to: 1), from: 2, to: 1, term: term)
    #expect(cluster[1].role == role)
    #expect(cluster[1].hardState.term == max(1, term))
  }

  /// "If many followers become candidates at the same time, votes could be split [...] each
  /// candidate will time out and start a new election by incrementing its term."
  @Test func splitVoteTriggersNewElection() {
    let cluster = CoreCluster(voters: 4, options: withoutPreVote)
    cluster.fireTimer(1)
    cluster.fireTimer(2)
    cluster.deliver { $0.vote != nil && ($0.to == 3) == ($0.from == 1) || $0.voteReply != nil }
    cluster.drop()
    #expect(cluster[1].role == .candidate || cluster[1].role == .follower)
    cluster.advanceTime(.seconds(5))
    #expect(cluster.leader != nil && cluster.violation == nil)
  }

  /// "Election timeouts are chosen randomly from a fixed interval." The interval is one to two
  /// times `electionTimeout`.
  @Test func electionTimeoutsAreEvenlyDistributed() {
    var buckets = [Int](repeating: 0, count: 4)
    let timeout = RaftOptions().electionTimeout
    for seed in 1...400 as ClosedRange<UInt64> {
      let cluster = CoreCluster(voters: 2, seed: seed)
      guard let deadline = cluster.node(1).deadline else { continue }
      #expect(deadline >= timeout && deadline < timeout * 2)
      buckets[Int((deadline - timeout) * 4 / timeout)] += 1
    }
    #expect(buckets.allSatisfy { $0 > 60 }, "\(buckets)")
  }

  /// Each failed election doubles the timeout, up to `electionTimeoutMax`, so that a slow cluster
  /// eventually completes an election. Contact with a leader resets the timeout.
  @Test func failedElectionsDoubleTheTimeout() {
    let cluster = CoreCluster(voters: 3, options: withoutPreVote)
    var last = Duration.zero
    for failed in 0..<12 {
      cluster.fireTimer(1)
      cluster.drop()
      let wait = cluster.node(1).deadline! - cluster.now
      let minimum = min(
        cluster.options.electionTimeout * (1 << failed), cluster.options.electionTimeoutMax)
      #expect(wait >= minimum && wait < minimum * 2)
      last = wait
    }
    #expect(last >= cluster.options.electionTimeoutMax)
    cluster.inject(cluster.makeAppend(to: 1), from: 2, to: 1, term: 50)
    #expect(cluster.node(1).deadline! - cluster.now < cluster.options.electionTimeout * 2)
  }

  /// A candidate starts its election timer only once its own vote is durable. Otherwise a slow disk
  /// could make every election time out before any vote request is sent.
  @Test func electionTimerStartsOnceOwnVoteIsDurable() throws {
    let cluster = CoreCluster(voters: 3, options: withoutPreVote)
    cluster.autoCompletes = false
    cluster.fireTimer(1)
    #expect(cluster[1].role == .candidate && cluster.node(1).deadline == nil)
    #expect(cluster.inFlight.isEmpty, "requested votes before its own vote was durable")
    cluster.now += .seconds(60)
    cluster.completeWrites(1)
    #expect(cluster.messages(from: 1).count == 2)
    let deadline = try #require(cluster.node(1).deadline)
    #expect(deadline >= cluster.now + cluster.options.electionTimeout)
  }

  @Test func singleNodeElectsItselfImmediately() {
    let cluster = CoreCluster(voters: 1)
    cluster.advanceTime(.zero)
    #expect(cluster[1].role == .leader && cluster[1].commit == 1)
  }

  /// A candidate becomes a follower if its vote request is rejected by a node with a higher term.
  /// It adopts that term, and must not carry over the vote that it cast for itself (regression 13).
  @Test func voteRejectionWithHigherTermEndsCampaign() {
    let cluster = CoreCluster(voters: 3)
    cluster.fireTimer(1)
    cluster.deliver { $0.preVote != nil || $0.preVoteReply != nil }
    cluster.drop()
    #expect(cluster[1].role == .candidate)
    cluster.inject(.voteReply(VoteReply(term: 1, isGranted: false)), from: 2, to: 1, term: 7)
    #expect(cluster[1].role == .follower && cluster[1].hardState == HardState(term: 7))
  }
}
