import LogBuffers
import LogFormat
import LogIO
import LogRecovery
import LogStorage
import Raft
import RaftNode
import SimulatedIO
import Testing

/// Tests a node whose state machine retains entries.
@Suite struct NodeRetentionTests {
  private let leader = Member(id: 2, incarnation: UID(high: 1, low: 2))

  /// Returns a sole voter with 40 entries in several segments, and a snapshot of all of them.
  private func makeSoleVoter(retainingFrom first: LogIndex) throws -> SingleNodeFixture {
    var options = NodeOptions()
    options.engine.segmentBytes = 64 << 10
    options.engine.initialSegmentBytes = 64 << 10
    options.engine.compression = .none
    let fixture = try SingleNodeFixture(options)
    fixture.firstRetained = first
    for index in 2...40 { _ = fixture.propose([Bytes("entry \(index).")]) }
    fixture.takeSnapshot(Bytes("state"), at: 40)
    return fixture
  }

  /// Installs a snapshot at index 10 that retains the entries after index 4.
  private func installSnapshot(on fixture: SingleNodeFixture, announcing boundary: LogIndex = 4)
    throws
  {
    var (info, file) = try fixture.makeSnapshotFile(
      at: SnapshotName(index: 10, term: 1), Bytes("state"), boundary: LogPosition(term: 1, index: 4)
    )
    info.boundary.index = boundary
    let chunk = FileChunk(
      file: .snapshot(info), offset: 0, bytes: file.count,
      epoch: ReplicationEpoch(boot: fixture.node.boot), firstContactIndex: 10)
    fixture.deliver(.chunk(chunk), from: leader, term: 1, chunk: file)
  }

  private func append(_ indices: ClosedRange<LogIndex>, to fixture: SingleNodeFixture) throws {
    var builder = BatchBuilder(group: fixture.node.group, firstIndex: indices.lowerBound)
    for index in indices { builder.append(Bytes("entry \(index).").span, kind: .data, term: 1) }
    let request = AppendRequest(
      previous: LogPosition(term: 1, index: indices.lowerBound - 1),
      entries: LogSlice(indices, term: 1, bytes: 100), commit: indices.upperBound,
      epoch: ReplicationEpoch(boot: fixture.node.boot), firstContactIndex: 10)
    fixture.deliver(
      .append(request), from: leader, term: 1, batches: [try Batch(builder.finish(.none).body)])
  }

  private func payload(at index: LogIndex, of node: borrowing Node, on disk: SimulatedDisk) throws
    -> Bytes?
  {
    let source = node.entries(from: index, through: index, bytesMax: 1 << 20)
    let batch = try source?.read(bytesMax: 1 << 20, in: disk).first?.batch
    return try batch?.entries(in: index...index).first?.payload
  }

  // MARK: Compaction

  @Test func releasedSegmentsAreDeletedOnIdleNode() throws {
    let fixture = try makeSoleVoter(retainingFrom: 30)
    for _ in 0..<3 { fixture.advanceTime(.seconds(1)) }
    try fixture.reopen()
    #expect((2...30).contains(fixture.node.firstIndex))
    #expect(try payload(at: 30, of: fixture.node, on: fixture.disk) == Bytes("entry 30."))
  }

  /// The entries that are kept for lagging followers do not include formerly retained ones.
  @Test func segmentsAreDeletedWhenNothingIsRetainedAnyMore() throws {
    let fixture = try makeSoleVoter(retainingFrom: 1)
    fixture.firstRetained = nil
    _ = fixture.propose([Bytes("delete")])
    #expect(fixture.snapshotRequestCount == 1)
    fixture.takeSnapshot(Bytes("state"), at: 41)
    #expect(fixture.node.firstIndex == 41)
  }

