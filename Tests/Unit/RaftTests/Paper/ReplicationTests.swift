import LogFormat
import Raft
import RaftSimulation
import Testing

/// Tests log replication and flow control. Quotations are from the Raft paper, sections 5.3 and
/// 5.5.
///
/// Regression numbers refer to the table of known Raft bugs in `RaftTests/README.md`.
@Suite struct ReplicationTests {
  /// "The leader appends the command to its log as a new entry, then issues AppendEntries RPCs in
  /// parallel to each of the other servers to replicate the entry."
  @Test func leaderReplicatesToAllFollowersInParallel() throws {
    let cluster = CoreCluster(voters: 3)
    try cluster.elect(1)
    cluster.autoCompletes = false
    _ = cluster.propose(1, count: 3)
    // The leader sends the entries before they are durable on its own disk.
    #expect(cluster[1].durable == 1 && cluster[1].last.index == 4)
    for peer in [2, 3] as [NodeID] {
      #expect(cluster.messages(from: 1, to: peer).first?.append?.entries?.indices == 2...4)
    }
  }

  /// "A log entry is committed once the leader that created the entry has replicated it on a
  /// majority of the servers." The majority need not include the leader.
  @Test(arguments: [[1, 2], [2, 3], [1, 3], [1, 2, 3]] as [[NodeID]])
  func entryCommitsOnceDurableOnMajority(_ disks: [NodeID]) throws {
    let cluster = CoreCluster(voters: 3)
    try cluster.elect(1)
    cluster.autoCompletes = false
    let proposal = cluster.propose(1)
    cluster.deliver()
    for id in disks {
      #expect(cluster[1].commit == 1 || id == disks.last! || disks.count == 3)
      cluster.completeWrites(id)
      cluster.deliver()
    }
    #expect(cluster[1].commit == 2)
    #expect(cluster.outcome(1, proposal) == .done(LogPosition(term: 1, index: 2)))
    #expect(cluster.violation == nil)
  }

  /// "Once a follower learns that a log entry is committed, it applies the entry to its local state
  /// machine (in log order)." Followers must learn the latest commit index even if no more entries
  /// are proposed.
  @Test func followersApplyCommittedEntries() throws {
    let cluster = CoreCluster(voters: 3)
    try cluster.elect(1)
    for _ in 0..<10 { _ = cluster.propose(1, count: 2) }
    cluster.deliver()
    #expect((1...3).allSatisfy { cluster[$0].applied == 21 })
    #expect(cluster.violation == nil)
  }

  /// The leader sends a new commit index with the next append, or in a heartbeat if no append
  /// follows within `commitDelay`. A follower that forwarded the proposal is notified immediately.
  @Test func delayedCommitIndexIsPiggybackedOnNextAppend() throws {
    var options = RaftOptions()
    options.commitDelay = .milliseconds(5)
    let cluster = CoreCluster(voters: 3, options: options)
    try cluster.elect(1)
    cluster.advanceTime(.milliseconds(5))
    for expected: LogIndex in 2...4 {
      _ = cluster.propose(1)
      cluster.deliver()
      #expect(cluster[1].commit == expected && cluster[2].commit == expected - 1)
    }
    cluster.advanceTime(.milliseconds(4))
    #expect(cluster[2].commit == 3)
    cluster.advanceTime(.milliseconds(1))
    #expect(cluster[2].commit == 4 && cluster[3].commit == 4)
    _ = cluster.propose(2)
    cluster.deliver()
    #expect(cluster[2].applied == 5 && cluster[3].commit == 4 && cluster.violation == nil)
  }

  /// "This also commits all preceding entries in the leader's log, including entries created by
  /// previous leaders."
  @Test func committingEntryCommitsPrecedingEntries() throws {
    let cluster = CoreCluster(logs: [[1, 1, 2], [1, 1], [1]])
    try cluster.elect(1)
    #expect(cluster[1].commit == 4 && cluster[1].hardState.term == 3)
    #expect((1...3).allSatisfy { cluster.node($0).terms == [1, 1, 2, 3] })
  }

