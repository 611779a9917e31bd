import LogFormat
import Raft
import RaftSimulation
import Testing

/// Tests the rules that protect committed entries (Raft paper section 5.4).
///
/// Regression numbers refer to the table of known Raft bugs in `RaftTests/README.md`.
@Suite struct SafetyTests {
  /// "The voter denies its vote if its own log is more up-to-date than that of the candidate." Logs
  /// are compared by last term, then by length (section 5.4.1).
  @Test(
    arguments: [
      ([1, 1, 2], LogPosition(term: 2, index: 3), true),
      ([1, 1, 2], LogPosition(term: 2, index: 4), true),
      ([1, 1, 2], LogPosition(term: 2, index: 2), false),
      ([1, 1, 2], LogPosition(term: 3, index: 1), true),
      ([1, 1, 2], LogPosition(term: 1, index: 100), false),
      ([], LogPosition(), true), ([1], LogPosition(), false),
    ] as [([Term], LogPosition, Bool)])
  func voteRequiresUpToDateLog(
    _ log: [Term], _ last: LogPosition, _ isGranted: Bool
  ) throws {
    let cluster = CoreCluster(logs: [log, log])
    cluster.expireVoteLeases()
    cluster.inject(
      .vote(cluster.makeVoteRequest(to: 1, term: 9, last: last)), from: 2, to: 1, term: 9)
    #expect(cluster.messages(from: 1).first?.voteReply?.isGranted == isGranted)
    #expect(cluster[1].hardState == HardState(term: 9, vote: isGranted ? 2 : nil))
  }

  /// Reproduces figure 8 (section 5.4.2). An entry from an earlier term can be overwritten even
  /// after a majority has stored it. The leader therefore commits such an entry indirectly, by
  /// committing a later entry from its own term.
  @Test(arguments: [false, true])
  func earlierTermEntryIsNotCommittedByCountingReplicas(_ isReplaced: Bool) throws {
    let cluster = CoreCluster(
      logs: [[1, 2], [1, 2], [1], [1], [1, 3]], terms: [3, 3, 3, 3, 3])
    // (c) Node 1 leads term 4 and replicates only its term 2 entry to a majority.
    cluster.fireTimer(1)
    cluster.deliver { $0.append == nil }
    try #require(cluster[1].role == .leader && cluster[1].hardState.term == 4)
    cluster.autoCompletes = false
    // Withhold messages that carry the term 4 no-op. The fetch below returns only one entry, so
    // that node 3 receives the term 2 entry without the no-op.
    let isOld = { (e: Envelope) in (e.append?.entries?.lastPosition.term ?? 0) < 4 }
    for id in [2, 3] as [NodeID] {
      cluster.deliver { ($0.to == id || $0.from == id) && isOld($0) }
    }
    cluster.drop()
    cluster.fireTimer(1)
    for id in [2, 3] as [NodeID] {
      cluster.deliver { ($0.to == id || $0.from == id) && isOld($0) }
    }
    cluster.completeFetch(1, 1)
    cluster.deliver { ($0.to == 3 || $0.from == 3) && isOld($0) }
    cluster.completeWrites(3)
    cluster.deliver { $0.from == 3 && isOld($0) }
    cluster.drop()
    try #require(cluster[1].peers.prefix(2).allSatisfy { $0.match == 2 })
    #expect((1...3).allSatisfy { cluster.node($0).terms.prefix(2) == [1, 2] })
    #expect(cluster[1].commit == 0, "committed an earlier term's entry by counting replicas")
    cluster.autoCompletes = true
    if isReplaced {
      // (d) Nodes 2, 3 and 4 elect node 5, which overwrites the term 2 entry.
      cluster.crash(1)
      cluster.drop()
      cluster.now += .seconds(1)
      cluster.fireTimer(5)
      cluster.advanceTime(.seconds(1))
      try #require(cluster[5].role == .leader)
      #expect((2...5).allSatisfy { cluster.node($0).terms.prefix(2) == [1, 3] })
    } else {
      // (e) Node 1 replicates its term 4 entry, which also commits the earlier entries.
      cluster.advanceTime(.seconds(1))
      #expect(cluster[1].commit == 3 && cluster.node(5).terms == [1, 2, 4])
    }
    #expect(cluster.violation == nil)
  }