  @Test(arguments: [false, true]) func pinDelaysCompaction(untilSpaceIsShort: Bool) throws {
    let fixture = try makeSoleVoter(retainingFrom: 1)
    fixture.node.firstPinned = 10
    fixture.firstRetained = 41
    _ = fixture.propose([Bytes("trim")])
    fixture.takeSnapshot(Bytes("state"), at: 41)
    for _ in 0..<3 { fixture.advanceTime(.seconds(1)) }
    #expect(try payload(at: 10, of: fixture.node, on: fixture.disk) == Bytes("entry 10."))
    if !untilSpaceIsShort { fixture.node.firstPinned = .max }
    fixture.step(untilSpaceIsShort ? .capacityMeasured(1) : .unpinned)
    #expect(fixture.node.firstIndex == 41)
  }

  @Test func fullDiskDoesNotCompactRetainedEntries() throws {
    let fixture = try makeSoleVoter(retainingFrom: 5)
    fixture.disk.capacity = 0
    for _ in 0..<100 where !fixture.didReportDiskFull { _ = fixture.propose([Bytes("more")]) }
    try #require(fixture.didReportDiskFull)
    #expect(fixture.node.status.compacted == 4)
  }

  /// The core compacts on its own when a write fails, and the operator must still be warned.
  @Test func failedWriteThatCompactsUnarchivedEntriesCountsAsOverrun() throws {
    let fixture = try makeSoleVoter(retainingFrom: 5)
    fixture.node.archiveHold.firstIndex = 1
    fixture.node.archiveHold.bytesMax = .max
    fixture.disk.capacity = 0
    for _ in 0..<100 where !fixture.didReportDiskFull { _ = fixture.propose([Bytes("more")]) }
    try #require(fixture.node.status.compacted == 4)
    #expect(fixture.node.archiveHold.overruns == 1)
  }

  @Test func boundaryNeverMovesBackward() throws {
    let fixture = try makeSoleVoter(retainingFrom: 30)
    fixture.firstRetained = 0
    _ = fixture.propose([Bytes("more")])
    fixture.takeSnapshot(Bytes("state"), at: 41)
    let file = try SnapshotFile("snapshot-41-1", group: fixture.node.group, in: fixture.disk)
    #expect(file.info.boundary == LogPosition(term: 1, index: 29))
  }

  // MARK: Snapshots and space

  @Test func snapshotIsDueAfterEightTimesItsSize() throws {
    var options = NodeOptions()
    options.engine.compression = .none
    options.snapshots = SnapshotPolicy()
    options.snapshots?.logBytes = 64 << 10
    let fixture = try SingleNodeFixture(options)
    fixture.firstRetained = 1
    var random = SplitMix64(seed: 1)
    let block = Bytes((0..<100_000).map { _ in UInt8.random(in: 0...255, using: &random) })
    fixture.takeSnapshot(block, at: 1)
    for _ in 0..<7 { _ = fixture.propose([block]) }
    #expect(fixture.snapshotRequestCount == 0)
    _ = fixture.propose([block])
    #expect(fixture.snapshotRequestCount == 1)
  }

  @Test func growthOfTheStateCountsAsUsedSpace() throws {
    let fixture = try SingleNodeFixture()
    (fixture.firstRetained, fixture.snapshotBytes) = (1, 0)
    let block = Bytes("record")
    for _ in 0..<1500 { _ = fixture.propose([block]) }
    fixture.step(.capacityMeasured(40 << 20))
    #expect(fixture.node.budget.isShort == false)
    fixture.snapshotBytes = 15 << 20
    _ = fixture.propose([block])
    fixture.step(.capacityMeasured(40 << 20))
    #expect(fixture.propose([block]) == .rejected(.reclaimingSpace))
  }

  /// The state machine reports what it retains only after it has applied an entry.
  @Test func restartedNodeDoesNotCountRetainedLogAsSnapshotGrowth() throws {
    let fixture = try SingleNodeFixture()
    fixture.firstRetained = 1
    for _ in 0..<3000 { _ = fixture.propose([Bytes("record")]) }
    fixture.takeSnapshot(Bytes("state"), at: 2)
    try fixture.reopen()
    fixture.appliesEntries = false
    fixture.step(.capacityMeasured(40 << 20))
    #expect(fixture.node.isDiskFull == false)
  }

