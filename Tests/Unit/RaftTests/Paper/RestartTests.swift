import LogFormat
import Raft
import RaftSimulation
import Testing

/// Tests restarts in which a node may have lost data.
///
/// The Raft paper assumes that stable storage never loses data. raftlog uses boots and loss records
/// to handle that case.
@Suite struct RestartTests {
  /// The leader resets the match index of a restarted follower, which may have lost entries that it
  /// acknowledged before the restart.
  @Test func leaderResetsProgressWhenFollowerRestarts() throws {
    let cluster = CoreCluster(voters: 3)
    try cluster.elect(1)
    _ = cluster.propose(1, count: 3)
    cluster.deliver()
    #expect(cluster[1].peers.map(\.match) == [4, 4])
    cluster.crash(2)
    cluster.start(2)
    _ = cluster.propose(1)
    cluster.deliverOne { $0.to == 2 }
    cluster.deliverOne { $0.from == 2 }
    let peer = try #require(cluster[1].peers.first { $0.id == 2 })
    #expect(peer.match == 0 && peer.state == .probing)
    cluster.advanceTime(.milliseconds(100))
    #expect(cluster[1].peers.first { $0.id == 2 }?.match == 5 && cluster.violation == nil)
  }

  @Test func acknowledgementFromEarlierBootIsIgnored() throws {
    let cluster = CoreCluster(voters: 3)
    try cluster.elect(1)
    _ = cluster.propose(1)
    cluster.deliver { $0.to == 2 }
    let late = cluster.inFlight.filter { $0.envelope.from == 2 && $0.envelope.matched == 2 }
    try #require(late.count == 1)
    cluster.drop()
    cluster.crash(2)
    cluster.start(2)
    cluster.advanceTime(.milliseconds(40)) { $0.to == 1 || $0.to == 2 && $0.append?.entries == nil }
    let before = try #require(cluster[1].peers.first { $0.id == 2 }?.match)
    cluster.crash(2)
    cluster.start(2)
    cluster.advanceTime(.milliseconds(40)) { $0.to == 2 || $0.from == 2 && $0.matched == nil }
    try #require(cluster[1].peers.first { $0.id == 2 }?.match == 0)
    cluster.deliver(late[0])
    #expect(cluster[1].peers.first { $0.id == 2 }?.match == 0, "match before restart: \(before)")
  }

  private func makeCluster(lossRecord: LossRecord) -> CoreCluster {
    let cluster = CoreCluster(logs: [[1, 2], [1, 2], [1, 2, 2]], terms: [2, 2, 2])
    cluster.crash(1)
    cluster.node(1).replaceState(terms: [1], hardState: HardState(term: 2), lossRecord: lossRecord)
    cluster.start(1)
    return cluster
  }

  /// A node with a loss record does not campaign. It votes only for a candidate whose log reaches
  /// the last position that the node may have held. If that position is unknown, it rejects all
  /// candidates.
  @Test(
    arguments: [
      (LogPosition(term: 2, index: 3), LogPosition(term: 2, index: 3), true),
      (LogPosition(term: 2, index: 3), LogPosition(term: 2, index: 2), false),
      (nil, LogPosition(term: 2, index: 100), false),
    ] as [(LogPosition?, LogPosition, Bool)])
  func lossRecordRestrictsVotingAndCampaigning(
    _ upperBound: LogPosition?, _ last: LogPosition, _ isGranted: Bool
  ) {
    let cluster = makeCluster(lossRecord: LossRecord(term: 2, upperBound: upperBound))
    cluster.fireTimer(1)
    #expect(cluster[1].role == .follower && cluster.inFlight.isEmpty)
    cluster.inject(
      .preVote(cluster.makeVoteRequest(to: 1, term: 5, last: last)), from: 2, to: 1, term: 4)
    cluster.inject(
      .vote(cluster.makeVoteRequest(to: 1, term: 5, last: last)), from: 2, to: 1, term: 5)
    #expect(cluster.messages(from: 1).compactMap(\.preVoteReply?.isGranted) == [isGranted])
    #expect(cluster.messages(from: 1).compactMap(\.voteReply?.isGranted) == [isGranted])
  }

