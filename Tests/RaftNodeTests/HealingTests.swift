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
@Suite struct HealingTests {
  private let peer = Member(id: 2, incarnation: UID(high: 1, low: 2))
  private let lone: SingleNodeFixture

  private static var options: NodeOptions {
    var options = NodeOptions()
    options.engine.segmentBytes = 32 << 10
    options.engine.initialSegmentBytes = 32 << 10
    options.engine.reserveBytes = 0
    options.engine.tailCacheBytesMax = 0
    options.raft.tailBytesMax = 1
    var policy = SnapshotPolicy.onRequest
    (policy.entriesKept, policy.bytesKept) = (0, 0)
    options.snapshots = policy
    options.scrubCycle = nil
    return options
  }

  /// Creates a follower with 20 single-entry batches spread over several segments.
  init() throws {
    lone = try SingleNodeFixture(Self.options, peers: [peer])
    for index: LogIndex in 1...20 { try receive(index) }
    let count = try segments.count
    try #require(lone.node.applied == 20 && count > 3)
  }

  private var session: ReplicationEpoch { ReplicationEpoch(boot: lone.node.boot) }

  /// Delivers one committed entry from the leader.
  private func receive(_ index: LogIndex) throws {
    let batch = try batch(index)
    let previous = index == 1 ? LogPosition() : LogPosition(term: 1, index: index - 1)
    let request = AppendRequest(
      previous: previous,
      entries: LogSlice(index...index, term: 1, bytes: batch.bytes.count), commit: index,
      epoch: session, firstContactIndex: 20)
    lone.hear(.append(request), from: peer, term: 1, batches: [batch])
  }

  private func batch(_ index: LogIndex, term: Term = 1) throws -> Batch {
    var builder = BatchBuilder(group: lone.node.group, firstIndex: index)
    builder.append(Bytes("entry \(index) of \(term)").span, kind: .data, term: term)
    return try Batch(builder.finish(.none).body)
  }

  private var segments: [String] {
    get throws { try lone.disk.list().map(\.name).filter { $0.hasSuffix(".wal") } }
  }

  private func flip(_ name: String, at offset: Int) throws { try lone.flip(name, at: offset) }

  /// The last message that the node sent, if it is a repair request.
  private var lookedUp: RepairRequest? {
    guard case .repair(let request)? = lone.sent.last else { return nil }
    return request
  }

  private func answer(_ batches: [Batch], compacted: LogIndex = 0) throws {
    let first = try #require(lookedUp).first
    lone.hear(
      .repairReply(RepairReply(first: first, compacted: compacted)), from: peer, term: 1,
      batches: batches)
  }

  private func expectWhole() throws {
    for index: LogIndex in 1...20 {
      let found = try lone.batches(from: index, through: index)
      let entries = try found.flatMap { try $0.batch.entries(in: index...index) }
      #expect(entries.map(\.payload) == [Bytes("entry \(index) of 1")])
    }
    let reportCount = lone.damages.count
    lone.step(.scrub)
    #expect(lone.damages.count == reportCount && lone.halt == nil)
  }

  /// Deletes both manifests and checks that an offline repair can recover all entries from the
  /// segments.
  private func expectWholeWithoutManifest() throws {
    lone.step(.close)
    for name in ManifestHeader.names { try lone.disk.remove(name) }
    let diagnosis = Diagnosis(try DirectoryEvidence.collect(lone.disk, depth: .full))
    var random = SplitMix64(seed: 1)
    let plan = try RepairPlan.make(
      for: diagnosis, in: lone.disk, accepting: [], keep: .before, using: &random)
    // Without a manifest, the repair cannot rule out that entries after the last one were lost.
    #expect(plan.losses.allSatisfy { $0.first > 20 })
  }

  /// The offsets are in the payload, the entry table and the frame header.
  @Test(arguments: [4096 + 130, 4096 + 70, 4096 + 10])
  func corruptEntriesAreFetchedFromPeer(_ offset: Int) throws {
    let corruptFile = try segments[1]
    let first = try #require(SegmentName(corruptFile)?.firstIndex)
    try flip(corruptFile, at: offset)
    lone.step(.scrub)
    #expect(lone.damages.count == 1 && lookedUp == RepairRequest(first: first, last: first))
    try answer([try batch(first)])
    let names = try segments
    #expect(lone.healed.count == 1 && !names.contains(corruptFile))
    try expectWhole()
  }

  /// A peer may have a different, uncommitted entry at the same index.
  @Test func repairRejectsEntryWithDifferentTerm() throws {
    let first = try #require(SegmentName(try segments[1])?.firstIndex)
    try flip(try segments[1], at: 4096 + 130)
    lone.step(.scrub)
    try answer([try batch(first, term: 2)])
    #expect(lone.healed.isEmpty)
    lone.pass(.seconds(2))
    try answer([try batch(first)])
    #expect(lone.healed.count == 1)
    try expectWhole()
  }