  /// A follower does not advance its commit index past the last entry of an append, because its
  /// later entries may differ from the leader's (regression 14).
  @Test func followerCommitsOnlyEntriesKnownToMatchLeader() {
    let cluster = CoreCluster(logs: [[1, 2, 2, 2], [1, 2]])
    cluster.inject(
      cluster.makeAppend(to: 1, after: LogPosition(term: 1, index: 1), terms: [2], commit: 9),
      from: 2,
      to: 1, term: 3)
    #expect(cluster[1].commit == 2)
    cluster.inject(
      cluster.makeAppend(to: 1, after: LogPosition(term: 2, index: 2), terms: [3, 3], commit: 3),
      from: 2,
      to: 1, term: 3)
    #expect(cluster[1].commit == 3 && cluster.node(1).terms == [1, 2, 3, 3])
  }

  /// A node halts instead of overwriting a committed entry (regressions 18 and 38). Receiving
  /// matching entries again is harmless.
  @Test(
    arguments: [
      (LogPosition(), [1, 1, 1, 3], nil), (LogPosition(), [2], 1), (LogPosition(), [1, 1, 2], 3),
      (LogPosition(term: 1, index: 2), [2], 3), (LogPosition(term: 2, index: 3), [], 3),
      (LogPosition(term: 2, index: 2), [], 2), (LogPosition(term: 2, index: 4), [], nil),
    ] as [(LogPosition, [Term], LogIndex?)])
  func conflictWithCommittedEntryHaltsNode(
    _ previous: LogPosition, _ terms: [Term], _ conflict: LogIndex?
  ) {
    let cluster = CoreCluster(logs: [[1, 1, 1], [1]])
    cluster.inject(
      cluster.makeAppend(to: 1, after: LogPosition(term: 1, index: 3), commit: 3), from: 2, to: 1,
      term: 2
    )
    #expect(cluster[1].commit == 3)
    cluster.inject(
      cluster.makeAppend(to: 1, after: previous, terms: terms), from: 2, to: 1, term: 3)
    #expect(cluster[1].halt == conflict.map { .conflictBelowCommit($0, commit: 3) })
    #expect(cluster.node(1).terms.prefix(3) == [1, 1, 1])
  }

  /// An old copy of a sole voter can lead in any term, with a history of its own.
  @Test(arguments: [(2, 3, nil), (1, 3, 4), (3, 0, 3)] as [(Term, LogIndex, LogIndex?)])
  func snapshotOfAnotherHistoryHaltsNode(_ term: Term, _ change: LogIndex, _ conflict: LogIndex?) {
    let cluster = CoreCluster(logs: [[1], [1]])
    func send(_ position: LogPosition, change: LogIndex) {
      let members = cluster[1].configuration.configuration
      let info = SnapshotInfo(
        position: position,
        configuration: ConfigurationEntry(index: change, configuration: members),
        uid: UID(high: 1, low: position.index), bytes: 10)
      let chunk = FileChunk(
        file: .snapshot(info), offset: 0, bytes: 10,
        epoch: ReplicationEpoch(boot: cluster.node(1).boot), firstContactIndex: 0)
      var packet = CorePacket(envelope: Envelope(from: 2, to: 1, term: 9, .chunk(chunk)))
      packet.state = CoreState(applied: position.index, chainHash: 1)
      cluster.deliver(packet)
    }
    send(LogPosition(term: 2, index: 4), change: 3)
    send(LogPosition(term: term, index: 9), change: change)
    #expect(cluster[1].halt == conflict.map { .conflictBelowCommit($0, commit: 4) })
    #expect(cluster[1].commit == (conflict == nil ? 9 : 4))
  }

