import LogBuffers
import LogFormat
import LogIO
import LogRecovery
import LogStorage
import Raft
import RaftNode
import SimulatedIO
import Testing

/// Tests that a node detects corrupt segments and snapshots and repairs them while it runs.
@Suite struct NodeRepairTests {
  private let peer = Member(id: 2, incarnation: UID(high: 1, low: 2))
  private let fixture: SingleNodeFixture

  private static var options: NodeOptions {
    var options = NodeOptions()
    options.engine.segmentBytes = 32 << 10
    options.engine.initialSegmentBytes = 32 << 10
    options.engine.reserveBytes = 0
    options.raft.tailBytesMax = 1
    var policy = SnapshotPolicy.onRequest
    (policy.entriesKept, policy.bytesKept) = (0, 0)
    options.snapshots = policy
    options.scrubCycle = nil
    return options
  }

  /// Creates a follower with 20 single-entry batches spread over several segments.
  init() throws {
    fixture = try SingleNodeFixture(Self.options, peers: [peer])
    for index: LogIndex in 1...20 { try receiveEntry(index) }
    let count = try segments.count
    try #require(fixture.node.applied == 20 && count > 3)
  }

  private var epoch: ReplicationEpoch { ReplicationEpoch(boot: fixture.node.boot) }

  /// Delivers one committed entry from the leader.
  private func receiveEntry(_ index: LogIndex) throws {
    let batch = try batch(index)
    let previous = index == 1 ? LogPosition() : LogPosition(term: 1, index: index - 1)
    let request = AppendRequest(
      previous: previous,
      entries: LogSlice(index...index, term: 1, bytes: batch.bytes.count), commit: index,
      epoch: epoch, firstContactIndex: 20)
    fixture.deliver(.append(request), from: peer, term: 1, batches: [batch])
  }

  private func batch(_ index: LogIndex, term: Term = 1) throws -> Batch {
    var builder = BatchBuilder(group: fixture.node.group, firstIndex: index)
    builder.append(Bytes("entry \(index) of \(term)").span, kind: .data, term: term)
    return try Batch(builder.finish(.none).body)
  }

  private var segments: [String] {
    get throws { try fixture.disk.list().map(\.name).filter { $0.hasSuffix(".wal") } }
  }

  private var manifest: ManifestState {
    get throws { try #require(try DirectoryEvidence.collect(fixture.disk).manifest).state }
  }

  private func flipBit(_ name: String, at offset: Int) throws {
    try fixture.flipBit(name, at: offset)
  }

  /// The last message that the node sent, if it is a repair request.
  private var repairRequest: RepairRequest? {
    guard case .repair(let request)? = fixture.sent.last else { return nil }
    return request
  }

  private func replyToRepair(_ batches: [Batch], compacted: LogIndex = 0) throws {
    let first = try #require(repairRequest).first
    fixture.deliver(
      .repairReply(RepairReply(first: first, compacted: compacted)), from: peer, term: 1,
      batches: batches)
  }

  private func expectIntact() throws {
    for index: LogIndex in 1...20 {
      let found = try fixture.batches(from: index, through: index)
      let entries = try found.flatMap { try $0.batch.entries(in: index...index) }
      #expect(entries.map(\.payload) == [Bytes("entry \(index) of 1")])
    }
    let reportCount = fixture.corruptionReports.count
    fixture.step(.scrub)
    #expect(fixture.corruptionReports.count == reportCount && fixture.halt == nil)
  }

  /// Deletes both manifests and checks that an offline tool can recover all entries from the
  /// segments.
  private func expectRecoverableWithoutManifest() throws {
    fixture.step(.close)
    for name in ManifestHeader.names { try fixture.disk.remove(name) }
    let diagnosis = Diagnosis(try DirectoryEvidence.collect(fixture.disk, depth: .full))
    // Without a manifest, entries after the last one may have been lost.
    #expect(try RepairPlan.losses(of: diagnosis, in: fixture.disk).allSatisfy { $0.first > 20 })
  }

  /// The earlier scrub may already have passed the damage that the request is meant to find.
  @Test func scrubRequestRereadsSegmentThatIsBeingScrubbed() throws {
    var readCount = 0
    fixture.beforeScrub = { [unowned fixture] in
      readCount += 1
      if readCount == 1 { fixture.step(.scrub) }
    }
    fixture.step(.scrub)
    #expect(try readCount == segments.count + 1)
  }

  /// The offsets are in the payload, the batch header and the frame header.
  @Test(arguments: [4096 + 138, 4096 + 70, 4096 + 10])
  func corruptEntriesAreFetchedFromPeer(_ offset: Int) throws {
    let corruptFile = try segments[1]
    let first = try #require(SegmentName(corruptFile)?.firstIndex)
    try flipBit(corruptFile, at: offset)
    fixture.step(.scrub)
    #expect(
      fixture.corruptionReports.count == 1
        && repairRequest
          == RepairRequest(first: first, last: first, acceptsPartialBatch: offset == 4096 + 138)
    )
    try replyToRepair([try batch(first)])
    let names = try segments
    #expect(fixture.repairedFiles.count == 1 && !names.contains(corruptFile))
    try expectIntact()
  }

