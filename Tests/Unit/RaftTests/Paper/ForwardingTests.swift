import LogFormat
import Raft
import RaftSimulation
import Testing

/// Tests that a proposal forwarded to the leader is appended at most once and gets one outcome.
@Suite struct ForwardingTests {
  private func isProposal(_ envelope: Envelope) -> Bool {
    if case .propose = envelope.message { true } else { false }
  }

  private func isReply(_ envelope: Envelope) -> Bool {
    if case .proposeReply = envelope.message { true } else { false }
  }

  @Test func followerForwardsProposalToLeader() throws {
    let cluster = CoreCluster(voters: 3)
    try cluster.elect(1)
    let request = cluster.propose(2, count: 3)
    #expect(cluster.outcome(2, request) == nil)
    cluster.deliver()
    #expect(cluster.outcome(2, request) == .done(LogPosition(term: 1, index: 4)))
    #expect(cluster[1].last.index == 4 && cluster.violation == nil)
  }

  /// The leader sends proposal replies before the new commit index. A follower applies entries as
  /// soon as it learns that they are committed, and must know by then which entries its clients are
  /// waiting for.
  @Test func proposalRepliesPrecedeCommitUpdate() throws {
    let cluster = CoreCluster(voters: 3)
    try cluster.elect(1)
    cluster.autoCompletes = false
    for _ in 0..<3 {
      _ = cluster.propose(2)
      cluster.deliver()
    }
    cluster.completeWrites(2)
    cluster.deliver()
    #expect(cluster[1].commit == 1)
    cluster.completeWrites(1)
    let messages = cluster.messages(from: 1, to: 2)
    #expect(cluster[1].commit == 4 && messages.prefix { isReply($0) }.count == 3)
    #expect(messages.dropFirst(3).first?.append?.commit == 4)
  }

  @Test func duplicateProposalIsAppendedOnce() throws {
    let cluster = CoreCluster(voters: 3)
    try cluster.elect(1)
    _ = cluster.propose(2)
    let first = try #require(cluster.inFlight.first { isProposal($0.envelope) })
    let second = cluster.propose(2)
    cluster.deliver()
    #expect(cluster[1].last.index == 3)
    // Deliver two delayed duplicates of the first proposal.
    cluster.deliver(first)
    cluster.deliver(first)
    cluster.deliver()
    #expect(cluster[1].last.index == 3)
    #expect(cluster.outcome(2, second) == .done(LogPosition(term: 1, index: 3)))
  }

  /// The proposal commits, but the reply is lost. The follower must report an unknown outcome and
  /// must not forward the proposal again.
  @Test func lostReplyMakesOutcomeUnknown() throws {
    let cluster = CoreCluster(voters: 3)
    try cluster.elect(1)
    let request = cluster.propose(2)
    cluster.deliver { !isReply($0) }
    cluster.drop { isReply($0) }
    #expect(cluster[1].commit == 2 && cluster.outcome(2, request) == nil)
    cluster.advanceTime(cluster.options.electionTimeoutMax + .seconds(1))
    #expect(cluster.outcome(2, request) == .unknown)
    #expect(cluster[1].last.index == 2, "the proposal was forwarded twice")
  }

