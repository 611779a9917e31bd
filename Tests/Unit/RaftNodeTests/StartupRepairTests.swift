import LogBuffers
import LogFormat
import LogIO
import LogRecovery
import LogStorage
import Raft
import RaftNode
import SimulatedIO
import Testing

/// Tests how node 1 of a three-node cluster starts from a damaged directory.
///
/// Each batch occupies one page of the first segment, so batch N is in page N until the clock
/// advances and the node writes a sync marker.
@Suite struct StartupRepairTests {
  private let peers = [2, 3].map { Member(id: $0, incarnation: UID(high: 1, low: $0)) }
  private let fixture: SingleNodeFixture
  private let segment = SegmentName(sequence: 1, firstIndex: 1).description

  private static var options: NodeOptions {
    var options = NodeOptions()
    options.engine.initialSegmentBytes = 64 << 10
    options.engine.reserveBytes = 0
    options.scrubCycle = nil
    return options
  }

  init() throws { fixture = try SingleNodeFixture(Self.options, peers: peers) }

  private var status: Status { fixture.node.status }

  private func batch(
    _ indices: ClosedRange<LogIndex>, term: Term = 1, configuration: Configuration? = nil
  ) throws -> Batch {
    let entries = indices.map {
      Entry(
        index: $0, term: term, kind: configuration == nil ? .data : .configuration,
        payload: configuration?.encoded ?? Bytes("entry \($0)"))
    }
    return try Batch(encoding: entries, group: fixture.node.group)
  }

  /// Delivers a batch from node 2, as the leader of the batch's term.
  private func receive(_ batch: Batch, commit: LogIndex = 0) throws {
    let (header, index) = (batch.header, batch.header.firstIndex - 1)
    let terms = fixture.node.coreTerms
    let request = AppendRequest(
      previous: LogPosition(term: try #require(terms.term(at: index)), index: index),
      entries: LogSlice(header.indices, term: header.firstTerm, bytes: batch.bytes.count),
      commit: commit,
      epoch: ReplicationEpoch(boot: fixture.node.boot), firstContactIndex: 100)
    fixture.deliver(.append(request), from: peers[0], term: header.firstTerm, batches: [batch])
  }

  /// Appends one single-entry batch for each element of `terms`.
  private func receive(terms: [Term], commit: LogIndex = 0) throws {
    for term in terms {
      let index = status.last.index + 1
      try receive(batch(index...index, term: term), commit: commit)
    }
  }

  /// Lets the node write its sync marker and its watermark.
  private func idle() { fixture.advanceTime(.milliseconds(100)) }

  private func restart() throws {
    try fixture.reopen()
    fixture.step(.deadline)
  }

  private func flipPayload(page: Int, at offset: Int = 0) throws {
    try fixture.flipBit(
      segment, at: page * Layout.page + Layout.frameHeader + Layout.bodyHeader + offset)
  }

  private func zero(pages: Range<Int>) throws {
    try fixture.disk.open(segment, .update).write(
      Bytes([UInt8](repeating: 0, count: pages.count * Layout.page)),
      at: pages.lowerBound * Layout.page)
  }

  private var repairRequest: RepairRequest? {
    fixture.sent.compactMap { if case .repair(let request) = $0 { request } else { nil } }.last
  }

  private func supply(_ batch: Batch) throws {
    let reply = RepairReply(
      first: try #require(repairRequest).first, compacted: 0, term: batch.header.firstTerm)
    fixture.deliver(
      .repairReply(reply), from: peers[0], term: status.hardState.term, batches: [batch])
  }

  private func corruptFindings() throws -> [Finding] {
    Diagnosis(try DirectoryEvidence.collect(fixture.disk, depth: .full)).findings.filter {
      $0.severity >= .corrupt
    }
  }

  // MARK: Entries with known identities

  @Test(arguments: 1...4) func corruptPayloadIsFetchedWithoutLossRecord(page: Int) throws {
    try receive(terms: [1, 2, 3, 4])
    idle()
    try flipPayload(page: page)
    try restart()
    #expect(status.last == LogPosition(term: 4, index: 4) && status.lossRecord == nil)
    try supply(batch(LogIndex(page)...LogIndex(page), term: Term(page)))
    #expect(fixture.repairedFiles == [segment])
    #expect(try fixture.batches(from: 1, through: 4).count == 4)
    #expect(try corruptFindings() == [])
  }

  @Test(arguments: [2..<4, 4..<5]) func missingFramesWithinOneTermAreIdentified(pages: Range<Int>)
    throws
  {
    try receive(terms: [1, 1, 1, 1])
    idle()
    try zero(pages: pages)
    try restart()
    #expect(status.last.index == 4 && status.lossRecord == nil)
    #expect(
      repairRequest
        == RepairRequest(first: LogIndex(pages.lowerBound), last: LogIndex(pages.upperBound - 1)))
  }

  /// The pages hold the first entry of a term and the final sync marker. The offsets are in the
  /// frame header and the batch header.
  @Test(arguments: [2, 4], [0, 5, 17, 64, 90]) func flippedHeaderBitDoesNotCauseLossRecord(
    page: Int, offset: Int
  ) throws {
    try receive(terms: [1, 2, 3])
    idle()
    try fixture.flipBit(segment, at: page * Layout.page + offset)
    try restart()
    #expect(status.last.index == 3 && status.lossRecord == nil)
    if page == 2 { try supply(batch(2...2, term: 2)) }
    #expect(try corruptFindings() == [])
  }

  /// The watermark covers entry 1, so that entry is kept. Nothing shows that entry 2 followed it.
  @Test func fileTruncatedInsideDurableFrameCausesLossRecord() throws {
    var random = SplitMix64(seed: 1)
    let payload = Bytes((0..<6000).map { _ in UInt8(truncatingIfNeeded: random.next()) })
    let entry = Entry(index: 1, term: 1, kind: .data, payload: payload)
    try receive(Batch(encoding: [entry], group: fixture.node.group))
    idle()
    let watermark = try #require(try fixture.disk.list().first { $0.name == "watermark" })
    let contents = try fixture.disk.open(watermark.name, .read).read(watermark.size, at: 0)
    try receive(terms: [1])
    try fixture.disk.open(watermark.name, .update).write(contents, at: 0)
    try fixture.disk.open(segment, .update).truncate(to: 2 * Layout.page)
    try restart()
    #expect(status.last.index == 1 && status.lossRecord == LossRecord(term: 1, upperBound: nil))
  }

  @Test func termsAreNotGuessedAcrossTermChange() throws {
    try receive(terms: [1, 1, 2, 2])
    idle()
    try zero(pages: 2..<4)
    try restart()
    #expect(status.last.index == 1)
    #expect(status.lossRecord?.upperBound == LogPosition(term: 2, index: 4))
    #expect(
      fixture.disk.state.entries.keys.contains { $0.hasPrefix("quarantine/\(segment).from-8192") })
  }

