import LogBuffers
import LogFormat
import LogIO
import LogRecovery
import LogStorage
import Raft
import RaftNode
import SimulatedIO
import Testing

/// Tests storage behavior of `Node` that the cluster simulation does not check directly.
@Suite struct NodeTests {
  /// A proposal is written as one batch even if it exceeds `batchBytesMax`. Proposals must be
  /// atomic, and a power loss could preserve only some of several batches.
  @Test func proposalIsWrittenAsOneBatch() throws {
    var options = NodeOptions()
    options.engine.batchBytesMax = 4096
    let fixture = try SingleNodeFixture(options)
    let payloads = (0..<4).map { Bytes([UInt8](repeating: $0, count: 3000)) }
    #expect(fixture.propose(payloads) == .done(LogPosition(term: 1, index: 5)))
    let batches = try fixture.batches(from: 2, through: 5)
    #expect(batches.map(\.indices) == [2...5])
    #expect(try batches[0].batch.entries().map(\.payload) == payloads)
  }

  @Test func oversizedOrEmptyProposalIsRejected() throws {
    let fixture = try SingleNodeFixture()
    let many = [Bytes](repeating: Bytes(), count: Layout.batchEntriesMax + 1)
    #expect(
      fixture.propose(many)
        == .rejected(.tooManyEntries(entries: many.count, limit: Layout.batchEntriesMax)))
    let large = Bytes([UInt8](repeating: 0, count: (4 << 20) + 1))
    #expect(
      fixture.propose([large]) == .rejected(.tooLarge(bytes: large.count, limit: large.count - 1)))
    let largestEntry = Bytes([UInt8](repeating: 0, count: 4 << 20))
    guard
      case .rejected(.tooLarge(_, Layout.entryBytesMax))? = fixture.propose(
        [Bytes](repeating: largestEntry, count: 17))
    else {
      Issue.record("expected a proposal larger than one batch to be rejected")
      return
    }
    #expect(fixture.propose([]) == .rejected(.malformed))
    #expect(fixture.node.lastPosition.index == 1)
  }

  /// After a failed sync, the node halts and writes nothing more, not even the record of a clean
  /// shutdown. The kernel may have dropped the dirty pages, yet a later sync would report success.
  @Test func snapshotSyncFailureStopsAllWrites() throws {
    let fixture = try SingleNodeFixture()
    _ = fixture.propose([Bytes("an entry")])
    fixture.disk.failNextSync()
    fixture.takeSnapshot(Bytes("a state"), at: 2)
    guard case .storage? = fixture.halt else {
      Issue.record("expected a storage halt, got \(String(describing: fixture.halt))")
      return
    }
    let jobs = fixture.jobCount
    fixture.step(.close)
    #expect(fixture.isClosed && fixture.jobCount == jobs)
    let evidence = try DirectoryEvidence.collect(fixture.disk)
    #expect(evidence.manifest?.state.isClosed == false)
  }

  @Test func stateMachineFailureHaltsNode() throws {
    let fixture = try SingleNodeFixture()
    fixture.step(.stateMachineFailed("no such key"))
    #expect(fixture.halt == .stateMachine("no such key"))
    #expect(fixture.propose([Bytes("late")]) == .rejected(.halted(.stateMachine("no such key"))))
    // The log is intact, so it still closes cleanly.
    fixture.step(.close)
    #expect(fixture.isClosed)
    #expect(try DirectoryEvidence.collect(fixture.disk).manifest?.state.isClosed == true)
  }

  /// If a peer has seen the node in a term above its stored term, the node has lost its hard state.
  /// It halts, because it could otherwise vote twice in one term.
  @Test func nodeHaltsIfPeerObservedHigherTerm() throws {
    let fixture = try SingleNodeFixture()
    fixture.step(.peerObservedTerm(1))
    #expect(fixture.halt == nil)
    fixture.autoCompletes = false
    fixture.step(.peerObservedTerm(2))
    #expect(fixture.node.roleKind == .halted)
    #expect(fixture.halt == nil, "the driver must not stop before the loss record is durable")
    fixture.autoCompletes = true
    fixture.runPendingJobs()
    #expect(fixture.halt == .voteLost(observed: 2, stored: 1))
    #expect(fixture.node.durableLossRecord == LossRecord(term: 2, upperBound: nil))
  }

  @Test func rolledBackSoleVoterHaltsAfterSavingLossRecord() throws {
    let fixture = try SingleNodeFixture()
    fixture.autoCompletes = false
    fixture.step(.peerObservedRollback(2))
    #expect(fixture.node.roleKind == .halted && fixture.halt == nil)
    fixture.autoCompletes = true
    fixture.runPendingJobs()
    #expect(fixture.halt?.isRestartable == false)
    #expect(fixture.node.durableLossRecord == LossRecord(term: 1, upperBound: nil))
  }

  /// With both vote files corrupt, the node knows neither its vote nor its loss record. It cannot
  /// safely rejoin the cluster, so it refuses to open.
  @Test func openFailsIfBothVoteFilesAreCorrupt() throws {
    let fixture = try SingleNodeFixture()
    _ = fixture.propose([Bytes("an entry")])
    fixture.step(.close)
    for name in VoteFile.names { try fixture.flipBit(name, at: 20) }
    let error = #expect(throws: LogError.self) { try fixture.reopen() }
    #expect(error?.message.contains("recover-quorum") ?? false)
    // Quorum recovery can still use the entire log for a new cluster.
    #expect(try QuorumRecovery(from: fixture.disk).last == LogPosition(term: 1, index: 2))
  }

  @Test func proposalFencedToAnotherTermIsRejected() throws {
    let fixture = try SingleNodeFixture()
    #expect(fixture.propose([Bytes("late")], fence: 7) == .rejected(.fenced(current: 1)))
    #expect(fixture.propose([Bytes("in time")], fence: 1) == .done(LogPosition(term: 1, index: 2)))
  }

  /// A node rejects the `interval` sync mode, because Raft requires entries to be durable before
  /// they are acknowledged.
  @Test func intervalSyncModeIsRejected() {
    var options = NodeOptions()
    options.engine.syncMode = .interval(.seconds(1))
    let error = #expect(throws: LogError.self) { _ = try SingleNodeFixture(options) }
    #expect(error?.code == .invalidOptions)
  }

  /// Recovery finds a configuration entry among megabytes of other entries. A node that missed the
  /// entry would use the wrong quorum and could lose committed entries.
  @Test func recoveryFindsConfigurationAmongLargeEntries() throws {
    var options = NodeOptions()
    options.engine.compression = .none
    let fixture = try SingleNodeFixture(options)
    let megabyte = Bytes([UInt8](repeating: 7, count: 1 << 20))
    for _ in 0..<5 { _ = fixture.propose([megabyte]) }
    let learner = Member(id: 2, incarnation: UID(high: 1, low: 2))
    fixture.step(.changeMembers(RequestID(rawValue: 100), .change([.learner(learner)])))
    #expect(fixture.outcomes[RequestID(rawValue: 100)] == .done(LogPosition(term: 1, index: 7)))
    _ = fixture.propose([megabyte])
    fixture.step(.close)
    try fixture.reopen()
    #expect(fixture.node.status.configuration.index == 7)
    #expect(fixture.node.status.configuration.configuration.members.map(\.id) == [1, 2])
  }

  /// Returns a fixture with 1 MiB segments, and a payload that fits into a segment five times.
  private static func makeFixtureWithSmallSegments() throws -> (SingleNodeFixture, payload: Bytes) {
    var options = NodeOptions()
    options.engine.compression = .none
    options.engine.segmentBytes = 1 << 20
    options.engine.initialSegmentBytes = 1 << 20
    return (try SingleNodeFixture(options), Bytes([UInt8](repeating: 7, count: 200 << 10)))
  }

  /// Entries that a snapshot covers are normally retained for lagging followers. If the disk is
  /// full, the node compacts them to make space for new writes.
  @Test func fullDiskCompactsEntriesCoveredBySnapshot() throws {
    let (fixture, payload) = try Self.makeFixtureWithSmallSegments()
    for _ in 0..<20 { _ = fixture.propose([payload]) }
    fixture.takeSnapshot(Bytes("a state"), at: fixture.node.commitIndex)
    #expect(fixture.node.firstIndex == 1, "entries must be retained while there is space")
    fixture.disk.capacity = 6 << 20
    var blocked = 0
    for _ in 0..<40 {
      if fixture.propose([payload]) != nil { continue }
      blocked += 1
      fixture.advanceTime(.seconds(1))
    }
    try #require(fixture.didReportDiskFull && blocked > 0, "the disk was never full")
    #expect(fixture.halt == nil && fixture.node.firstIndex > 1)
  }

  /// Entries that are waiting for disk space can be read from memory, so that the leader can still
  /// replicate them. The cluster simulation found that followers stalled permanently if such a read
  /// returned nothing.
  @Test func unwrittenEntriesAreReadFromMemoryWhenDiskIsFull() throws {
    let (fixture, payload) = try Self.makeFixtureWithSmallSegments()
    fixture.disk.capacity = 4 << 20
    for _ in 0..<40 where !fixture.didReportDiskFull { _ = fixture.propose([payload]) }
    let last = fixture.node.lastPosition.index
    try #require(
      fixture.didReportDiskFull && fixture.node.durableIndex < last, "the disk was never full")
    #expect(try fixture.batches(from: last, through: last).map(\.indices) == [last...last])
  }

  /// A follower ignores the rejection of a forwarded proposal if the sender has an unexpected
  /// incarnation. The leader may have appended the proposal, lost its disk, and then rejected a
  /// duplicate of the message, so the entry can still commit.
  ///
  /// A success reply is accepted from any incarnation, because it may come from a new leader that
  /// is not yet in the follower's configuration.
  @Test func proposalRejectionFromOtherIncarnationIsIgnored() throws {
    let leader = Member(id: 2, incarnation: UID(high: 1, low: 2))
    let fixture = try SingleNodeFixture(peers: [leader])
    let epoch = ReplicationEpoch(boot: fixture.node.boot)
    let heartbeat = AppendRequest(previous: LogPosition(), commit: 0, epoch: epoch)
    fixture.deliver(.append(heartbeat), from: leader, term: 1)
    #expect(fixture.propose([Bytes("an entry")]) == nil)
    guard case .propose(let request)? = fixture.sent.last else {
      Issue.record("the proposal was not forwarded")
      return
    }
    func deliverReply(_ outcome: RequestOutcome, from member: Member) -> RequestOutcome? {
      let id = request.proposal.id
      let reply = ProposeReply(id: id, boot: request.boot, outcome: outcome)
      fixture.deliver(.proposeReply(reply), from: member, term: 1)
      return fixture.outcomes[id]
    }
    let wiped = Member(id: 2, incarnation: UID(high: 1, low: 3))
    #expect(deliverReply(.rejected(.notLeader(hint: nil)), from: wiped) == nil)
    let position = LogPosition(term: 1, index: 7)
    #expect(deliverReply(.done(position), from: wiped) == .done(position))
  }

  /// If the newest snapshot is corrupt or unreadable, recovery quarantines it and uses the previous
  /// snapshot.
  @Test(arguments: [true, false])
  func recoveryFallsBackToOlderSnapshot(_ isReadable: Bool) throws {
    var options = NodeOptions()
    options.snapshots = SnapshotPolicy()
    options.snapshots?.entriesKept = 0
    let fixture = try SingleNodeFixture(options)
    for index in 2...4 as ClosedRange<LogIndex> {
      _ = fixture.propose([Bytes("entry \(index)")])
      fixture.takeSnapshot(Bytes("a state"), at: index)
    }
    let names = try fixture.disk.list().map(\.name).filter { $0.hasPrefix("snapshot-") }
    #expect(names.sorted() == ["snapshot-3-1", "snapshot-4-1"])
    #expect(fixture.node.firstIndex == 4, "the log must start right after the older snapshot")
    fixture.step(.close)
    if isReadable {
      try fixture.disk.open("snapshot-4-1", .update).write(Bytes([0xFF]), at: 30)
    } else {
      fixture.disk.faults = [.unreadable(file: "snapshot-4-1", sector: 0)]
    }
    try fixture.reopen()
    #expect(fixture.node.lastPosition.index == 4 && fixture.node.status.halt == nil)
    #expect(fixture.node.snapshotIndex == 3)
    #expect((try? fixture.disk.open("quarantine/snapshot-4-1", .read)) != nil, "not quarantined")
  }

  /// The node requests a snapshot once the log has grown by `logBytes` or by the size of the last
  /// snapshot, whichever is larger.
  @Test func snapshotIsRequestedWhenLogHasGrown() throws {
    var options = NodeOptions()
    options.engine.compression = .none
    options.snapshots = SnapshotPolicy()
    options.snapshots?.logBytes = 1 << 20
    let fixture = try SingleNodeFixture(options)
    let payload = Bytes([UInt8](repeating: 7, count: 100 << 10))
    func grow(_ count: Int) { for _ in 0..<count { _ = fixture.propose([payload]) } }
    grow(9)
    #expect(fixture.snapshotRequestCount == 0)
    grow(9)
    #expect(fixture.snapshotRequestCount == 1)
    // The request produced no snapshot, so the node repeats it after the retry interval.
    fixture.advanceTime(.seconds(11))
    grow(1)
    #expect(fixture.snapshotRequestCount == 2)
    var random = SplitMix64(seed: 1)
    let state = (0..<3 << 20 / 8).map { _ in random.next() }
    fixture.takeSnapshot(
      Bytes(
        state.flatMap { number in (0..<8).map { UInt8(truncatingIfNeeded: number >> ($0 * 8)) } }),
      at: fixture.node.commitIndex)
    grow(20)
    #expect(fixture.snapshotRequestCount == 2)
    grow(20)
    #expect(fixture.snapshotRequestCount == 3)
  }

  private func optionsWithQuota() -> NodeOptions {
    var options = NodeOptions()
    options.engine.segmentBytes = 64 << 10
    options.engine.initialSegmentBytes = 16 << 10
    options.engine.reserveBytes = 16 << 10
    options.engine.bytesMax = 2 << 20
    options.snapshots = SnapshotPolicy()
    return options
  }

  /// Even a small write occupies a whole page. The snapshot schedule must count that space, or the
  /// log would reach its quota before a snapshot is due.
  @Test func smallWritesTriggerSnapshotsBeforeQuotaIsReached() throws {
    let fixture = try SingleNodeFixture(optionsWithQuota())
    for i in 0..<2000 {
      let captures = fixture.snapshotRequestCount
      let outcome = fixture.propose([Bytes("small")])
      guard case .done? = outcome else {
        Issue.record("write \(i) was not committed: \(String(describing: outcome))")
        return
      }
      if fixture.snapshotRequestCount > captures {
        fixture.takeSnapshot(Bytes("state"), at: fixture.node.commitIndex)
      }
    }
    #expect(fixture.snapshotRequestCount > 1 && !fixture.didReportDiskFull)
  }

  /// A log at its quota cannot grow, so snapshot requests must not depend on further appends.
  @Test func logAtQuotaKeepsRequestingSnapshots() throws {
    let fixture = try SingleNodeFixture(optionsWithQuota())
    let waits = (0..<2000).contains { _ in
      fixture.propose([Bytes("small")]) == .rejected(.reclaimingSpace)
    }
    try #require(waits, "the log never reached its quota")
    let captures = fixture.snapshotRequestCount
    for _ in 0..<4 { fixture.advanceTime(.seconds(6)) }
    try #require(fixture.snapshotRequestCount > captures)
    fixture.takeSnapshot(Bytes("state"), at: fixture.node.commitIndex)
    fixture.advanceTime(.seconds(1))
    guard case .done? = fixture.propose([Bytes("small")]) else {
      Issue.record("writes did not resume after the snapshot")
      return
    }
  }

  /// A read returns exactly the requested range, because later entries in the same batch may be
  /// uncommitted and must not reach the state machine. The first pass reads from memory and the
  /// second from disk.
  @Test func readReturnsOnlyRequestedRange() throws {
    let fixture = try SingleNodeFixture()
    for count in [1, 7, 3] { _ = fixture.propose((0..<count).map { Bytes("entry \($0)") }) }
    let last = fixture.node.lastPosition.index
    for _ in 0..<2 {
      for first in 1...last {
        for end in first...last {
          let found = try fixture.batches(from: first, through: end)
          #expect(found.first?.indices.lowerBound == first && found.last?.indices.upperBound == end)
        }
      }
      try fixture.reopen()
    }
  }
}