  @Test func leaderDisconnectOrCrashMakesOutcomeUnknown() throws {
    let cluster = CoreCluster(voters: 3)
    try cluster.elect(1)
    let interrupted = cluster.propose(2)
    cluster.step(2, .unreachable(3))
    #expect(cluster.outcome(2, interrupted) == nil)
    cluster.step(2, .unreachable(1))
    #expect(cluster.outcome(2, interrupted) == .unknown)
    let early = cluster.propose(2)
    #expect(
      cluster.outcome(2, early) == .rejected(.notLeader(hint: nil)),
      "the leader is still unreachable")
    cluster.advanceTime(.milliseconds(50))
    let lost = cluster.propose(2)
    cluster.drop()
    cluster.crash(1)
    cluster.advanceTime(.seconds(3))
    #expect(cluster.outcome(2, lost) == .unknown)
    #expect(cluster.violation == nil)
  }

  /// A follower accepts the reply to a forwarded proposal even if it has started a pre-vote in the
  /// meantime. A pre-vote does not change the term, so the reply is still valid.
  @Test func delayedReplyIsAcceptedDuringPreVote() throws {
    let cluster = CoreCluster(voters: 3)
    try cluster.elect(1)
    let request = cluster.propose(2)
    cluster.deliver { $0.to != 2 }
    cluster.fireTimer(2)
    #expect(cluster[2].role == .preCandidate && cluster.outcome(2, request) == nil)
    cluster.deliver()
    #expect(cluster[2].leader == 1 && cluster[2].hardState.term == 1)
    #expect(cluster.outcome(2, request) == .done(LogPosition(term: 1, index: 2)))
  }

  /// A forwarded proposal times out with an unknown outcome. The follower cannot rely on a term
  /// change to resolve it, because without a quorum the term never changes.
  @Test func forwardedProposalExpiresWithoutNewLeader() throws {
    let cluster = CoreCluster(voters: 3)
    try cluster.elect(1)
    let request = cluster.propose(2)
    cluster.drop()
    cluster.crash(1)
    cluster.crash(3)
    cluster.advanceTime(cluster.options.electionTimeout * 5)
    #expect(cluster[2].hardState.term == 1 && cluster.outcome(2, request) == .unknown)
  }

  /// A proposal that was never sent cannot commit, so it is rejected and the client may safely
  /// retry it.
  @Test func unsentProposalIsRejected() throws {
    let cluster = CoreCluster(voters: 3)
    try cluster.elect(1)
    let request = cluster.propose(2)
    cluster.drop()
    cluster.step(2, .notForwarded(request))
    #expect(cluster.outcome(2, request) == .rejected(.notLeader(hint: nil)))
    cluster.step(2, .notForwarded(request))
    #expect(cluster.violation == nil)
  }

  /// A node that is no longer the leader answers a forwarded proposal with an unknown outcome. It
  /// cannot reject the proposal, because the message could be a duplicate of a proposal that it
  /// appended while it was the leader.
  @Test func formerLeaderRepliesWithUnknownOutcome() throws {
    let cluster = CoreCluster(voters: 3)
    try cluster.elect(1)
    let request = cluster.propose(2)
    let packet = try #require(cluster.inFlight.first { isProposal($0.envelope) })
    cluster.drop()
    cluster.crash(1)
    cluster.start(1)
    cluster.deliver(packet)
    cluster.deliver { isReply($0) }
    #expect(cluster.outcome(2, request) == .unknown)
  }

  /// The reply claims that a proposal of three entries ends at index 2, which is impossible. The
  /// follower reports a protocol violation and an unknown outcome. If it returned the position
  /// instead, the caller would compute an invalid first index for the proposal.
  @Test func replyWithImpossibleIndexIsProtocolViolation() throws {
    let cluster = CoreCluster(voters: 3)
    try cluster.elect(1)
    let request = cluster.propose(2, count: 3)
    cluster.drop()
    let reply = ProposeReply(
      id: request, boot: cluster.node(2).boot, outcome: .done(LogPosition(term: 1, index: 2)))
    cluster.inject(.proposeReply(reply), from: 1, to: 2, term: 1)
    #expect(cluster.outcome(2, request) == .unknown)
    guard case .protocolViolation(1, _)? = cluster.node(2).violations.first else {
      Issue.record("expected a protocol violation by node 1")
      return
    }
  }

  @Test func followerForwardsAfterAnyNumberOfRestartsInOneTerm() throws {
    let cluster = CoreCluster(voters: 3)
    try cluster.elect(1)
    var packets: [CorePacket] = []
    for index in LogIndex(2)...300 {
      let request = cluster.propose(2)
      packets += cluster.inFlight.filter { isProposal($0.envelope) }
      cluster.deliver()
      try #require(cluster.outcome(2, request) == .done(LogPosition(term: 1, index: index)))
      cluster.crash(2)
      cluster.start(2)
      cluster.advanceTime(.milliseconds(100))
    }
    for duplicate in packets { cluster.deliver(duplicate) }
    #expect(packets.count == 299 && cluster[1].last.index == 300 && cluster.violation == nil)
  }

  /// To detect duplicate proposals, the leader keeps state for each boot of a peer. It limits the
  /// number of boots per peer, so that a peer that sends made-up boots can neither exhaust the
  /// leader's memory nor block the proposals of other peers.
  @Test func leaderLimitsTrackedBootsPerPeer() throws {
    let cluster = CoreCluster(voters: 3)
    try cluster.elect(1)
    _ = cluster.propose(2)
    let packet = try #require(cluster.inFlight.first { isProposal($0.envelope) })
    guard case .propose(var request) = packet.envelope.message else { return }
    cluster.drop()
    let before = cluster[1].last.index
    for i in 0..<1000 {
      request.boot = Boot(counter: 100 + UInt64(i), random: 1)
      cluster.inject(.propose(request), from: 2, to: 1, term: cluster[1].hardState.term)
    }
    #expect((1..<500).contains(cluster[1].last.index - before))
    guard case .proposeReply(let last)? = cluster.messages(from: 1).last?.message else {
      Issue.record("expected a proposal reply")
      return
    }
    #expect(last.boot == request.boot && last.outcome == .unknown)
    cluster.drop()
    let other = cluster.propose(3)
    cluster.advanceTime(.seconds(1))
    guard case .done? = cluster.outcome(3, other) else {
      Issue.record("the proposal from node 3 was not committed")
      return
    }
  }

  /// The follower has missed the vote request, and learns of the term from the new leader.
  @Test func forwardedProposalAwaitsReplyOfRecentLeaderInNewTerm() throws {
    let cluster = CoreCluster(voters: 3)
    try cluster.elect(1)
    _ = cluster.transferLeadership(1, to: 3)
    let request = cluster.propose(2)
    cluster.deliver { $0.to != 2 }
    cluster.drop { $0.vote != nil }
    cluster.deliver { $0.from == 3 }
    #expect(cluster[2].leader == 3 && cluster.outcome(2, request) == nil)
    cluster.deliver()
    #expect(cluster.outcome(2, request) == .rejected(.transferring(to: 3)))
  }

  /// A follower rejects proposals until its term is durable. It cannot send messages before then,
  /// so accepted proposals would fill its memory during a disk stall.
  @Test func followerRejectsProposalsUntilTermIsDurable() throws {
    let cluster = CoreCluster(voters: 3)
    try cluster.elect(1)
    cluster.autoCompletes = false
    cluster.inject(cluster.makeAppend(to: 2), from: 3, to: 2, term: 5)
    let early = cluster.propose(2)
    #expect(cluster[2].leader == 3 && cluster.outcome(2, early) == .rejected(.notLeader(hint: 3)))
    cluster.completeWrites(2)
    let late = cluster.propose(2)
    #expect(cluster.outcome(2, late) == nil)
  }

  @Test func forwardedProposalReportsRejectionReason() throws {
    var options = RaftOptions()
    options.uncommittedBytesMax = 150
    let cluster = CoreCluster(voters: 3, options: options)
    try cluster.elect(1)
    let (local, fenced) = (cluster.propose(1), cluster.propose(2, fence: 9))
    #expect(cluster.outcome(2, fenced) == .rejected(.fenced(current: 1)))
    let forwarded = cluster.propose(2)
    cluster.deliver { isProposal($0) || isReply($0) }
    #expect(
      cluster.outcome(2, forwarded)
        == .rejected(.overloaded(waiting: 100, limit: 150, unit: .bytes)))
    let (first, second) = (cluster.propose(3), cluster.propose(3))
    #expect(
      cluster.outcome(3, second) == .rejected(.overloaded(waiting: 100, limit: 150, unit: .bytes)))
    cluster.deliver()
    #expect(cluster.outcome(1, local) == .done(LogPosition(term: 1, index: 2)))
    #expect(cluster.outcome(3, first) != nil)
  }
}