  /// A node clears its loss record once it has caught up. It must have durably stored an entry from
  /// the leader's term, as well as all entries through `firstContactIndex`. That index is where the
  /// leader's log ended when the leader learned that the node had restarted.
  @Test func lossRecordIsClearedOnceCaughtUpDurably() throws {
    let cluster = makeCluster(lossRecord: LossRecord(term: 2, upperBound: nil))
    cluster.crash(1)
    cluster.fireTimer(3)
    cluster.deliver()
    try #require(cluster[3].role == .leader && cluster[3].commit == 4)
    cluster.start(1)
    // Let the new term become durable, then hold all further writes.
    cluster.advanceTime(.milliseconds(40)) { $0.append?.entries == nil }
    try #require(cluster[1].hardState.term == 3 && cluster[1].last.index == 1)
    cluster.autoCompletes = false
    for _ in 0..<4 {
      cluster.advanceTime(.milliseconds(40))
      cluster.completeFetch(3)
    }
    cluster.deliver()
    #expect(
      cluster[1].lossRecord != nil && cluster[1].last.index == 4, "entries are not durable yet")
    cluster.completeWrites(1)
    #expect(cluster[1].lossRecord == nil)
    #expect(cluster.violation == nil)
  }

  /// The follower restarts with a shorter log and no sign of corruption. It detects the loss
  /// because the leader's appends include the last position that the follower acknowledged in this
  /// term.
  @Test func followerRecordsLossOfAcknowledgedEntries() throws {
    let cluster = CoreCluster(voters: 3)
    try cluster.elect(1)
    _ = cluster.propose(1, count: 3)
    cluster.deliver()
    cluster.crash(2)
    cluster.node(2).replaceState(terms: [1], hardState: HardState(term: 1, vote: 1))
    cluster.start(2)
    cluster.advanceTime(.milliseconds(100)) { $0.append?.entries == nil }
    #expect(cluster[2].lossRecord == LossRecord(term: 1, upperBound: nil))
    _ = cluster.propose(1)
    cluster.advanceTime(.milliseconds(100))
    #expect(cluster[2].lossRecord == nil && cluster[2].commit == 5)
  }

  /// The leader reports a loss once, even if it has compacted the lost entries and must send a
  /// snapshot. The follower has a loss record before any entries or chunks arrive.
  @Test(arguments: [true, false], [true, false])
  func leaderReportsFollowerThatLostEntries(isRolledBack: Bool, isCompacted: Bool) throws {
    let cluster = CoreCluster(voters: 3)
    try cluster.elect(1)
    _ = cluster.propose(1, count: 3)
    cluster.deliver()
    cluster.crash(2)
    cluster.step(1, .unreachable(2))
    _ = cluster.propose(1, count: 3)
    cluster.deliver()
    if isCompacted {
      cluster.entriesKept = 0
      cluster.takeSnapshot(1, bytes: 10)
      try #require(cluster[1].compacted == 7)
    }
    cluster.drop()
    if isRolledBack {
      cluster.node(2).replaceState(terms: [1], hardState: HardState(term: 1, vote: 1))
    }
    cluster.start(2)
    let epoch = ReplicationEpoch(boot: cluster.node(2).boot)
    cluster.inject(.appendReply(AppendReply(.bootMismatch, epoch: epoch)), from: 2, to: 1, term: 1)
    cluster.deliverOne { $0.to == 2 }
    #expect((cluster[2].lossRecord != nil) == isRolledBack)
    let reply = try #require(cluster.inFlight.first { $0.envelope.from == 2 })
    var reports: [[LogIndex]] = []
    for _ in 0..<2 {
      _ = cluster.node(1).step(.received(reply.envelope), at: cluster.now)
      for case .followerLostEntries(2, let acknowledged, let present) in cluster.node(1).effects {
        reports.append([acknowledged.index, present.index])
      }
    }
    #expect(reports == (isRolledBack ? [[4, 1]] : []))
  }

  /// Installing a snapshot that ends before `firstContactIndex` does not clear the loss record.
  /// This holds even if the election timer fires during the installation and the leader's next
  /// heartbeat is addressed to a different boot.
  @Test(arguments: [true, false])
  func lossRecordSurvivesSnapshotInstallation(_ isCurrentBoot: Bool) throws {
    let cluster = CoreCluster(logs: [[1], [1, 2, 2, 2], [1, 2, 2, 2]], terms: [2, 2, 2])
    cluster.crash(1)
    cluster.node(1).replaceState(
      terms: [1], hardState: HardState(term: 2), lossRecord: LossRecord(term: 2, upperBound: nil))
    cluster.start(1)
    cluster.autoCompletes = false
    let epoch = ReplicationEpoch(boot: cluster.node(1).boot)
    let info = SnapshotInfo(
      position: LogPosition(term: 2, index: 2), configuration: cluster[1].configuration,
      uid: UID(high: 1, low: 1), bytes: 10)
    let chunk = FileChunk(
      file: .snapshot(info), offset: 0, bytes: 10, epoch: epoch, firstContactIndex: 4)
    var packet = CorePacket(envelope: Envelope(from: 2, to: 1, term: 2, .chunk(chunk)))
    packet.state = CoreState(applied: 2, chainHash: 1)
    cluster.deliver(packet)
    try #require(cluster.node(1).hasInstall)
    cluster.fireTimer(1)
    let heartbeatEpoch = isCurrentBoot ? epoch : ReplicationEpoch(boot: Boot(counter: 9, random: 9))
    cluster.inject(
      .append(
        AppendRequest(
          previous: LogPosition(), commit: 2, epoch: heartbeatEpoch, firstContactIndex: 4)),
      from: 2, to: 1, term: 2)
    cluster.completeInstall(1)
    #expect(cluster[1].commit == 2 && cluster[1].lossRecord != nil)
    cluster.inject(
      .append(
        AppendRequest(
          previous: LogPosition(term: 2, index: 2), entries: LogSlice(3...4, term: 2, bytes: 1),
          commit: 2, epoch: epoch, firstContactIndex: 4)), from: 2, to: 1, term: 2)
    #expect(cluster[1].lossRecord != nil)
    cluster.completeWrites(1)
    #expect(cluster[1].lossRecord == nil)
  }

  @Test func haltedNodeIgnoresMessagesAndReportsReason() {
    var recovered = RecoveredState(
      id: 1, incarnation: CoreCluster.member(1).incarnation, boot: Boot(counter: 1, random: 1),
      base: ConfigurationEntry(index: 0, configuration: Configuration()))
    recovered.halt = .corrupt("entries 3 to 7 cannot be read")
    var core = RaftCore(recovered, seed: 1, at: .zero)
    var effects: [Effect] = []
    #expect(core.deadline == nil)
    let request = AppendRequest(
      previous: LogPosition(), commit: 0, epoch: ReplicationEpoch(boot: recovered.boot))
    core.step(
      .received(Envelope(from: 2, to: 1, term: 4, .append(request))), at: .seconds(1),
      into: &effects)
    #expect(effects.isEmpty)
    core.step(.read(RequestID(rawValue: 1)), at: .seconds(1), into: &effects)
    guard case .readFailed(_, .halted(.corrupt))? = effects.first else {
      Issue.record("expected the read to fail with the halt reason, got \(effects)")
      return
    }
    let status = core.status
    #expect(status.role == .halted && "\(status.halt!)".contains("entries 3 to 7"))
  }

  @Test func inconsistentRecoveredStateHaltsNode() {
    func haltReason(_ change: (inout RecoveredState) -> Void) -> HaltReason? {
      var terms = TermTable(firstIndex: 1, previousTerm: 0)
      terms.append(through: 20, term: 2)
      let base = ConfigurationEntry(index: 0, configuration: Configuration())
      var recovered = RecoveredState(
        id: 1, incarnation: CoreCluster.member(1).incarnation, boot: Boot(counter: 1, random: 1),
        hardState: HardState(term: 2), terms: terms, base: base, configurations: [], applied: 0)
      change(&recovered)
      return RaftCore(recovered, seed: 1, at: .zero).status.halt
    }
    func snapshot(_ index: LogIndex, _ term: Term, bytes: Int = 1) -> SnapshotInfo {
      SnapshotInfo(
        position: LogPosition(term: term, index: index),
        configuration: ConfigurationEntry(index: 0, configuration: Configuration()),
        uid: UID(high: 1, low: 1), bytes: bytes)
    }
    #expect(haltReason { _ in } == nil)
    #expect(
      haltReason {
        $0.snapshot = snapshot(5, 2)
        $0.applied = 5
      } == nil)
    #expect(haltReason { $0.applied = 21 } == .logEndsBeforeApplied(last: 20, applied: 21))
    let changes: [(inout RecoveredState) -> Void] = [
      { $0.terms.compact(through: 5) },
      { $0.hardState.term = 1 },
      { $0.configurations = [ConfigurationEntry(index: 21, configuration: Configuration())] },
      { $0.configurations = [$0.base] },
      { $0.base.index = 3 },
      { $0.snapshot = snapshot(5, 2) },
      {
        $0.snapshot = snapshot(5, 2)
        $0.terms.compact(through: 5)
      },
      {
        $0.snapshot = snapshot(5, 1)
        $0.applied = 5
      },
      {
        $0.snapshot = snapshot(5, 2, bytes: 0)
        $0.applied = 5
      },
    ]
    for (i, change) in changes.enumerated() {
      guard case .inconsistentState? = haltReason(change) else {
        Issue.record("inconsistency \(i) was not detected")
        continue
      }
    }
  }

  /// The leader reports a protocol violation if a follower replies with a boot that has the same
  /// counter as its known boot but a different random value. This indicates that the follower's
  /// data directory was copied. The reply must not count toward the quorum that confirms a read.
  @Test func conflictingBootIsProtocolViolation() throws {
    let cluster = CoreCluster(voters: 3)
    try cluster.elect(1)
    let read = cluster.read(1)
    let round = try #require(cluster.messages(from: 1, to: 2).last?.append?.round)
    let epoch = ReplicationEpoch(boot: Boot(counter: 1, random: 99))
    cluster.inject(
      .appendReply(AppendReply(.matched(1), epoch: epoch, round: round)), from: 2, to: 1,
      term: 1)
    #expect(round == 1 && cluster.readOutcome(1, read) == nil)
    guard case .protocolViolation(2, _)? = cluster.node(1).violations.last else {
      Issue.record("\(cluster.node(1).violations)")
      return
    }
  }

  @Test func invalidMessagesAreReportedAndIgnored() {
    let cluster = CoreCluster(logs: [[1, 2], [1, 2]])
    let bad: [(Message, Term)] = [
      (cluster.makeAppend(to: 1, after: LogPosition(term: 5, index: 1)), 3),
      (cluster.makeAppend(to: 1, after: LogPosition(term: 2, index: 2), terms: [1]), 3),
      (cluster.makeAppend(to: 1, after: LogPosition(term: 2, index: 2), terms: [4]), 3),
      (cluster.makeAppend(to: 1, after: LogPosition(term: 1, index: 0)), 3),
      (.vote(cluster.makeVoteRequest(to: 1, term: 4, last: LogPosition())), 3),
      (.vote(cluster.makeVoteRequest(to: 1, term: 3, last: LogPosition(term: 4, index: 1))), 3),
      (.preVote(cluster.makeVoteRequest(to: 1, term: 3, last: LogPosition())), 3),
      (cluster.makeAppend(to: 1), .max),
    ]
    for (message, term) in bad {
      let before = cluster.node(1).violations.count
      cluster.inject(message, from: 2, to: 1, term: term)
      #expect(cluster.node(1).violations.count == before + 1, "\(message)")
      guard case .protocolViolation(2, _)? = cluster.node(1).violations.last else {
        Issue.record("\(cluster.node(1).violations)")
        continue
      }
    }
    let codes = cluster.node(1).violations.compactMap {
      if case .protocolViolation(_, let violation) = $0 { violation.code } else { nil }
    }
    #expect(codes.suffix(5) == [.invalidEntries] + repeatElement(.invalidTerm, count: 4))
    #expect(
      cluster[1].hardState.term == 2 && cluster.node(1).terms == [1, 2] && cluster.inFlight.isEmpty)
  }
}
