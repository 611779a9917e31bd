// HealingTests: what a member's disk has lost of the log it gets back from others, and nothing else.

import LogBuffers
import LogFormat
import LogIO
import LogRecovery
import LogStorage
import Raft
import RaftNode
import SimulatedIO
import Testing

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

  /// A follower with 20 entries, a batch each, in several segments.
  init() throws {
    lone = try SingleNodeFixture(Self.options, peers: [peer])
    for index: LogIndex in 1...20 { try receive(index) }
    let count = try segments.count
    try #require(lone.node.applied == 20 && count > 3)
  }

  private var session: ReplicationEpoch { ReplicationEpoch(boot: lone.node.boot) }

  /// The leader sends an entry that is committed.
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

  /// What was asked for last.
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
    let told = lone.damages.count
    lone.step(.scrub)
    #expect(lone.damages.count == told && lone.halt == nil)
  }

  /// Both manifests are lost, and the segments say in which order they are.
  private func expectWholeWithoutManifest() throws {
    lone.step(.close)
    for name in ManifestHeader.names { try lone.disk.remove(name) }
    let diagnosis = Diagnosis(try DirectoryEvidence.collect(lone.disk, depth: .full))
    var random = SplitMix64(seed: 1)
    let plan = try RepairPlan.make(
      for: diagnosis, in: lone.disk, accepting: [], keep: .before, using: &random)
    // Whether there were entries behind the last one nobody can say without it.
    #expect(plan.losses.allSatisfy { $0.first > 20 })
  }

  /// Payload, table, frame: entries are gone, and are asked for.
  @Test(arguments: [4096 + 130, 4096 + 70, 4096 + 10])
  func whatIsLackingIsAskedFor(_ offset: Int) throws {
    let damaged = try segments[1]
    let first = try #require(SegmentName(damaged)?.firstIndex)
    try flip(damaged, at: offset)
    lone.step(.scrub)
    #expect(lone.damages.count == 1 && lookedUp == RepairRequest(first: first, last: first))
    try answer([try batch(first)])
    let names = try segments
    #expect(lone.healed.count == 1 && !names.contains(damaged))
    try expectWhole()
  }

  /// An entry of that index that is none of this log: its leader has failed to commit it.
  @Test func anEntryOfAnotherTermIsNotTaken() throws {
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

  /// Header, footer, and what fills the pages: every entry is there.
  @Test(arguments: [100, -10, 8191])
  func whatHoldsNoEntryIsMadeAnew(_ offset: Int) throws {
    try flip(try segments[1], at: offset)
    lone.step(.scrub)
    #expect(lone.damages.count == 1 && lone.healed.count == 1 && lookedUp == nil)
    try expectWhole()
  }

  @Test func aFileThatIsGoneIsMadeOfWhatOthersHave() throws {
    let names = try segments
    let first = try #require(SegmentName(names[1])?.firstIndex)
    let last = try #require(SegmentName(names[2])?.firstIndex) - 1
    try lone.disk.remove(names[1])
    lone.step(.entryUnreadable(first, isRequired: true))
    #expect(lookedUp == RepairRequest(first: first, last: last))
    // Not all of it at once.
    try answer([try batch(first)])
    try answer(try (first + 1...last).map { try batch($0) })
    #expect(lone.healed.count == 1)
    try expectWhole()
  }

  /// The log leaves the segment that is being written, and that is mended like the others.
  @Test func theActiveSegmentIsLeft() throws {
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

  /// Others have them in snapshots alone: so may this one.
  @Test func whatEverybodyHasCompactedIsCompacted() throws {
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
    let told = lone.damages.count
    lone.step(.scrub)
    #expect(lone.damages.count == told)
  }

  /// Others have in snapshots alone what this one has not applied yet: the leader sends its own, and what is behind that in
  /// the log stays.
  @Test func whatWasNotAppliedComesInASnapshot() throws {
    lone.applies = false
    for index: LogIndex in 21...40 { try receive(index) }
    let damaged = try #require(try segments.last { SegmentName($0)!.firstIndex <= 30 })
    let first = try #require(SegmentName(damaged)?.firstIndex)
    try #require(first > 21)
    try flip(damaged, at: 4096 + 130)
    lone.step(.entryUnreadable(first, isRequired: true))
    try answer([], compacted: 35)
    // It goes on as it was until it is sure of that, and then takes nothing else.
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
    #expect(lone.healed == [damaged])
  }

  /// It was on its way for long.
  @Test func aSnapshotOfWhatIsCommittedHereIsNotTaken() throws {
    let (info, file) = try lone.snapshot(at: SnapshotName(index: 10, term: 1), Bytes([1]))
    let chunk = FileChunk(
      file: .snapshot(info), offset: 0, bytes: file.count, epoch: session, firstContactIndex: 20)
    lone.hear(.chunk(chunk), from: peer, term: 1, chunk: file)
    #expect(answered == .matched(20) && lone.node.firstIndex == 1)
    #expect(try snapshots == ["snapshot-0-0"])
  }

  /// What the leader was answered last.
  private var answered: AppendReply.Result? {
    lone.sent.compactMap { if case .appendReply(let reply) = $0 { reply.result } else { nil } }.last
  }

  /// Nobody else can have it: the node goes on while nobody needs it, and ends when the state machine does.
  @Test func aLoneNodeEndsWhenItHasTo() throws {
    let alone = try SingleNodeFixture(Self.options)
    for i in 0..<20 as Range<UInt8> { _ = alone.propose([Bytes([i])]) }
    let names = try alone.disk.list().map(\.name).filter { $0.hasSuffix(".wal") }
    let first = try #require(SegmentName(names[1])?.firstIndex)
    // It is there, whatever somebody says.
    alone.step(.entryUnreadable(first, isRequired: true))
    #expect(alone.halt == nil && alone.damages.isEmpty)
    try alone.flip(names[1], at: 4096 + 130)
    alone.step(.scrub)
    #expect(alone.halt == nil && alone.damages.count == 1 && !alone.node.isScrubbingOrRepairing)
    alone.step(.entryUnreadable(first, isRequired: true))
    alone.pass(.seconds(2))
    guard case .corrupt(let reason)? = alone.halt else {
      Issue.record("\(String(describing: alone.halt))")
      return
    }
    #expect(reason.contains(names[1]))
  }

  /// A rebuilt segment is younger than those behind it, and takes the place of none of them.
  @Test func theLogIsWholeWithoutItsManifest() throws {
    let first = try #require(SegmentName(try segments[1])?.firstIndex)
    try flip(try segments[1], at: 4096 + 130)
    lone.step(.scrub)
    try answer([try batch(first)])
    try expectWholeWithoutManifest()
  }

  /// The same of two neighbours: the second one takes nothing from behind it.
  @Test func neighboursAreInTheirPlacesWithoutTheManifest() throws {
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

  /// What arrives on the disk is read back before the damaged file is given up.
  @Test func whatDidNotArriveHasNoPlace() throws {
    let name = try segments[1]
    try flip(name, at: 100)
    var spoiled: [String] = []
    lone.beforeLook = { [lone] in
      let new = try lone.disk.list().map(\.name).first { $0.hasSuffix(".tmp") }
      guard spoiled.isEmpty, let new else { return }
      spoiled.append(new)
      try lone.flip(new, at: 4096 + 130)
    }
    lone.step(.scrub)
    #expect(spoiled.count == 1 && lone.healed.isEmpty)
    #expect(try segments.contains(name))
    lone.pass(.seconds(2))
    #expect(lone.healed == [name])
    try expectWhole()
  }

  /// What was damaged is kept for people.
  @Test func theDamagedFileGoesToQuarantine() throws {
    let name = try segments[1]
    try flip(name, at: 100)
    lone.step(.scrub)
    let kept = (1..<100).filter { edit in
      (try? lone.disk.open("quarantine/\(name).before-edit-\(edit)", .read)) != nil
    }
    #expect(kept.count == 1)
  }

  /// The state machine has all that a snapshot holds: another one takes the place of one that has rotted.
  @Test func aSnapshotIsTakenAnew() throws {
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

  /// Others write meanwhile: the one that takes its place has another name, and what has rotted stands in for none.
  @Test func theSpareSnapshotIsOneThatIsSound() throws {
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

  /// It is the entries behind the one before it that are needed now.
  @Test func aFullDiskKeepsWhatARottenSnapshotHeld() throws {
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

  /// A member cannot make use of the leader's snapshot: the leader looks, and sends it no more.
  @Test func aSnapshotThatWasDeclinedIsLookedAt() throws {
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
    // The peer is there all the time.
    func goOn() {
      lone.wait()
      hear(.appendReply(AppendReply(.busy, epoch: other)))
    }
    for _ in 0..<100 { goOn() }
    #expect(chunks == sent)
    lone.capture(Bytes([1, 2, 3]), at: 20)
    for _ in 0..<100 where chunks == sent { goOn() }
    #expect(chunks > sent)
  }

  /// The other member's life.
  private var other: ReplicationEpoch { ReplicationEpoch(boot: Boot(counter: 1, random: 7)) }

  private func hear(_ message: Message) { lone.hear(message, from: peer, term: lone.node.term) }

  private var chunks: Int {
    lone.sent.count { if case .chunk = $0 { true } else { false } }
  }

  /// The node is elected by a peer that has nothing.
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

  /// Whoever has the entries answers, and says what it has let go of.
  @Test func othersAreAnswered() throws {
    lone.hear(.repair(RepairRequest(first: 3, last: 5)), from: peer, term: 1)
    guard case .repairReply(let reply)? = lone.sent.last else {
      Issue.record("no answer")
      return
    }
    #expect(reply == RepairReply(first: 3, compacted: 0))
    lone.hear(.repair(RepairRequest(first: 21, last: 25)), from: peer, term: 1)
    #expect(lone.sent.last == .repairReply(RepairReply(first: 21, compacted: 0)))
  }

  /// A leader that is to be no member any more leads on until that is committed (Raft dissertation, section 4.2.2), and
  /// may need an entry back for just that.
  @Test func aLeaderThatLeavesIsAnswered() throws {
    var builder = BatchBuilder(group: lone.node.group, firstIndex: 21)
    let founders = lone.node.status.configuration.configuration.members
    let remaining = try Configuration(founders.filter { $0.id != peer.id })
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
    // And it is asked: until then this node is not alone.
    let isAlone = lone.node.isSoleMember
    #expect(!isAlone)
    lone.hear(.repair(RepairRequest(first: 3, last: 5)), from: peer, term: 1)
    #expect(lone.sent.last == .repairReply(RepairReply(first: 3, compacted: 0)))
  }
}