  /// The offsets are in the segment header, the footer and the page padding.
  @Test(arguments: [100, -10, 8191])
  func corruptionOutsideEntriesIsRepairedLocally(_ offset: Int) throws {
    try flip(try segments[1], at: offset)
    lone.step(.scrub)
    #expect(lone.damages.count == 1 && lone.healed.count == 1 && lookedUp == nil)
    try expectWhole()
  }

  @Test func missingSegmentIsRebuiltFromPeer() throws {
    let names = try segments
    let first = try #require(SegmentName(names[1])?.firstIndex)
    let last = try #require(SegmentName(names[2])?.firstIndex) - 1
    try lone.disk.remove(names[1])
    lone.step(.entryUnreadable(first, isRequired: true))
    #expect(lookedUp == RepairRequest(first: first, last: last))
    // The entries arrive in two replies.
    try answer([try batch(first)])
    try answer(try (first + 1...last).map { try batch($0) })
    #expect(lone.healed.count == 1)
    try expectWhole()
  }

  @Test func corruptActiveSegmentIsRolledAndRepaired() throws {
    let active = try #require(try segments.last)
    let first = try #require(SegmentName(active)?.firstIndex)
    try flip(active, at: 4096 + 130)
    lone.step(.scrub)
    #expect(lookedUp == RepairRequest(first: first, last: first))
    try answer([try batch(first)])
    let names = try segments
    #expect(lone.healed.count == 1 && !names.contains(active))
    try expectWhole()
  }

  /// No peer can supply the entries, but the node has applied them and can take its own snapshot.
  @Test func corruptEntriesAreCompactedIfPeersCompactedThem() throws {
    let first = try #require(SegmentName(try segments[1])?.firstIndex)
    try flip(try segments[1], at: 4096 + 130)
    lone.step(.scrub)
    try answer([], compacted: 20)
    #expect(lone.captures == 1)
    lone.capture(Bytes([1]), at: 20)
    for _ in 0..<3 {
      lone.pass(.seconds(2))
      if lookedUp != nil, lone.node.firstIndex <= first { try answer([], compacted: 20) }
    }
    lone.pass(.seconds(2))
    #expect(lone.node.firstIndex > first && lone.halt == nil)
    let reportCount = lone.damages.count
    lone.step(.scrub)
    #expect(lone.damages.count == reportCount)
  }

  /// The node has not applied the corrupt entry, and the peer has compacted it. Entries after the
  /// leader's snapshot must be kept.
  @Test func corruptUnappliedEntryIsReplacedByLeaderSnapshot() throws {
    lone.applies = false
    for index: LogIndex in 21...40 { try receive(index) }
    let corruptFile = try #require(try segments.last { SegmentName($0)!.firstIndex <= 30 })
    let first = try #require(SegmentName(corruptFile)?.firstIndex)
    try #require(first > 21)
    try flip(corruptFile, at: 4096 + 130)
    lone.step(.entryUnreadable(first, isRequired: true))
    try answer([], compacted: 35)
    // Once the node knows that it needs a snapshot, it rejects appends.
    try receive(41)
    #expect(answered == .entryLost(first) && lone.node.lastPosition.index == 40)
    let (info, file) = try lone.snapshot(at: SnapshotName(index: 35, term: 1), Bytes([1]))
    let chunk = FileChunk(
      file: .snapshot(info), offset: 0, bytes: file.count, epoch: session, firstContactIndex: 20)
    lone.hear(.chunk(chunk), from: peer, term: 1, chunk: file)
    #expect(lone.node.applied == 35 && lone.node.firstIndex == 36 && lone.node.commitIndex == 40)
    try receive(41)
    #expect(answered == .matched(41) && lone.halt == nil)
    lone.pass(.seconds(2))
    #expect(lone.healed == [corruptFile])
  }

  /// A delayed snapshot can arrive after the node has caught up.
  @Test func snapshotBelowCommitIndexIsIgnored() throws {
    let (info, file) = try lone.snapshot(at: SnapshotName(index: 10, term: 1), Bytes([1]))
    let chunk = FileChunk(
      file: .snapshot(info), offset: 0, bytes: file.count, epoch: session, firstContactIndex: 20)
    lone.hear(.chunk(chunk), from: peer, term: 1, chunk: file)
    #expect(answered == .matched(20) && lone.node.firstIndex == 1)
    #expect(try snapshots == ["snapshot-0-0"])
  }

  private var answered: AppendReply.Result? {
    lone.sent.compactMap { if case .appendReply(let reply) = $0 { reply.result } else { nil } }.last
  }

