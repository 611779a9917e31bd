import LogFormat
import Raft
import RaftSimulation
import Testing

/// Tests membership changes (Raft paper section 6, dissertation chapter 4).
///
/// Regression numbers refer to the table of known Raft bugs in `RaftTests/README.md`.
@Suite struct MembershipTests {
  private func member(_ id: NodeID) -> Member { CoreCluster.member(id) }

  private func makeCluster(voters: Int, spares: Int) throws -> CoreCluster {
    let cluster = CoreCluster(voters: voters, spares: spares)
    try cluster.elect(1)
    return cluster
  }

  private func suffrages(_ cluster: CoreCluster, on id: NodeID = 1) -> [NodeID: Suffrage] {
    let members = cluster[id].configuration.configuration.members
    return Dictionary(uniqueKeysWithValues: members.map { ($0.id, $0.suffrage) })
  }

  /// "Once a given server adds the new configuration entry to its log, it uses that configuration
  /// for all future decisions (a server always uses the latest configuration in its log, regardless
  /// of whether the entry is committed)."
  @Test func configurationTakesEffectWhenAppended() throws {
    let cluster = try makeCluster(voters: 1, spares: 1)
    let change = cluster.changeMembers(1, .change([.voter(member(2))]))
    #expect(suffrages(cluster) == [1: .voter, 2: .voter])
    #expect(cluster.outcome(1, change) == nil && cluster[1].commit == 1, "the quorum is now two")
    cluster.deliver()
    cluster.advanceTime(.milliseconds(100))
    #expect(cluster.outcome(1, change) == .done(LogPosition(term: 1, index: 2)))
    #expect(suffrages(cluster, on: 2) == [1: .voter, 2: .voter] && cluster[2].commit == 2)
  }

  /// If a configuration entry is truncated, the node reverts to the previous configuration
  /// (regression 23).
  @Test func truncatedConfigurationIsRolledBack() throws {
    let cluster = try makeCluster(voters: 3, spares: 1)
    _ = cluster.changeMembers(1, .change([.voter(member(4))]))
    cluster.drop()
    #expect(suffrages(cluster).count == 4)
    cluster.inject(
      cluster.makeAppend(to: 1, after: LogPosition(term: 1, index: 1), terms: [2]), from: 2, to: 1,
      term: 2)
    #expect(suffrages(cluster).count == 3)
  }

  /// A leader accepts a membership change only if it has committed an entry in its own term
  /// (regression 24) and no earlier change is still uncommitted.
  @Test func changeIsRejectedUntilNoopAndPreviousChangeCommit() throws {
    let cluster = CoreCluster(voters: 3, spares: 2)
    cluster.fireTimer(1)
    cluster.deliver { $0.append?.entries == nil }
    try #require(cluster[1].role == .leader)
    let early = cluster.changeMembers(1, .change([.voter(member(4))]))
    #expect(cluster.outcome(1, early) == .rejected(.leaderNotReady))
    cluster.advanceTime(.milliseconds(100))
    let first = cluster.changeMembers(1, .change([.voter(member(4))]))
    let second = cluster.changeMembers(1, .change([.voter(member(5))]))
    #expect(cluster.outcome(1, second) == .rejected(.changePending(at: 2)))
    cluster.advanceTime(.milliseconds(200))
    #expect(cluster.outcome(1, first) == .done(LogPosition(term: 1, index: 2)))
  }

  /// The leader rejects a change if it cannot reach a quorum of the resulting configuration.
  ///
  /// With node 3 down, removing node 2 would leave one of two voters available. The cluster could
  /// then commit nothing, not even a change that undoes the removal.
  @Test func changeIsRejectedIfNewQuorumIsUnreachable() throws {
    let cluster = try makeCluster(voters: 3, spares: 1)
    let isUp = { (e: Envelope) in e.from != 3 && e.to != 3 }
    cluster.advanceTime(.seconds(3), where: isUp)
    let change = cluster.changeMembers(1, .change([.remove(2)]))
    guard case .rejected(.invalidChange(let error))? = cluster.outcome(1, change) else {
      Issue.record("expected the removal to be rejected")
      return
    }
    #expect(error.code == .quorumUnreachable && suffrages(cluster).count == 3)
    // Replacing the unreachable node is allowed.
    let replacement = cluster.changeMembers(1, .change([.voter(member(4)), .remove(3)]))
    cluster.advanceTime(.seconds(1), where: isUp)
    #expect(suffrages(cluster) == [1: .voter, 2: .voter, 4: .voter])
    #expect(cluster.outcome(1, replacement) != nil && cluster.violation == nil)
  }