  /// The repair accepts only an entry with the expected term, because a peer may have a different,
  /// uncommitted entry at the same index.
  @Test func repairRejectsEntryWithDifferentTerm() throws {
    let first = try #require(SegmentName(try segments[1])?.firstIndex)
    try flipBit(try segments[1], at: 4096 + 138)
    fixture.step(.scrub)
    try replyToRepair([try batch(first, term: 2)])
    #expect(fixture.repairedFiles.isEmpty)
    fixture.advanceTime(.seconds(2))
    try replyToRepair([try batch(first)])
    #expect(fixture.repairedFiles.count == 1)
    try expectIntact()
  }

  /// The offsets are in the segment header, the footer and the page padding.
  @Test(arguments: [100, -10, 8191])
  func corruptionOutsideEntriesIsRepairedLocally(_ offset: Int) throws {
    try flipBit(try segments[1], at: offset)
    fixture.step(.scrub)
    #expect(
      fixture.corruptionReports.count == 1 && fixture.repairedFiles.count == 1
        && repairRequest == nil)
    try expectIntact()
  }

  @Test func missingSegmentIsRebuiltFromPeer() throws {
    let names = try segments
    let first = try #require(SegmentName(names[1])?.firstIndex)
    let last = try #require(SegmentName(names[2])?.firstIndex) - 1
    try fixture.disk.remove(names[1])
    fixture.step(.entryUnreadable(first, isRequired: true))
    #expect(repairRequest == RepairRequest(first: first, last: last))
    // The entries arrive in two replies.
    try replyToRepair([try batch(first)])
    try replyToRepair(try (first + 1...last).map { try batch($0) })
    #expect(fixture.repairedFiles.count == 1)
    try expectIntact()
  }

  @Test func corruptActiveSegmentIsRolledAndRepaired() throws {
    let active = try #require(try segments.last)
    let first = try #require(SegmentName(active)?.firstIndex)
    try flipBit(active, at: 4096 + 138)
    fixture.step(.scrub)
    #expect(repairRequest == RepairRequest(first: first, last: first, acceptsPartialBatch: true))
    try replyToRepair([try batch(first)])
    let names = try segments
    #expect(fixture.repairedFiles.count == 1 && !names.contains(active))
    try expectIntact()
  }

  /// No peer can supply the corrupt entries. The node has already applied them, so it takes a
  /// snapshot and compacts them too.
  @Test func corruptEntriesAreCompactedIfPeersCompactedThem() throws {
    let first = try #require(SegmentName(try segments[1])?.firstIndex)
    try flipBit(try segments[1], at: 4096 + 138)
    fixture.step(.scrub)
    try replyToRepair([], compacted: 20)
    #expect(fixture.snapshotRequestCount == 1)
    fixture.takeSnapshot(Bytes([1]), at: 20)
    for _ in 0..<3 {
      fixture.advanceTime(.seconds(2))
      if repairRequest != nil, fixture.node.firstIndex <= first {
        try replyToRepair([], compacted: 20)
      }
    }
    fixture.advanceTime(.seconds(2))
    #expect(fixture.node.firstIndex > first && fixture.halt == nil)
    let reportCount = fixture.corruptionReports.count
    fixture.step(.scrub)
    #expect(fixture.corruptionReports.count == reportCount)
  }

  @Test func entriesAfterPeersCompactedPrefixAreFetched() throws {
    let names = try segments
    let first = try #require(SegmentName(names[1])?.firstIndex)
    let last = try #require(SegmentName(names[2])?.firstIndex) - 1
    try fixture.disk.remove(names[1])
    fixture.step(.scrub)
    try replyToRepair([], compacted: first + 1)
    try #require(repairRequest == RepairRequest(first: first + 2, last: last))
    try replyToRepair(try (first + 2...last).map { try batch($0) })
    #expect(try fixture.batches(from: last, through: last).map(\.indices) == [last...last])
  }

  @Test func leaderYieldsForUnappliedEntryAfterAnotherLostEntry() throws {
    for index: LogIndex in 21...30 {
      fixture.appliesEntries = index < 24
      try receiveEntry(index)
    }
    let file = try #require(try segments.first { SegmentName($0)?.firstIndex == 21 })
    elect()
    deliver(.appendReply(AppendReply(.matched(31), epoch: peerEpoch)))
    for index in [21, 24] { try flipBit(file, at: 4096 * (index - 20) + 138) }
    fixture.step(.scrub)
    // An earlier gap gives no reason to yield, because this node has applied it.
    for index: LogIndex in [21, 24] {
      try #require(repairRequest?.first == index && fixture.node.roleKind == .leader)
      deliver(
        .repairReply(RepairReply(first: index, compacted: 0, corruptThrough: index, applied: 30)))
    }
    #expect(fixture.node.roleKind == .follower && fixture.sent.contains(.timeoutNow))
  }

  /// Recovery leaves an empty segment before its copy. The repaired copy starts later than both,
  /// because it omits the compacted entries.
  @Test func repairOfCopiedSegmentLeavesValidManifest() throws {
    for index: LogIndex in 21...22 { try receiveEntry(index) }
    for index: LogIndex in 21...22 { fixture.takeSnapshot(Bytes([1]), at: index) }
    try fixture.reopen()
    // The copy is then too large to be copied again, so the next recovery ends it.
    for index: LogIndex in 23...25 { try receiveEntry(index) }
    fixture.options.engine.segmentBytes = 28 << 10
    fixture.options.engine.initialSegmentBytes = 28 << 10
    try fixture.reopen()
    let (empty, copy) = try (manifest.segments[0], manifest.segments[1])
    try #require(empty.endsWithoutEntries && copy.firstIndex == 21 && copy.end?.index ?? 0 > 22)
    try #require(fixture.node.firstIndex == 22)
    let file = try fixture.disk.open(copy.fileName, .read)
    let bytes = try file.read(file.size(), at: 0).array
    let offset = bytes.indices.first { bytes[$0...].starts(with: "entry 22".utf8) }
    try flipBit(copy.fileName, at: try #require(offset))
    fixture.step(.entryUnreadable(22, isRequired: false))
    try replyToRepair([try batch(22)])
    #expect(fixture.repairedFiles == [copy.fileName])
    let diagnosis = Diagnosis(try DirectoryEvidence.collect(fixture.disk, depth: .full))
    #expect(diagnosis.isManifestCurrent && diagnosis.blockingFindings.isEmpty)
  }

  /// The node has not applied the corrupt entry, and the leader has compacted it. The node installs
  /// the leader's snapshot instead, and keeps its own entries after the snapshot's index.
  @Test func corruptUnappliedEntryIsReplacedByLeaderSnapshot() throws {
    fixture.appliesEntries = false
    for index: LogIndex in 21...40 { try receiveEntry(index) }
    let corruptFile = try #require(try segments.last { SegmentName($0)!.firstIndex <= 30 })
    let first = try #require(SegmentName(corruptFile)?.firstIndex)
    try #require(first > 21)
    try flipBit(corruptFile, at: 4096 + 138)
    fixture.step(.entryUnreadable(first, isRequired: true))
    try replyToRepair([], compacted: 35)
    // Once the node knows that it needs a snapshot, it rejects appends.
    try receiveEntry(41)
    #expect(lastAppendResult == .entryLost(first) && fixture.node.lastPosition.index == 40)
    let (info, file) = try fixture.makeSnapshotFile(
      at: SnapshotName(index: 35, term: 1), Bytes([1]))
    let chunk = FileChunk(
      file: .snapshot(info), offset: 0, bytes: file.count, epoch: epoch, firstContactIndex: 20)
    fixture.deliver(.chunk(chunk), from: peer, term: 1, chunk: file)
    #expect(
      fixture.node.applied == 35 && fixture.node.firstIndex == 36 && fixture.node.commitIndex == 40)
    try receiveEntry(41)
    #expect(lastAppendResult == .matched(41) && fixture.halt == nil)
    fixture.advanceTime(.seconds(2))
    #expect(fixture.repairedFiles == [corruptFile])
  }

  /// The node ignores a delayed snapshot that arrives after the node has caught up.
  @Test func snapshotBelowCommitIndexIsIgnored() throws {
    let (info, file) = try fixture.makeSnapshotFile(
      at: SnapshotName(index: 10, term: 1), Bytes([1]))
    let chunk = FileChunk(
      file: .snapshot(info), offset: 0, bytes: file.count, epoch: epoch, firstContactIndex: 20)
    fixture.deliver(.chunk(chunk), from: peer, term: 1, chunk: file)
    #expect(lastAppendResult == .matched(20) && fixture.node.firstIndex == 1)
    #expect(try snapshots == ["snapshot-0-0"])
  }

  private var lastAppendResult: AppendReply.Result? {
    fixture.sent.compactMap { if case .appendReply(let reply) = $0 { reply.result } else { nil } }
      .last
  }

  /// A node without peers cannot repair a corrupt entry. It keeps running until the state machine
  /// needs that entry.
  @Test func singleNodeHaltsOnlyWhenCorruptEntryIsRequired() throws {
    let single = try SingleNodeFixture(Self.options)
    for i in 0..<20 as Range<UInt8> { _ = single.propose([Bytes([i])]) }
    let names = try single.disk.list().map(\.name).filter { $0.hasSuffix(".wal") }
    let first = try #require(SegmentName(names[1])?.firstIndex)
    // A spurious read failure is harmless, because the scrub finds the entry intact.
    single.step(.entryUnreadable(first, isRequired: true))
    #expect(single.halt == nil && single.corruptionReports.isEmpty)
    try single.flipBit(names[1], at: 4096 + 138)
    single.step(.scrub)
    #expect(
      single.halt == nil && single.corruptionReports.count == 1
        && !single.node.isScrubRequested)
    single.step(.entryUnreadable(first, isRequired: true))
    single.advanceTime(.seconds(2))
    guard case .corrupt(let reason)? = single.halt else {
      Issue.record("\(String(describing: single.halt))")
      return
    }
    #expect(reason.contains(names[1]))
  }

  /// A rebuilt segment is newer than the segments that follow it in the log. An offline repair
  /// without a manifest must not conclude that those segments are obsolete.
  @Test func rebuiltSegmentIsRecoverableWithoutManifest() throws {
    let first = try #require(SegmentName(try segments[1])?.firstIndex)
    try flipBit(try segments[1], at: 4096 + 138)
    fixture.step(.scrub)
    try replyToRepair([try batch(first)])
    try expectRecoverableWithoutManifest()
  }

  @Test func adjacentRebuiltSegmentsAreRecoverableWithoutManifest() throws {
    for name in try segments[1...2] {
      let first = try #require(SegmentName(name)?.firstIndex)
      try flipBit(name, at: 4096 + 138)
      fixture.step(.scrub)
      try replyToRepair([try batch(first)])
    }
    #expect(fixture.repairedFiles.count == 2)
    try expectIntact()
    try expectRecoverableWithoutManifest()
  }

  /// The first replacement file is corrupted on disk, so the node must keep the original and retry.
  @Test func rebuiltSegmentIsVerifiedBeforeReplacingOriginal() throws {
    let name = try segments[1]
    try flipBit(name, at: 100)
    var corrupted: [String] = []
    fixture.beforeScrub = { [fixture = self.fixture] in
      let replacement = try fixture.disk.list().map(\.name).first { $0.hasSuffix(".tmp") }
      guard corrupted.isEmpty, let replacement else { return }
      corrupted.append(replacement)
      try fixture.flipBit(replacement, at: 4096 + 138)
    }
    fixture.step(.scrub)
    #expect(corrupted.count == 1 && fixture.repairedFiles.isEmpty)
    #expect(try segments.contains(name))
    fixture.advanceTime(.seconds(2))
    #expect(fixture.repairedFiles == [name])
    try expectIntact()
  }

  @Test func corruptSegmentIsQuarantined() throws {
    let name = try segments[1]
    try flipBit(name, at: 100)
    fixture.step(.scrub)
    let kept = (1..<100).filter { edit in
      (try? fixture.disk.open("quarantine/\(name).before-edit-\(edit)", .read)) != nil
    }
    #expect(kept.count == 1)
  }

  /// The node repairs a corrupt snapshot by taking a new snapshot. It needs no peer, because the
  /// state machine still has the data.
  @Test func corruptSnapshotIsReplacedByNewSnapshot() throws {
    fixture.takeSnapshot(Bytes([1, 2, 3]), at: 20)
    let name = try #require(try fixture.disk.list().compactMap { SnapshotName($0.name) }.max())
      .description
    try flipBit(name, at: -40)
    let captures = fixture.snapshotRequestCount
    fixture.step(.scrub)
    #expect(
      fixture.corruptionReports.count == 1 && fixture.snapshotRequestCount == captures + 1
        && fixture.repairedFiles.isEmpty)
    fixture.takeSnapshot(Bytes([1, 2, 3]), at: 20)
    #expect(fixture.repairedFiles == [name] && !fixture.node.isScrubRequested)
    fixture.step(.scrub)
    #expect(fixture.corruptionReports.count == 1)
  }

  /// The log grows during the repair, so the new snapshot does not overwrite the corrupt file. The
  /// node must remove that file and keep the older, intact snapshot as its fallback.
  @Test func corruptSnapshotIsNotKeptAsFallback() throws {
    fixture.takeSnapshot(Bytes([1]), at: 20)
    for index: LogIndex in 21...24 { try receiveEntry(index) }
    fixture.takeSnapshot(Bytes([2]), at: 24)
    try flipBit("snapshot-24-1", at: -40)
    fixture.step(.scrub)
    for index: LogIndex in 25...28 { try receiveEntry(index) }
    fixture.takeSnapshot(Bytes([3]), at: 28)
    #expect(fixture.repairedFiles == ["snapshot-24-1"])
    #expect(try snapshots == ["snapshot-20-1", "snapshot-28-1"])
    try flipBit("snapshot-28-1", at: -40)
    try fixture.reopen()
    #expect(fixture.node.snapshotIndex == 20 && fixture.node.lastPosition.index == 28)
  }

  /// If the newest snapshot is corrupt, recovery needs the previous snapshot and all entries after
  /// it. The node must keep those entries even if the disk is full.
  @Test func fullDiskDoesNotCompactThroughCorruptSnapshot() throws {
    for index: LogIndex in [10, 20] { fixture.takeSnapshot(Bytes([1]), at: index) }
    try flipBit("snapshot-20-1", at: -40)
    fixture.step(.scrub)
    fixture.disk.capacity = 0
    for index: LogIndex in 21...40 where !fixture.didReportDiskFull { try receiveEntry(index) }
    try #require(fixture.didReportDiskFull)
    fixture.disk.capacity = nil
    fixture.advanceTime(.seconds(1))
    try fixture.reopen()
    #expect(fixture.node.snapshotIndex == 10 && fixture.node.lastPosition.index >= 20)
  }

  private var snapshots: [String] {
    get throws {
      try fixture.disk.list().map(\.name).filter { SnapshotName($0) != nil }.sorted()
    }
  }

  /// The leader scrubs its snapshot when a follower declines the file. If the scrub finds
  /// corruption, the leader sends no more chunks until it has a new snapshot.
  @Test func leaderScrubsSnapshotDeclinedByFollower() throws {
    for index: LogIndex in [10, 20] { fixture.takeSnapshot(Bytes([1, 2, 3]), at: index) }
    let file = try SnapshotFile("snapshot-20-1", group: fixture.node.group, in: fixture.disk)
    try becomeLeader()
    try #require(sentChunkCount == 1)
    let decline = Message.chunkReply(
      FileChunkReply(uid: file.info.uid, received: nil, epoch: peerEpoch))
    deliver(decline)
    #expect(fixture.corruptionReports.isEmpty)
    try flipBit("snapshot-20-1", at: -40)
    deliver(decline)
    #expect(fixture.corruptionReports.count == 1)
    let sent = sentChunkCount
    // Keep the peer responsive so that the leader does not step down.
    func tick() {
      fixture.fireTimer()
      deliver(.appendReply(AppendReply(.busy, epoch: peerEpoch)))
    }
    for _ in 0..<100 { tick() }
    #expect(sentChunkCount == sent)
    fixture.takeSnapshot(Bytes([1, 2, 3]), at: 20)
    for _ in 0..<100 where sentChunkCount == sent { tick() }
    #expect(sentChunkCount > sent)
  }

  private var peerEpoch: ReplicationEpoch { ReplicationEpoch(boot: Boot(counter: 1, random: 7)) }

  private func deliver(_ message: Message) {
    fixture.deliver(message, from: peer, term: fixture.node.term)
  }

  private var sentChunkCount: Int {
    fixture.sent.count { if case .chunk = $0 { true } else { false } }
  }

  private func elect() {
    for _ in 0..<1000 where fixture.node.roleKind != .leader {
      switch fixture.sent.last {
      case .preVote(let request):
        deliver(.preVoteReply(VoteReply(term: request.term, isGranted: true)))
      case .vote(let request): deliver(.voteReply(VoteReply(term: request.term, isGranted: true)))
      default: fixture.fireTimer()
      }
    }
    deliver(.appendReply(AppendReply(.bootMismatch, epoch: peerEpoch)))
  }

  /// Elects the node, then replies as a follower with an empty log so that the node sends a
  /// snapshot.
  private func becomeLeader() throws {
    elect()
    for previous: LogIndex in [20, 10] {
      let result = AppendReply.Result.rejected(previous: previous, hint: LogPosition())
      deliver(.appendReply(AppendReply(result, epoch: peerEpoch)))
    }
  }

  @Test func repairReplyHasOnlyTheRequestedEntries() throws {
    elect()
    _ = fixture.propose(Array(repeating: Bytes("entry"), count: 10))
    let last = fixture.node.lastPosition.index
    for range in [last - 5...last - 4, last - 2...last] {
      deliver(.repair(RepairRequest(first: range.lowerBound, last: range.upperBound)))
      #expect(fixture.lastBatches.map(\.header.indices) == [range])
    }
  }

  @Test func nodeRepliesToRepairRequests() throws {
    fixture.deliver(.repair(RepairRequest(first: 3, last: 5)), from: peer, term: 1)
    guard case .repairReply(let reply)? = fixture.sent.last else {
      Issue.record("expected a repair reply")
      return
    }
    let applied = fixture.node.status.applied
    #expect(reply == RepairReply(first: 3, compacted: 0, term: 1, applied: applied))
    fixture.deliver(.repair(RepairRequest(first: 21, last: 25)), from: peer, term: 1)
    #expect(
      fixture.sent.last == .repairReply(RepairReply(first: 21, compacted: 0, applied: applied)))
  }

  @Test func unlistedPeerIsAnsweredOnlyWithoutALeader() throws {
    let unlisted = Member(id: 9, incarnation: UID(high: 9, low: 9))
    func isAnswered() -> Bool {
      fixture.deliver(.repair(RepairRequest(first: 3, last: 5)), from: unlisted, term: 1)
      if case .repairReply? = fixture.sent.last { return true }
      return false
    }
    #expect(!isAnswered())
    fixture.fireTimer()
    fixture.advanceTime(.seconds(2))
    #expect(isAnswered())
  }

  /// A node serves repair requests from a leader that is no longer in its configuration. That
  /// leader keeps its role until its removal commits (Raft dissertation 4.2.2), and may first have
  /// to repair an entry.
  @Test func nodeRepliesToRepairRequestFromRemovedLeader() throws {
    var builder = BatchBuilder(group: fixture.node.group, firstIndex: 21)
    let members = fixture.node.status.configuration.configuration.members
    let remaining = try Configuration(members.filter { $0.id != peer.id })
    builder.append(remaining.encoded.span, kind: .configuration, term: 1)
    let change = try Batch(builder.finish(.none).body)
    let request = AppendRequest(
      previous: LogPosition(term: 1, index: 20),
      entries: LogSlice(
        21...21, term: 1, bytes: change.bytes.count,
        configurations: [ConfigurationEntry(index: 21, configuration: remaining)]),
      commit: 20, epoch: epoch, firstContactIndex: 21)
    fixture.deliver(.append(request), from: peer, term: 1, batches: [change])
    #expect(fixture.node.status.configuration.configuration == remaining)
    // Until the removal commits, this node can also repair its own entries from the leader.
    let isSoleMember = fixture.node.isSoleMember
    #expect(!isSoleMember)
    fixture.deliver(.repair(RepairRequest(first: 3, last: 5)), from: peer, term: 1)
    let reply = RepairReply(first: 3, compacted: 0, term: 1, applied: fixture.node.status.applied)
    #expect(fixture.sent.last == .repairReply(reply))
  }
}