  /// Without peers the entry cannot be repaired, but the node can run until the state machine needs
  /// it.
  @Test func singleNodeHaltsOnlyWhenCorruptEntryIsRequired() throws {
    let single = try SingleNodeFixture(Self.options)
    for i in 0..<20 as Range<UInt8> { _ = single.propose([Bytes([i])]) }
    let names = try single.disk.list().map(\.name).filter { $0.hasSuffix(".wal") }
    let first = try #require(SegmentName(names[1])?.firstIndex)
    // A spurious read failure is harmless, because the scrub finds the entry intact.
    single.step(.entryUnreadable(first, isRequired: true))
    #expect(single.halt == nil && single.damages.isEmpty)
    try single.flip(names[1], at: 4096 + 130)
    single.step(.scrub)
    #expect(single.halt == nil && single.damages.count == 1 && !single.node.isScrubbingOrRepairing)
    single.step(.entryUnreadable(first, isRequired: true))
    single.pass(.seconds(2))
    guard case .corrupt(let reason)? = single.halt else {
      Issue.record("\(String(describing: single.halt))")
      return
    }
    #expect(reason.contains(names[1]))
  }

  /// A rebuilt segment is newer than the segments that follow it, but must not supersede them.
  @Test func rebuiltSegmentIsRecoverableWithoutManifest() throws {
    let first = try #require(SegmentName(try segments[1])?.firstIndex)
    try flip(try segments[1], at: 4096 + 130)
    lone.step(.scrub)
    try answer([try batch(first)])
    try expectWholeWithoutManifest()
  }

  @Test func adjacentRebuiltSegmentsAreRecoverableWithoutManifest() throws {
    for name in try segments[1...2] {
      let first = try #require(SegmentName(name)?.firstIndex)
      try flip(name, at: 4096 + 130)
      lone.step(.scrub)
      try answer([try batch(first)])
    }
    #expect(lone.healed.count == 2)
    try expectWhole()
    try expectWholeWithoutManifest()
  }

  /// The first replacement file is corrupted on disk, so the node must keep the original and retry.
  @Test func rebuiltSegmentIsVerifiedBeforeReplacingOriginal() throws {
    let name = try segments[1]
    try flip(name, at: 100)
    var corrupted: [String] = []
    lone.beforeLook = { [fixture = self.lone] in
      let replacement = try fixture.disk.list().map(\.name).first { $0.hasSuffix(".tmp") }
      guard corrupted.isEmpty, let replacement else { return }
      corrupted.append(replacement)
      try fixture.flip(replacement, at: 4096 + 130)
    }
    lone.step(.scrub)
    #expect(corrupted.count == 1 && lone.healed.isEmpty)
    #expect(try segments.contains(name))
    lone.pass(.seconds(2))
    #expect(lone.healed == [name])
    try expectWhole()
  }

  @Test func corruptSegmentIsQuarantined() throws {
    let name = try segments[1]
    try flip(name, at: 100)
    lone.step(.scrub)
    let kept = (1..<100).filter { edit in
      (try? lone.disk.open("quarantine/\(name).before-edit-\(edit)", .read)) != nil
    }
    #expect(kept.count == 1)
  }

  /// The state machine still has the data, so the repair needs no peer.
  @Test func corruptSnapshotIsReplacedByNewSnapshot() throws {
    lone.capture(Bytes([1, 2, 3]), at: 20)
    let name = try #require(try lone.disk.list().compactMap { SnapshotName($0.name) }.max())
      .description
    try flip(name, at: -40)
    let captures = lone.captures
    lone.step(.scrub)
    #expect(lone.damages.count == 1 && lone.captures == captures + 1 && lone.healed.isEmpty)
    lone.capture(Bytes([1, 2, 3]), at: 20)
    #expect(lone.healed == [name] && !lone.node.isScrubbingOrRepairing)
    lone.step(.scrub)
    #expect(lone.damages.count == 1)
  }

  /// The log grows during the repair, so the new snapshot does not overwrite the corrupt file.
  @Test func corruptSnapshotIsNotKeptAsFallback() throws {
    lone.capture(Bytes([1]), at: 20)
    for index: LogIndex in 21...24 { try receive(index) }
    lone.capture(Bytes([2]), at: 24)
    try flip("snapshot-24-1", at: -40)
    lone.step(.scrub)
    for index: LogIndex in 25...28 { try receive(index) }
    lone.capture(Bytes([3]), at: 28)
    #expect(lone.healed == ["snapshot-24-1"])
    #expect(try snapshots == ["snapshot-20-1", "snapshot-28-1"])
    try flip("snapshot-28-1", at: -40)
    try lone.reopen()
    #expect(lone.node.snapshotIndex == 20 && lone.node.lastPosition.index == 28)
  }