  // MARK: Catching up

  @Test func followerThatMadeRoomForASnapshotRemembersWhatItLacks() throws {
    let fixture = try SingleNodeFixture(peers: [leader])
    fixture.firstRetained = 5
    try installSnapshot(on: fixture)
    try append(5...12, to: fixture)
    fixture.step(.capacityMeasured(64 << 20))
    var (info, file) = try fixture.makeSnapshotFile(
      at: SnapshotName(index: 30, term: 1), Bytes("state"))
    info.bytes = 60 << 20
    let chunk = FileChunk(
      file: .snapshot(info), offset: 0, bytes: file.count,
      epoch: ReplicationEpoch(boot: fixture.node.boot), firstContactIndex: 10)
    #expect(fixture.node.lacksRetainedEntries == false)
    fixture.deliver(.chunk(chunk), from: leader, term: 1, chunk: file)
    #expect(fixture.node.firstIndex == 11 && fixture.snapshotRequestCount == 1)
    fixture.takeSnapshot(Bytes("state"), at: 12)
    try fixture.reopen()
    #expect(fixture.node.firstIndex == 13 && fixture.node.lossRecord == nil)
    #expect(fixture.node.lacksRetainedEntries == true)
    #expect(try QuorumRecovery(from: fixture.disk).retainedLoss == Loss(5...12))
    // Another leader still has the entry that releases them.
    fixture.firstRetained = 13
    try append(13...13, to: fixture)
    #expect(fixture.node.lacksRetainedEntries == false)
    #expect(fixture.snapshotRequestCount == 2)
  }

  @Test func announcedBoundaryDoesNotHideMissingRetainedEntries() throws {
    let fixture = try SingleNodeFixture(peers: [leader])
    fixture.firstRetained = 5
    try installSnapshot(on: fixture, announcing: 8)
    try append(9...12, to: fixture)
    #expect(fixture.node.lacksRetainedEntries == true)
    fixture.takeSnapshot(Bytes("state"), at: 12)
    #expect(try QuorumRecovery(from: fixture.disk).retainedLoss == Loss(5...8))
  }

  @Test func followerRestartsBehindSnapshotAndCatchesUp() throws {
    let fixture = try SingleNodeFixture(peers: [leader])
    try installSnapshot(on: fixture)
    #expect(fixture.node.applied == 10 && fixture.node.lastPosition.index == 4)
    try append(5...7, to: fixture)
    try fixture.reopen()
    #expect(fixture.node.lastPosition.index == 7 && fixture.node.lossRecord == nil)
    fixture.advanceTime(.seconds(100))
    #expect(fixture.node.roleKind == .follower)
    try append(8...11, to: fixture)
    try fixture.reopen()
    #expect(fixture.node.firstIndex == 5 && fixture.node.lastPosition.index == 11)
    #expect(try payload(at: 5, of: fixture.node, on: fixture.disk) == Bytes("entry 5."))
  }

  @Test func interruptedInstallationResetsLogToBoundary() throws {
    let fixture = try SingleNodeFixture(peers: [leader])
    fixture.autoCompletes = false
    try installSnapshot(on: fixture)
    for _ in 0..<20 where fixture.node.snapshotIndex != 10 { fixture.runPendingJobs() }
    try #require(fixture.node.snapshotIndex == 10 && fixture.node.firstIndex == 1)
    try fixture.reopen()
    #expect(fixture.node.lastPosition == LogPosition(term: 1, index: 4))
    #expect(fixture.node.roleKind == .follower && fixture.node.applied == 10)
  }

  // MARK: Quorum recovery