  /// The missing frame had replaced entry 2. The old entry 2 is still readable in the file.
  @Test func replacedEntryIsNotServedAfterItsReplacementIsLost() throws {
    try receive(terms: [1, 1])
    try receive(batch(2...2, term: 2))
    try receive(terms: [2])
    idle()
    try flipPayload(page: 4)
    try fixture.reopen()
    try zero(pages: 3..<4)
    #expect(throws: LogError.self) { try fixture.batches(from: 2, through: 2) }
  }

  @Test func unreadableSectorDoesNotHideOtherBatches() throws {
    try receive(terms: [1, 1, 1])
    idle()
    fixture.disk.faults = [.unreadable(file: segment, sector: 2 * Layout.page / Layout.sector)]
    try restart()
    #expect(try fixture.batches(from: 3, through: 3).count == 1)
    try supply(batch(2...2))
    #expect(fixture.repairedFiles == [segment])
  }

  @Test func intactEntriesOfCorruptBatchAreServedAndKept() throws {
    try receive(batch(1...3))
    idle()
    try flipPayload(page: 1, at: "entry 1".count)
    try restart()
    #expect(repairRequest == RepairRequest(first: 2, last: 2, acceptsPartialBatch: true))
    guard case .disk(let read)? = fixture.node.entries(from: 1, through: 3, bytesMax: 1 << 20)
    else {
      Issue.record("the batch is not on disk")
      return
    }
    #expect(
      try read.salvaging(term: 1).read(bytesMax: 1 << 20, in: fixture.disk).map(\.indices) == [
        1...1
      ])
    try supply(batch(2...2))
    #expect(try fixture.batches(from: 1, through: 3).map(\.batch.bytes) == [batch(1...3).bytes])
  }

  @Test func nodeDoesNotCampaignUntilCorruptConfigurationIsRepaired() throws {
    let added = Member(id: 4, incarnation: UID(high: 1, low: 4))
    let change = try batch(
      1...1, configuration: Configuration(status.configuration.configuration.members + [added]))
    try receive(change)
    idle()
    try flipPayload(page: 1)
    try restart()
    fixture.advanceTime(.milliseconds(900))
    #expect(status.role == .follower)
    try supply(change)
    #expect(status.configuration.configuration[4] == added)
    fixture.advanceTime(.milliseconds(900))
    #expect(status.role == .preCandidate)
  }

  // MARK: Loss records

  @Test func zeroedTailYieldsUnboundedLossRecord() throws {
    try receive(terms: [1, 1, 1, 1])
    idle()
    try zero(pages: 3..<16)
    try restart()
    #expect(status.last.index == 2 && status.lossRecord == LossRecord(term: 1, upperBound: nil))
  }

  enum Doubt: CaseIterable { case none, dataFollows, fileIsShort, watermarkIsMissing, earlierLoss }

  @Test(arguments: Doubt.allCases) func ambiguousTailIsBoundedOnlyWithoutDoubt(doubt: Doubt) throws
  {
    try receive(terms: [1, 1])
    if doubt == .earlierLoss {
      let request = AppendRequest(
        previous: status.last, commit: 0, epoch: ReplicationEpoch(boot: fixture.node.boot),
        firstContactIndex: 100, acknowledged: LogPosition(term: 1, index: 50))
      fixture.deliver(.append(request), from: peers[0], term: 1)
    }
    try flipPayload(page: 2)
    switch doubt {
    case .none, .earlierLoss: break
    case .dataFollows: try flipPayload(page: 5)
    case .fileIsShort: try fixture.disk.open(segment, .update).truncate(to: 3 * Layout.page)
    case .watermarkIsMissing: try fixture.disk.remove(WatermarkRecord.fileName)
    }
    try restart()
    #expect(status.last.index == 1)
    #expect(
      status.lossRecord
        == LossRecord(term: 1, upperBound: doubt == .none ? LogPosition(term: 1, index: 2) : nil))
  }

  @Test func lostManifestsKeepEntriesAndAdvanceBootCounter() throws {
    try receive(terms: Array(repeating: 1, count: 40))
    for _ in 1...2 {
      let previous = fixture.node.boot
      for name in ManifestHeader.names { try fixture.disk.remove(name) }
      try restart()
      let boots = fixture.node.boots
      #expect(status.last.index == 40 && status.lossRecord == LossRecord(term: 1, upperBound: nil))
      #expect(boots[0].counter > previous.counter)
      #expect(try corruptFindings() == [])
    }
  }

  /// After a failed sync, the entry is readable but not on the disk, and another sync writes nothing.
  @Test(arguments: [1, 3, 40]) func lostManifestsDoNotHideAFailedSync(synced: Int) throws {
    try receive(terms: Array(repeating: 1, count: synced))
    fixture.disk.failNextSync()
    try receive(terms: [1])
    try #require(fixture.halt != nil)
    for name in ManifestHeader.names { try fixture.disk.remove(name) }
    try restart()
    #expect(status.durable == LogIndex(synced + 1))
    let evidence = try DirectoryEvidence.collect(fixture.disk.afterPowerLoss(), depth: .full)
    #expect(Diagnosis(evidence).findings.filter { $0.severity >= .corrupt } == [])
  }

  enum VoteFault: CaseIterable { case none, outdated, missing, foreignCopy }
  enum LogFault: CaseIterable { case corruptEntry, erasedSegment, lostManifests }

  /// A loss record in an old term would let a deposed leader declare the node intact.
  @Test(arguments: VoteFault.allCases, LogFault.allCases)
  func damageDoesNotHideALostVote(voteFault: VoteFault, logFault: LogFault) throws {
    let disk = fixture.disk
    func write(_ bytes: Bytes, to name: String) throws {
      try disk.open(name, .update).write(bytes, at: 0)
    }
    try receive(terms: [1, 1])
    let old = try disk.open(VoteFile.names[0], .read).read(Layout.voteFile, at: 0)
    try receive(terms: [2, 2])
    idle()
    switch voteFault {
    case .none: break
    case .outdated: for name in VoteFile.names { try write(old, to: name) }
    case .missing: for name in VoteFile.names { try disk.remove(name) }
    case .foreignCopy:
      var vote = try VoteFile(decoding: old.span)
      vote.incarnation = peers[1].incarnation
      try write(vote.encoded(), to: VoteFile.names[1])
    }
    if logFault == .erasedSegment {
      try write(Bytes([UInt8](repeating: 0, count: 64 << 10)), to: segment)
    } else {
      try flipPayload(page: 2)
    }
    for name in ManifestHeader.names where logFault == .lostManifests { try disk.remove(name) }
    // A manifest shows which of the two copies belongs to the directory.
    let hasVote = voteFault == .none || voteFault == .foreignCopy && logFault != .lostManifests
    let diagnosis = Diagnosis(try DirectoryEvidence.collect(disk, depth: .full))
    #expect(((try? NodeRecovery(diagnosis, in: disk)) != nil) == hasVote)
  }

  @Test func voteFilesExposeRollbackOfAllOtherFiles() throws {
    try receive(terms: [1])
    idle()
    let backup = try (ManifestHeader.names + [segment, WatermarkRecord.fileName]).map {
      ($0, try fixture.disk.open($0, .read).read(1 << 20, at: 0))
    }
    try restart()
    try receive(terms: [1])
    for (name, bytes) in backup { try fixture.disk.open(name, .update).write(bytes, at: 0) }
    try restart()
    #expect(status.last.index == 1 && status.lossRecord != nil)
  }

  @Test func soleVoterRefusesToStartWithoutItsSnapshotAndWatermark() throws {
    let sole = try SingleNodeFixture(Self.options)
    _ = sole.propose([Bytes("entry")])
    for name in ["snapshot-0-0", WatermarkRecord.fileName] { try sole.disk.remove(name) }
    let mutations = sole.disk.mutationCount
    #expect(throws: LogError.self) { try sole.reopen() }
    #expect(sole.disk.mutationCount == mutations)
  }

  @Test func soleVoterContinuesAfterAmbiguousTailButNotAfterProvenLoss() throws {
    for isSynced in [false, true] {
      let sole = try SingleNodeFixture(Self.options)
      _ = sole.propose([Bytes("entry")])
      if isSynced { sole.advanceTime(.milliseconds(100)) }
      let garbage = Bytes([UInt8](repeating: 0xEE, count: 2 * Layout.page))
      try sole.disk.open(segment, .update).write(garbage, at: 2 * Layout.page)
      let mutations = sole.disk.mutationCount
      if isSynced {
        #expect(throws: LogError.self) { try sole.reopen() }
        #expect(sole.disk.mutationCount == mutations)
      } else {
        try sole.reopen()
        sole.fireTimer()
        #expect(sole.propose([Bytes("next")]) == .done(LogPosition(term: 2, index: 3)))
      }
    }
  }

  @Test(arguments: [false, true]) func soleVoterKeepsItsDirectoryWithoutSegmentAndWatermark(
    hasLearner: Bool
  ) throws {
    var learner = peers[0]
    learner.suffrage = .learner
    let sole = try SingleNodeFixture(Self.options, peers: hasLearner ? [learner] : [])
    while sole.node.roleKind != .leader { sole.fireTimer() }
    _ = sole.propose([Bytes("entry")])
    // Neither a start that ends after recovery nor a quorum recovery runs the node.
    try sole.reopen()
    let copy = SimulatedDisk()
    _ = try QuorumRecovery(from: sole.disk)
      .createCluster(1, at: "host:1", in: copy, options: Self.options, seed: 1, reporter: .silent)
    for disk in [sole.disk, copy] {
      for name in try disk.list().map(\.name)
      where SegmentName(name) != nil || name == WatermarkRecord.fileName { try disk.remove(name) }
    }
    var recovery: NodeRecovery?
    #expect(throws: LogError.self) { _ = try NodeOpener.dryRun(copy, recovery: &recovery) }
    let mutations = sole.disk.mutationCount
    #expect(throws: LogError.self) { try sole.reopen() }
    #expect(sole.disk.mutationCount == mutations)
  }

  /// The promotion may have been committed, and the promoted node may lead without this one by now.
  @Test(arguments: [false, true]) func soleVoterDoesNotDiscardADamagedPromotion(promotes: Bool)
    throws
  {
    var learner = peers[0]
    learner.suffrage = .learner
    var options = Self.options
    options.raft.checkQuorum = false
    let sole = try SingleNodeFixture(options, peers: [learner])
    while sole.node.roleKind != .leader { sole.fireTimer() }
    if promotes {
      let change = MembershipChange.change([.voter(peers[0]), .remove(1)])
      sole.step(.changeMembers(RequestID(rawValue: 100), change))
      try #require(sole.node.status.configuration.index == 2)
    } else {
      _ = sole.propose([Bytes("entry")])
    }
    try sole.flipBit(segment, at: 2 * Layout.page + Layout.frameHeader + Layout.bodyHeader)
    try sole.reopen()
    #expect(sole.node.status.last.index == 1)
    #expect((sole.node.lossRecord != nil) == promotes)
  }

  /// The damage could hide any number of writes, including the addition of other voters.
  @Test(arguments: [Doubt.fileIsShort, .watermarkIsMissing])
  func apparentSoleVoterDoesNotContinueIfInDoubt(doubt: Doubt) throws {
    let sole = try SingleNodeFixture(Self.options)
    _ = sole.propose([Bytes("entry")])
    try sole.flipBit(segment, at: 2 * Layout.page + Layout.frameHeader + Layout.bodyHeader)
    if doubt == .fileIsShort {
      try sole.disk.open(segment, .update).truncate(to: 3 * Layout.page)
    } else {
      try sole.disk.remove(WatermarkRecord.fileName)
    }
    #expect(
      try NodeRecovery(Diagnosis(DirectoryEvidence.collect(sole.disk)), in: sole.disk).lossRecord
        != nil)
  }

  @Test func lostInitialSnapshotIsFetchedFromPeer() throws {
    let initial = status.configuration.configuration
    try fixture.disk.remove(SnapshotName(index: 0, term: 0).description)
    try restart()
    try receive(terms: [1])
    #expect(repairRequest?.first == 0)
    try supply(batch(1...1, configuration: initial))
    #expect(status.configuration.configuration == initial)
    try restart()
    #expect(status.configuration.configuration == initial && status.lossRecord == nil)
  }

  // MARK: Commit hint

  @Test func committedPrefixIsAppliedWithoutLeaderAndNeverOverwritten() throws {
    try receive(terms: [1, 1, 1], commit: 2)
    idle()
    try fixture.reopen()
    fixture.fireTimer()
    #expect(status.applied == 2 && status.role == .follower)
    try receive(batch(2...2, term: 2))
    #expect(fixture.halt == .conflictBelowCommit(2, commit: 2))
  }

  @Test func commitHintIsIgnoredIfTruncatedEntryReappears() throws {
    try receive(terms: [1, 1])
    try receive(batch(2...2, term: 2), commit: 2)
    idle()
    try zero(pages: 3..<16)
    try restart()
    #expect(status.last == LogPosition(term: 1, index: 2) && status.commit == 0)
  }

  @Test func commitHintWaitsForDurableTerm() throws {
    try receive(terms: [1])
    idle()
    fixture.autoCompletes = false
    let heartbeat = AppendRequest(
      previous: status.last, commit: 1, epoch: ReplicationEpoch(boot: fixture.node.boot))
    fixture.deliver(.append(heartbeat), from: peers[1], term: 3)
    // The vote write stays pending, while background jobs complete.
    fixture.autoCompletes = true
    idle()
    try restart()
    #expect(status.hardState.term == 1 && status.commit == 0)
  }

  @Test(arguments: [true, false]) func stateMachineAheadOfDamagedLogWaitsForCatchUp(
    hasWatermark: Bool
  ) throws {
    try receive(terms: [1, 1, 1], commit: 3)
    if hasWatermark { idle() }
    try zero(pages: 2..<16)
    let status = try NodeOpener.open(
      1, fixture.disk, group: fixture.node.group, options: Self.options, seed: 5, reporter: .silent
    ).start(applied: 3, seed: 6, at: .zero).status
    #expect(status.halt == nil && status.lossRecord != nil)
  }

  // MARK: Uncommitted corrupt entries

  enum SecondPeer: CaseIterable {
    case lacksEntry, hasCorruptCopy, hasLossRecord, isInEarlierTerm, wasWiped
  }

  @Test(arguments: SecondPeer.allCases) func leaderDiscardsEntryOnlyIfQuorumNeverHadIt(
    second: SecondPeer
  ) throws {
    try receive(terms: [1])
    try receive(batch(2...3))
    idle()
    try flipPayload(page: 2, at: "entry 2".count)
    try restart()
    fixture.advanceTime(.milliseconds(900))
    fixture.deliver(.preVoteReply(VoteReply(term: 2, isGranted: true)), from: peers[0], term: 1)
    fixture.deliver(.voteReply(VoteReply(term: 2, isGranted: true)), from: peers[0], term: 2)
    try #require(status.role == .leader)
    fixture.deliver(.repairReply(RepairReply(first: 3, compacted: 0)), from: peers[0], term: 2)
    let reply = RepairReply(
      first: 3, compacted: 0, term: second == .hasCorruptCopy ? 1 : 0,
      mayHaveLostEntries: second == .hasLossRecord)
    let sender = second == .wasWiped ? Member(id: 3, incarnation: UID(high: 9, low: 9)) : peers[1]
    fixture.deliver(.repairReply(reply), from: sender, term: second == .isInEarlierTerm ? 1 : 2)
    // The entire batch is discarded, so that no part of a proposal remains.
    #expect(status.last.index == (second == .lacksEntry ? 1 : 4))
    #expect(status.role == (second == .lacksEntry ? .follower : .leader))
  }
}