  /// Recovery now depends on the previous snapshot and all entries after it.
  @Test func fullDiskDoesNotCompactThroughCorruptSnapshot() throws {
    for index: LogIndex in [10, 20] { lone.capture(Bytes([1]), at: index) }
    try flip("snapshot-20-1", at: -40)
    lone.step(.scrub)
    lone.disk.capacity = 0
    for index: LogIndex in 21...40 where !lone.isFull { try receive(index) }
    try #require(lone.isFull)
    lone.disk.capacity = nil
    lone.pass(.seconds(1))
    try lone.reopen()
    #expect(lone.node.snapshotIndex == 10 && lone.node.lastPosition.index >= 20)
  }

  private var snapshots: [String] {
    get throws {
      try lone.disk.list().map(\.name).filter { SnapshotName($0) != nil }.sorted()
    }
  }

  /// If the scrub finds corruption, the leader sends no more chunks until it has a new snapshot.
  @Test func leaderScrubsSnapshotDeclinedByFollower() throws {
    for index: LogIndex in [10, 20] { lone.capture(Bytes([1, 2, 3]), at: index) }
    let file = try SnapshotFile("snapshot-20-1", group: lone.node.group, in: lone.disk)
    try lead()
    try #require(chunks == 1)
    let decline = Message.chunkReply(
      FileChunkReply(uid: file.info.uid, received: nil, epoch: other))
    hear(decline)
    #expect(lone.damages.isEmpty)
    try flip("snapshot-20-1", at: -40)
    hear(decline)
    #expect(lone.damages.count == 1)
    let sent = chunks
    // Keep the peer responsive so that the leader does not step down.
    func tick() {
      lone.wait()
      hear(.appendReply(AppendReply(.busy, epoch: other)))
    }
    for _ in 0..<100 { tick() }
    #expect(chunks == sent)
    lone.capture(Bytes([1, 2, 3]), at: 20)
    for _ in 0..<100 where chunks == sent { tick() }
    #expect(chunks > sent)
  }

  private var other: ReplicationEpoch { ReplicationEpoch(boot: Boot(counter: 1, random: 7)) }

  private func hear(_ message: Message) { lone.hear(message, from: peer, term: lone.node.term) }

  private var chunks: Int {
    lone.sent.count { if case .chunk = $0 { true } else { false } }
  }

  /// Elects the node, then replies as a follower with an empty log so that the node sends a
  /// snapshot.
  private func lead() throws {
    for _ in 0..<1000 where lone.node.roleKind != .leader {
      switch lone.sent.last {
      case .preVote(let request):
        hear(.preVoteReply(VoteReply(term: request.term, isGranted: true)))
      case .vote(let request): hear(.voteReply(VoteReply(term: request.term, isGranted: true)))
      default: lone.wait()
      }
    }
    hear(.appendReply(AppendReply(.bootMismatch, epoch: other)))
    for previous: LogIndex in [20, 10] {
      let result = AppendReply.Result.rejected(previous: previous, hint: LogPosition())
      hear(.appendReply(AppendReply(result, epoch: other)))
    }
  }

  @Test func nodeRepliesToRepairRequests() throws {
    lone.hear(.repair(RepairRequest(first: 3, last: 5)), from: peer, term: 1)
    guard case .repairReply(let reply)? = lone.sent.last else {
      Issue.record("expected a repair reply")
      return
    }
    #expect(reply == RepairReply(first: 3, compacted: 0))
    lone.hear(.repair(RepairRequest(first: 21, last: 25)), from: peer, term: 1)
    #expect(lone.sent.last == .repairReply(RepairReply(first: 21, compacted: 0)))
  }

  /// A removed leader keeps its role until the removal commits (Raft dissertation 4.2.2), and may
  /// have to repair an entry to commit it.
  @Test func nodeRepliesToRepairRequestFromRemovedLeader() throws {
    var builder = BatchBuilder(group: lone.node.group, firstIndex: 21)
    let members = lone.node.status.configuration.configuration.members
    let remaining = try Configuration(members.filter { $0.id != peer.id })
    builder.append(remaining.encoded.span, kind: .configuration, term: 1)
    let change = try Batch(builder.finish(.none).body)
    let request = AppendRequest(
      previous: LogPosition(term: 1, index: 20),
      entries: LogSlice(
        21...21, term: 1, bytes: change.bytes.count,
        configurations: [ConfigurationEntry(index: 21, configuration: remaining)]),
      commit: 20, epoch: session, firstContactIndex: 21)
    lone.hear(.append(request), from: peer, term: 1, batches: [change])
    #expect(lone.node.status.configuration.configuration == remaining)
    // Until the removal commits, this node can also repair its own entries from the leader.
    let isSoleMember = lone.node.isSoleMember
    #expect(!isSoleMember)
    lone.hear(.repair(RepairRequest(first: 3, last: 5)), from: peer, term: 1)
    #expect(lone.sent.last == .repairReply(RepairReply(first: 3, compacted: 0)))
  }
}