  /// "If the follower does not find an entry in its log with the same index and term, then it
  /// refuses the new entries."
  @Test(
    arguments: [
      (LogPosition(term: 2, index: 2), true), (LogPosition(term: 1, index: 2), false),
      (LogPosition(term: 2, index: 3), false), (LogPosition(term: 1, index: 1), true),
      (LogPosition(), true),
    ])
  func appendRequiresMatchingPreviousEntry(_ previous: LogPosition, _ isAccepted: Bool) {
    let cluster = CoreCluster(logs: [[1, 2], [1, 2]])
    cluster.inject(cluster.makeAppend(to: 1, after: previous, terms: [3]), from: 2, to: 1, term: 3)
    let reply = cluster.messages(from: 1, to: 2).first
    #expect(reply?.matched == (isAccepted ? previous.index + 1 : nil))
    #expect(reply?.rejectedPrevious == (isAccepted ? nil : previous.index))
    #expect((cluster.node(1).terms.last == 3) == isAccepted)
  }

  /// "If an existing entry conflicts with a new one (same index but different terms), delete the
  /// existing entry and all that follow it. Append any new entries not already in the log." (figure
  /// 2)
  @Test(
    arguments: [
      (2, 2, [3], [1, 2, 3]), (1, 1, [3, 4], [1, 3, 4]), (0, 0, [1], [1, 2, 2]),
      (1, 1, [2, 2], [1, 2, 2]), (3, 2, [], [1, 2, 2]), (0, 0, [3], [3]),
    ] as [(LogIndex, Term, [Term], [Term])])
  func conflictingEntriesAreReplaced(
    _ index: LogIndex, _ term: Term, _ terms: [Term], _ result: [Term]
  ) {
    let cluster = CoreCluster(logs: [[1, 2, 2], [1]])
    cluster.inject(
      cluster.makeAppend(to: 1, after: LogPosition(term: term, index: index), terms: terms),
      from: 2,
      to: 1, term: 4)
    #expect(cluster.node(1).terms == result)
    #expect(cluster.messages(from: 1, to: 2).first?.matched == index + LogIndex(terms.count))
  }

  /// A new leader brings each follower's log into agreement with its own. The arguments are the
  /// follower logs from figure 7, and an empty log.
  @Test(
    arguments: [
      [1, 1, 1, 4, 4, 5, 5, 6, 6], [1, 1, 1, 4], [1, 1, 1, 4, 4, 5, 5, 6, 6, 6, 6],
      [1, 1, 1, 4, 4, 5, 5, 6, 6, 6, 7, 7], [1, 1, 1, 4, 4, 4, 4],
      [1, 1, 1, 2, 2, 2, 3, 3, 3, 3, 3], [],
    ] as [[Term]])
  func divergentFollowerConvergesOnLeaderLog(_ log: [Term]) throws {
    let leader: [Term] = [1, 1, 1, 4, 4, 5, 5, 6, 6, 6]
    let cluster = CoreCluster(logs: [leader, log, leader], terms: [7, 7, 7])
    cluster.fireTimer(1)
    cluster.deliver()
    try #require(cluster[1].role == .leader && cluster[1].hardState.term == 8)
    #expect(cluster.node(2).terms == leader + [8])
    #expect(cluster.node(1).terms == leader + [8], "a leader must only append to its log")
    #expect(cluster.violation == nil)
  }

  /// With backtracking by term, "one AppendEntries RPC will be required for each term with
  /// conflicting entries, rather than one RPC per entry."
  @Test func conflictResolutionSkipsOneTermPerRejection() throws {
    let common = [Term](repeating: 1, count: 10)
    let cluster = CoreCluster(
      logs: [
        common + [Term](repeating: 5, count: 300),
        common + [Term](repeating: 3, count: 200)
          + [Term](repeating: 4, count: 200), common,
      ])
    cluster.fireTimer(1)
    cluster.deliver {
      !($0.from == 1 && $0.to == 2 && $0.append != nil) && !($0.from == 2) || $0.preVoteReply != nil
        || $0.voteReply != nil
    }
    try #require(cluster[1].role == .leader)
    var rejections = 0
    while let i = cluster.inFlight.firstIndex(where: { _ in true }) {
      let packet = cluster.inFlight.remove(at: i)
      if packet.envelope.from == 2, packet.envelope.rejectedPrevious != nil { rejections += 1 }
      cluster.deliver(packet)
    }
    #expect(rejections >= 1 && rejections <= 3, "\(rejections) rejections")
    #expect(cluster.node(2).terms == cluster.node(1).terms && cluster.violation == nil)
  }