  @Test func newLeaderDoesNotAssumeThatASilentVoterIsReachable() throws {
    let cluster = CoreCluster(voters: 3, spares: 0)
    cluster.fireTimer(1)
    cluster.deliver { $0.from != 3 && $0.to != 3 }
    try #require(cluster[1].role == .leader && cluster[1].commit == 1)
    let change = cluster.changeMembers(1, .change([.remove(2)]))
    #expect(cluster.outcome(1, change) == .rejected(.leaderNotReady))
    _ = cluster.changeMembers(1, .change([.remove(3)]))
    #expect(suffrages(cluster) == [1: .voter, 2: .voter])
  }

  /// A change that adds or removes more than one voter uses joint consensus. Once the joint
  /// configuration is committed, the leader appends the final configuration without a further
  /// request.
  @Test func jointConfigurationIsLeftAutomatically() throws {
    let cluster = try makeCluster(voters: 3, spares: 2)
    let change = cluster.changeMembers(
      1, .change([.voter(member(4)), .voter(member(5)), .remove(2), .remove(3)]))
    #expect(
      suffrages(cluster) == [
        1: .voter, 2: .outgoing, 3: .outgoing, 4: .incoming, 5: .incoming,
      ])
    cluster.advanceTime(.milliseconds(300))
    #expect(cluster.outcome(1, change) == .done(LogPosition(term: 1, index: 2)))
    #expect(suffrages(cluster) == [1: .voter, 4: .voter, 5: .voter])
    #expect(cluster[1].commit == 3 && cluster[5].commit == 3 && cluster.violation == nil)
  }

  /// In a joint configuration, an entry commits once a majority of the old voters and a majority of
  /// the new voters have stored it. A majority of just one set, or of both sets combined, is not
  /// enough (regression 25).
  @Test(arguments: [[2, 3], [4, 5], [2, 4], [3, 4, 5]] as [[NodeID]])
  func jointConfigurationRequiresBothMajorities(_ up: [NodeID]) throws {
    let cluster = try makeCluster(voters: 3, spares: 3)
    // The old voters are 1, 2 and 3. The new voters are 4, 5 and 6.
    let change = cluster.changeMembers(
      1,
      .joint(
        [.remove(1), .remove(2), .remove(3)] + [4, 5, 6].map { .voter(member($0)) }, .explicit))
    let isUp = { (e: Envelope) in
      (e.from == 1 || up.contains(e.from)) && (e.to == 1 || up.contains(e.to))
    }
    cluster.drop { !isUp($0) }
    cluster.advanceTime(.milliseconds(120), where: isUp)
    let old = 1 + up.count { $0 <= 3 }
    let new = up.count { $0 > 3 }
    #expect((cluster.outcome(1, change) != nil) == (old >= 2 && new >= 2), "\(up)")
    #expect(cluster.violation == nil)
  }

  @Test func explicitJointConfigurationRemainsUntilLeaveJoint() throws {
    let cluster = try makeCluster(voters: 3, spares: 1)
    _ = cluster.changeMembers(1, .joint([.voter(member(4)), .remove(3)], .explicit))
    cluster.advanceTime(.seconds(1))
    #expect(suffrages(cluster) == [1: .voter, 2: .voter, 3: .outgoing, 4: .incoming])
    let simple = cluster.changeMembers(1, .change([.remove(2)]))
    guard case .rejected(.invalidChange(let error))? = cluster.outcome(1, simple) else {
      Issue.record("expected a change during joint consensus to be rejected")
      return
    }
    #expect(error.code == .alreadyJoint)
    let leave = cluster.changeMembers(1, .leaveJoint)
    cluster.advanceTime(.seconds(1))
    #expect(cluster.outcome(1, leave) == .done(LogPosition(term: 1, index: 3)))
    #expect(suffrages(cluster) == [1: .voter, 2: .voter, 4: .voter] && cluster.violation == nil)
  }

  /// If the leader crashes after replicating a joint configuration, the next leader completes the
  /// transition to the final configuration (regression 26).
  @Test func newLeaderCompletesJointTransition() throws {
    let cluster = try makeCluster(voters: 3, spares: 2)
    _ = cluster.changeMembers(
      1, .change([.voter(member(4)), .voter(member(5)), .remove(2), .remove(3)]))
    // Replicate the joint entry, but do not deliver the acknowledgements to node 1.
    cluster.deliver { $0.from == 1 || $0.to != 1 }
    cluster.advanceTime(.milliseconds(60)) {
      $0.from == 1 || ($0.to == 1 && $0.appendReply?.result == .bootMismatch)
    }
    cluster.crash(1)
    cluster.drop()
    cluster.advanceTime(.seconds(3))
    cluster.start(1)
    cluster.advanceTime(.seconds(3))
    let leader = try #require(cluster.leader)
    #expect(cluster[leader].configuration.configuration.joint == nil)
    #expect(cluster.violation == nil)
  }

  /// "A leader that is removed from the configuration steps down once the Cnew entry is committed"
  /// (dissertation 4.2.2, regression 27). The leader does not count itself toward the quorum for
  /// that entry. When it steps down, it transfers leadership to a remaining voter.
  @Test func removedLeaderStepsDownOnceRemovalCommits() throws {
    let cluster = try makeCluster(voters: 3, spares: 0)
    let change = cluster.changeMembers(1, .change([.remove(1)]))
    #expect(cluster[1].role == .leader)
    cluster.deliverOne { $0.to == 2 }
    cluster.deliver { $0.from == 2 }
    #expect(cluster[1].role == .leader, "one of the two remaining voters is not a majority")
    cluster.deliver()
    #expect(cluster.outcome(1, change) == .done(LogPosition(term: 1, index: 2)))
    #expect(cluster[1].role == .follower)
    cluster.advanceTime(.milliseconds(20))
    let leader = try #require(cluster.leader)
    #expect(leader != 1 && cluster[leader].hardState.term == 2, "expected an immediate transfer")
    #expect(suffrages(cluster, on: leader) == [2: .voter, 3: .voter] && cluster.violation == nil)
  }

  /// A removed node keeps campaigning until its removal is committed, because it may be the only
  /// node that can win an election (dissertation 4.2.2, figure 4.6).
  @Test func removedNodeCampaignsUntilRemovalCommits() throws {
    let cluster = try makeCluster(voters: 2, spares: 0)
    _ = cluster.changeMembers(1, .change([.remove(1)]))
    cluster.drop()
    cluster.crash(1)
    cluster.start(1)
    cluster.advanceTime(.seconds(4))
    // Node 2 needs node 1's vote, but its log is too short to get it. Node 1 must therefore be
    // elected first and replicate the removal.
    let leader = try #require(cluster.leader)
    #expect(leader == 2 && suffrages(cluster, on: 2) == [2: .voter])
    #expect(cluster.violation == nil)
  }

  @Test func learnersReplicateWithoutAffectingQuorumOrCampaigning() throws {
    let cluster = CoreCluster(voters: 1, learners: 2)
    cluster.advanceTime(.zero)
    let proposal = cluster.propose(1)
    #expect(cluster.outcome(1, proposal) == .done(LogPosition(term: 1, index: 2)))
    cluster.advanceTime(.milliseconds(200))
    #expect(cluster[2].commit == 2 && cluster[3].commit == 2)
    cluster.crash(1)
    cluster.advanceTime(.seconds(10))
    #expect(cluster[2].role == .follower && cluster[2].hardState.term == 1)
  }

  /// The leader catches up a new member in rounds (dissertation 4.2.1) and promotes it once a round
  /// takes less than an election timeout. Here node 4 replaces node 2, so the promotion also
  /// removes node 2.
  @Test func joiningMemberIsPromotedOnceCaughtUp() throws {
    let cluster = try makeCluster(voters: 3, spares: 1)
    var joining = member(4)
    joining.replaced = 2
    let change = cluster.changeMembers(1, .change([.joining(joining)]))
    cluster.advanceTime(.seconds(1)) { $0.to != 4 && $0.from != 4 }
    #expect(cluster.outcome(1, change) == .done(LogPosition(term: 1, index: 2)))
    #expect(suffrages(cluster) == [1: .voter, 2: .voter, 3: .voter, 4: .joining])
    cluster.advanceTime(.seconds(1))
    #expect(suffrages(cluster) == [1: .voter, 3: .voter, 4: .voter] && cluster.violation == nil)
  }

  private func fullDisk(steps: Int) -> Event {
    var report = SpaceReport()
    (report.stepBytes, report.isFull) = (1 << 20, true)
    (report.freeBytes, report.promisedBytes) = (steps << 20, steps << 20)
    return .space(report)
  }

  /// Node 3 has failed before the cluster became full.
  @Test(arguments: [(7, Suffrage.voter), (6, .voter), (5, .joining)])
  func fullClusterPromotesOnlyMemberWithAsMuchRoom(steps: Int, expected: Suffrage) throws {
    let cluster = try makeCluster(voters: 3, spares: 1)
    cluster.crash(3)
    cluster.step(2, fullDisk(steps: 7))
    cluster.step(4, fullDisk(steps: steps))
    var joining = member(4)
    joining.replaced = 3
    _ = cluster.changeMembers(1, .change([.joining(joining)]))
    cluster.advanceTime(.seconds(5))
    #expect(suffrages(cluster)[4] == expected && cluster.violation == nil)
  }

  @Test func fullMemberIsNotPromotedWhileClusterHasSpace() throws {
    let cluster = try makeCluster(voters: 3, spares: 1)
    for id: NodeID in [3, 4] { cluster.step(id, fullDisk(steps: 6)) }
    _ = cluster.changeMembers(1, .change([.joining(member(4))]))
    cluster.advanceTime(.seconds(5))
    // The remaining quorum is full, but only until this voter returns.
    cluster.advanceTime(.seconds(5)) { $0.to != 2 && $0.from != 2 }
    cluster.advanceTime(.seconds(5))
    #expect(suffrages(cluster)[4] == .joining)
    cluster.step(4, .space(SpaceReport()))
    cluster.advanceTime(.seconds(2))
    #expect(suffrages(cluster)[4] == .voter && cluster.violation == nil)
  }

  /// The pending promotion is recorded in the log, so it survives a change of leader.
  @Test func newLeaderPromotesJoiningMember() throws {
    let cluster = try makeCluster(voters: 3, spares: 1)
    _ = cluster.changeMembers(1, .change([.joining(member(4))]))
    cluster.advanceTime(.milliseconds(100)) { $0.to != 4 && $0.from != 4 }
    cluster.crash(1)
    cluster.drop()
    cluster.advanceTime(.seconds(3))
    let leader = try #require(cluster.leader)
    #expect(suffrages(cluster, on: leader) == [1: .voter, 2: .voter, 3: .voter, 4: .voter])
    #expect(cluster.violation == nil)
  }

  /// A learner grants votes, because it may have been promoted by an entry that it has not yet
  /// received, and a candidate may need its vote (regression 28).
  @Test func learnerGrantsVoteBeforeLearningOfPromotion() throws {
    let cluster = CoreCluster(voters: 2, learners: 1)
    try cluster.elect(1)
    let change = cluster.changeMembers(1, .change([.voter(member(3))]))
    cluster.deliver { $0.to != 3 && $0.from != 3 }
    #expect(cluster.outcome(1, change) != nil && suffrages(cluster, on: 3)[3] == .learner)
    cluster.drop()
    cluster.crash(2)
    cluster.crash(1)
    cluster.start(1)
    cluster.advanceTime(.seconds(3))
    #expect(cluster[1].role == .leader && suffrages(cluster, on: 3)[3] == .voter)
  }

  /// A node rejects a vote request that is addressed to another incarnation. A node with the same
  /// ID but a different data directory is not the voter that the candidate's configuration lists.
  @Test func voteRequestForOtherIncarnationIsRejected() {
    let cluster = CoreCluster(voters: 3)
    cluster.expireVoteLeases()
    var request = cluster.makeVoteRequest(to: 1, term: 3, last: LogPosition(term: 2, index: 9))
    request.voterIncarnation = UID(high: 9, low: 9)
    cluster.inject(.vote(request), from: 2, to: 1, term: 3)
    #expect(
      cluster.messages(from: 1).first?.voteReply?.isGranted == false
        && cluster[1].hardState.vote == nil)
  }

  /// A member is removed and added again within one term. The leader must ignore a delayed
  /// acknowledgement from before the removal, even though it carries the current term (regression
  /// 20).
  @Test func acknowledgementFromBeforeRemovalIsIgnored() throws {
    let cluster = try makeCluster(voters: 3, spares: 0)
    _ = cluster.propose(1)
    cluster.deliver { $0.from == 1 || $0.from == 2 }
    let late = cluster.inFlight.filter { $0.envelope.from == 3 && $0.envelope.matched != nil }
    try #require(!late.isEmpty)
    cluster.drop()
    _ = cluster.changeMembers(1, .change([.remove(3)]))
    cluster.deliver()
    _ = cluster.changeMembers(1, .change([.voter(member(3))]))
    cluster.deliver { $0.to == 2 || $0.from == 2 }
    try #require(suffrages(cluster).count == 3 && cluster[1].commit == 4)
    for packet in late { cluster.deliver(packet) }
    #expect(cluster[1].peers.first { $0.id == 3 }?.match == 0)
  }

  /// "A server also grants its vote to a candidate that is not part of the server's latest
  /// configuration" (dissertation 4.1), because that configuration may be out of date.
  @Test func voteIsGrantedToCandidateOutsideConfiguration() {
    let cluster = CoreCluster(voters: 3, spares: 1)
    cluster.expireVoteLeases()
    let request = cluster.makeVoteRequest(to: 2, term: 5, last: LogPosition(term: 4, index: 9))
    cluster.inject(.vote(request), from: 4, to: 2, term: 5)
    #expect(
      cluster.messages(from: 2, to: 4).compactMap(\.voteReply) == [
        VoteReply(term: 5, isGranted: true)
      ])
  }
}