  /// The append has a term 1 entry at index 2, where the follower has a committed term 2 entry, so
  /// the follower halts. The `FuzzStep` fuzzer found this case.
  @Test func appendWithTermBelowCommittedEntryHaltsNode() {
    let cluster = CoreCluster(logs: [[1, 2], [1]])
    cluster.inject(
      cluster.makeAppend(to: 1, after: LogPosition(term: 2, index: 2), commit: 2), from: 2, to: 1,
      term: 2
    )
    cluster.inject(
      cluster.makeAppend(to: 1, after: LogPosition(term: 1, index: 1), terms: [1, 1]), from: 2,
      to: 1,
      term: 2)
    #expect(cluster[1].halt == .conflictBelowCommit(2, commit: 2))
  }

  /// A node halts if it sees two leaders in one term, which proves that some node voted twice
  /// (regression 38).
  @Test(arguments: [false, true])
  func secondLeaderInSameTermHaltsNode(_ isLeader: Bool) throws {
    let cluster = CoreCluster(voters: 3)
    if isLeader {
      try cluster.elect(1)
      cluster.inject(cluster.makeAppend(to: 1), from: 2, to: 1, term: 1)
      #expect(cluster[1].halt == .twoLeaders(1, 1, 2))
    } else {
      cluster.inject(cluster.makeAppend(to: 1), from: 2, to: 1, term: 1)
      cluster.inject(cluster.makeAppend(to: 1), from: 3, to: 1, term: 1)
      #expect(cluster[1].halt == .twoLeaders(1, 2, 3))
    }
    let proposal = cluster.propose(1)
    guard case .rejected(.halted)? = cluster.outcome(1, proposal) else {
      Issue.record("expected the halted node to reject the proposal")
      return
    }
    #expect(cluster.node(1).deadline == nil)
  }

  /// A deposed leader reports an unknown outcome for its pending proposals, because the next leader
  /// may still commit them. Each proposal must be resolved exactly once (regression 32).
  @Test func deposedLeaderResolvesPendingProposalsAsUnknown() throws {
    let cluster = CoreCluster(voters: 3)
    try cluster.elect(1)
    let proposals = (0..<3).map { _ in cluster.propose(1) }
    cluster.drop()
    cluster.inject(cluster.makeAppend(to: 1), from: 2, to: 1, term: 5)
    #expect(proposals.allSatisfy { cluster.outcome(1, $0) == .unknown })
    cluster.advanceTime(.seconds(2))
    #expect(cluster.violation == nil, "a proposal was resolved twice")
  }

  /// Entries are replaced while their write is pending. The completion of that write must not mark
  /// the new entries durable (regression 17).
  @Test func writeOfReplacedEntriesDoesNotAdvanceDurableIndex() {
    let cluster = CoreCluster(logs: [[1], [1], [1]])
    cluster.autoCompletes = false
    let previous = LogPosition(term: 1, index: 1)
    cluster.inject(
      cluster.makeAppend(to: 1, after: previous, terms: [2, 2, 2]), from: 2, to: 1, term: 2)
    cluster.inject(
      cluster.makeAppend(to: 1, after: previous, terms: [3, 3]), from: 3, to: 1, term: 3)
    #expect(cluster.node(1).terms == [1, 3, 3])
    // Complete only the hard state and entry writes from term 2.
    cluster.completeWrites(1, 2)
    #expect(cluster[1].durable == 1)
    cluster.completeWrites(1)
    #expect(cluster[1].durable == 3 && cluster.violation == nil)
  }

  @Test func storageFailureHaltsNode() throws {
    let cluster = CoreCluster(voters: 3)
    try cluster.elect(1)
    let proposal = cluster.propose(1)
    cluster.drop()
    cluster.step(1, .storageFailed("write: Input/output error"))
    #expect(cluster[1].halt == .storage("write: Input/output error"))
    #expect(cluster.outcome(1, proposal) == .unknown)
    cluster.inject(
      .vote(cluster.makeVoteRequest(to: 1, term: 9, last: LogPosition(term: 8, index: 9))), from: 2,
      to: 1,
      term: 9)
    #expect(cluster.inFlight.isEmpty)
  }
}