  /// "If followers crash or run slowly, or if network packets are lost, the leader retries
  /// AppendEntries RPCs indefinitely" (5.3), and "Raft RPCs are idempotent" (5.5).
  @Test func followerCatchesUpAfterMessageLossOrCrash() throws {
    let cluster = CoreCluster(voters: 3)
    try cluster.elect(1)
    for _ in 0..<5 { _ = cluster.propose(1) }
    cluster.deliver { $0.to != 2 }
    cluster.drop()
    #expect(cluster[1].commit == 6 && cluster[2].last.index == 1)
    cluster.advanceTime(.milliseconds(200))
    #expect(cluster[2].commit == 6 && cluster.node(2).terms == cluster.node(1).terms)
    cluster.crash(3)
    _ = cluster.propose(1)
    cluster.advanceTime(.seconds(2))
    cluster.start(3)
    cluster.advanceTime(.seconds(1))
    #expect(
      cluster[3].commit == cluster[1].commit && cluster[3].commit >= 7 && cluster.violation == nil)
  }

  @Test func reorderedAcknowledgementDoesNotLowerMatchIndex() throws {
    let cluster = CoreCluster(voters: 3)
    try cluster.elect(1)
    _ = cluster.propose(1)
    _ = cluster.propose(1)
    cluster.deliver { $0.to == 2 }
    let replies = cluster.inFlight.filter { $0.envelope.from == 2 && $0.envelope.matched != nil }
    try #require(replies.map(\.envelope.matched) == [2, 3])
    cluster.drop()
    for reply in replies.reversed() { cluster.deliver(reply) }
    #expect(cluster[1].peers.first { $0.id == 2 }?.match == 3)
  }

  // MARK: Flow control

  @Test(arguments: [1, 4, 10])
  func leaderPipelinesUpToInflightMessageLimit(_ window: Int) throws {
    var options = RaftOptions()
    options.inflightMessagesMax = window
    options.messageBytesMax = 100
    let cluster = CoreCluster(voters: 3, options: options)
    try cluster.elect(1)
    for _ in 0..<20 { _ = cluster.propose(1, bytes: 100) }
    let sent = cluster.messages(from: 1, to: 2).filter { $0.append?.entries != nil }
    #expect(sent.count == window)
    let peer = try #require(cluster[1].peers.first { $0.id == 2 })
    #expect(peer.inflightMessages == window && peer.inflightBytes == window * 100)
    cluster.deliver()
    #expect(cluster[1].peers.allSatisfy { $0.inflightBytes == 0 && $0.inflightMessages == 0 })
    #expect(cluster[2].commit == 21)
  }

  @Test func leaderPipelinesUpToInflightByteLimit() throws {
    var options = RaftOptions()
    options.inflightBytesMax = 1000
    options.messageBytesMax = 300
    let cluster = CoreCluster(voters: 3, options: options)
    try cluster.elect(1)
    for _ in 0..<50 { _ = cluster.propose(1, bytes: 100) }
    let bytes = cluster[1].peers.map(\.inflightBytes)
    #expect(bytes.allSatisfy { $0 > 700 && $0 <= 1000 }, "\(bytes)")
    cluster.deliver()
    #expect(cluster[3].commit == 51 && cluster.violation == nil)
  }

  /// The leader rejects a proposal that would take its uncommitted entries over
  /// `uncommittedBytesMax`. As an exception, it accepts a proposal larger than the limit if no
  /// other proposal is pending.
  @Test func proposalIsRejectedAboveUncommittedByteLimit() throws {
    var options = RaftOptions()
    options.uncommittedBytesMax = 1000
    let cluster = CoreCluster(voters: 3, options: options)
    try cluster.elect(1)
    let large = cluster.propose(1, bytes: 5000)
    let rejected = cluster.propose(1, bytes: 1)
    #expect(
      cluster.outcome(1, rejected)
        == .rejected(.overloaded(waiting: 5000, limit: 1000, unit: .bytes)))
    cluster.deliver()
    #expect(cluster.outcome(1, large) == .done(LogPosition(term: 1, index: 2)))
    let next = cluster.propose(1, bytes: 1000)
    cluster.deliver()
    #expect(cluster.outcome(1, next) == .done(LogPosition(term: 1, index: 3)))
  }

  /// The leader can commit an entry with only its followers' acknowledgements. The entry stays in
  /// memory and counts toward `uncommittedBytesMax` until the leader's own write completes.
  @Test func leaderPendingWritesCountTowardByteLimit() throws {
    var options = RaftOptions()
    options.uncommittedBytesMax = 1000
    let cluster = CoreCluster(voters: 3, options: options)
    try cluster.elect(1)
    cluster.autoCompletes = false
    let first = cluster.propose(1, bytes: 1000)
    cluster.deliver()
    for id in 2...3 as ClosedRange<NodeID> { cluster.completeWrites(id) }
    cluster.deliver()
    try #require(cluster.outcome(1, first) == .done(LogPosition(term: 1, index: 2)))
    let rejected = cluster.propose(1, bytes: 1)
    #expect(
      cluster.outcome(1, rejected)
        == .rejected(.overloaded(waiting: 1000, limit: 1000, unit: .bytes)))
    cluster.completeWrites(1)
    let next = cluster.propose(1, bytes: 1)
    #expect(cluster.outcome(1, next) == nil)
  }

  @Test func evictedEntriesAreFetchedForLaggingFollower() throws {
    var options = RaftOptions()
    options.tailBytesMax = 1
    options.messageBytesMax = 500
    let cluster = CoreCluster(voters: 3, options: options)
    cluster.crash(3)
    try cluster.elect(1)
    for _ in 0..<40 { _ = cluster.propose(1) }
    cluster.deliver()
    cluster.start(3)
    cluster.advanceTime(.seconds(2))
    #expect(cluster[3].commit == 41 && cluster.node(3).terms == cluster.node(1).terms)
    #expect(cluster.violation == nil)
  }

  @Test func entriesStayCachedUntilAllMembersHaveThem() throws {
    var options = RaftOptions()
    options.tailBytesKept = 0
    let cluster = CoreCluster(voters: 3, options: options)
    cluster.crash(3)
    try cluster.elect(1)
    for _ in 0..<40 { _ = cluster.propose(1) }
    cluster.deliver()
    #expect(cluster[1].commit == 41 && cluster.node(1).tailFirstIndex == 1)
    cluster.start(3)
    cluster.advanceTime(.seconds(2))
    _ = cluster.propose(1)
    cluster.deliver()
    #expect(cluster[3].commit == 42)
    for id in 1...3 as ClosedRange<NodeID> { #expect(cluster.node(id).tailFirstIndex == 42) }
  }

  @Test func rejectedProposalReportsReason() throws {
    let cluster = CoreCluster(voters: 3)
    let early = cluster.propose(1)
    #expect(cluster.outcome(1, early) == .rejected(.notLeader(hint: nil)))
    try cluster.elect(1)
    let fenced = cluster.propose(1, fence: 7)
    #expect(cluster.outcome(1, fenced) == .rejected(.fenced(current: 1)))
    let empty = cluster.propose(1, count: 0)
    #expect(cluster.outcome(1, empty) == .rejected(.malformed))
    let valid = cluster.propose(1, fence: 1)
    cluster.deliver()
    #expect(cluster.outcome(1, valid) == .done(LogPosition(term: 1, index: 2)))
  }

  /// A follower replies to a duplicate append or a heartbeat without starting a new write. The
  /// reply must not acknowledge entries from an earlier append that are still being written
  /// (regression 16).
  @Test func followerAcknowledgesOnlyDurableEntries() {
    let cluster = CoreCluster(voters: 3)
    cluster.autoCompletes = false
    // Make the term durable first, so that replies are not held for the hard state write.
    cluster.inject(cluster.makeAppend(to: 2), from: 1, to: 2, term: 1)
    cluster.completeWrites(2)
    let append = cluster.makeAppend(to: 2, terms: [1, 1])
    for _ in 0..<2 { cluster.inject(append, from: 1, to: 2, term: 1) }
    let last = LogPosition(term: 1, index: 2)
    cluster.inject(cluster.makeAppend(to: 2, after: last, commit: 2), from: 1, to: 2, term: 1)
    let replies = cluster.messages(from: 2).compactMap(\.matched)
    #expect(!replies.isEmpty && replies.allSatisfy { $0 == 0 })
    cluster.completeWrites(2)
    #expect(cluster.messages(from: 2).compactMap(\.matched).max() == 2 && cluster.violation == nil)
  }
}