  /// Creates the new cluster and checks that its log starts at `first` and reaches the snapshot.
  private func expectCluster(from recovery: QuorumRecovery, startsAt first: LogIndex) throws {
    let disk = SimulatedDisk()
    let group = try recovery.createCluster(
      7, at: "there:1", in: disk, options: NodeOptions(), seed: 3, reporter: .silent)
    let opened = try NodeOpener.open(
      7, disk, group: group, options: NodeOptions(), seed: 4, reporter: .silent)
    #expect(opened.snapshot?.info.boundary.index == first - 1)
    let node = opened.start(applied: recovery.snapshot.index, seed: 5, at: .zero)
    let status = node.status
    #expect(status.compacted == first - 1 && status.last.index == recovery.last.index + 1)
    #expect(status.halt == nil && status.members.map(\.id) == [7])
    for index in first..<recovery.last.index + 1 {
      let payload = try payload(at: index, of: node, on: disk)
      #expect(payload == Bytes("entry \(index)."))
    }
  }

  @Test(arguments: [[], ManifestHeader.names])
  func quorumRecoveryCopiesRetainedEntries(without names: [String]) throws {
    let fixture = try makeSoleVoter(retainingFrom: 5)
    fixture.step(.close)
    for name in names { try fixture.disk.remove(name) }
    let recovery = try QuorumRecovery(from: fixture.disk)
    #expect(recovery.retainedLoss == nil && recovery.last.index == 40)
    try expectCluster(from: recovery, startsAt: 5)
  }

  @Test func quorumRecoveryLosesRetainedEntriesThroughCorruptOne() throws {
    let fixture = try makeSoleVoter(retainingFrom: 5)
    fixture.step(.close)
    for file in try fixture.disk.list() where SegmentName(file.name) != nil {
      let bytes = try fixture.disk.open(file.name, .read).read(file.size, at: 0).array
      guard let range = bytes.firstRange(of: Array("entry 20.".utf8)) else { continue }
      try fixture.flipBit(file.name, at: range.lowerBound)
    }
    let recovery = try QuorumRecovery(from: fixture.disk)
    #expect(recovery.retainedLoss == Loss(5...20) && recovery.last.index == 40)
    try expectCluster(from: recovery, startsAt: 21)
  }

  @Test(arguments: [[], ManifestHeader.names])
  func quorumRecoveryKeepsRetainedEntriesAfterMissingSegment(without names: [String]) throws {
    let fixture = try makeSoleVoter(retainingFrom: 5)
    _ = fixture.propose([Bytes("entry 41.")])
    fixture.step(.close)
    let segments = try fixture.disk.list().compactMap { SegmentName($0.name) }
      .sorted { $0.sequence < $1.sequence }
    try #require(segments.count > 2)
    for name in names + [segments[1].description] { try fixture.disk.remove(name) }
    let recovery = try QuorumRecovery(from: fixture.disk)
    let first = segments[2].firstIndex
    #expect(recovery.retainedLoss == Loss(5...first - 1) && recovery.last.index == 41)
    try expectCluster(from: recovery, startsAt: first)
  }

  /// A node compacts corrupt entries that its peers no longer have, even if it still retains them.
  @Test func quorumRecoveryLosesRetainedEntriesThatWereCompacted() throws {
    let fixture = try makeSoleVoter(retainingFrom: 5)
    fixture.step(.close)
    let plan = try LogOpener.open(
      fixture.disk, options: EngineOptions(), isMember: true, seed: 1, reporter: .silent)
    var engine = LogEngine(plan.opened, options: EngineOptions(), seed: 2)
    _ = try engine.compact(through: 20)
    _ = try engine.close()
    var driver = SynchronousDriver(directory: fixture.disk, onFailure: .abort)
    while try driver.runNextJob(of: &engine) {}
    #expect(try QuorumRecovery(from: fixture.disk).retainedLoss == Loss(5...20))
  }

  @Test func quorumRecoveryBehindSnapshotLosesRetainedEntries() throws {
    let fixture = try SingleNodeFixture(peers: [leader])
    try installSnapshot(on: fixture)
    try append(5...7, to: fixture)
    fixture.step(.close)
    let recovery = try QuorumRecovery(from: fixture.disk)
    #expect(recovery.retainedLoss == Loss(5...10) && recovery.last.index == 10)
    try expectCluster(from: recovery, startsAt: 11)
  }
}
