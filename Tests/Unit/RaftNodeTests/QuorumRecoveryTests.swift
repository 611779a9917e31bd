import LogBuffers
import LogFormat
import LogIO
import LogRecovery
import LogStorage
import Raft
import RaftNode
import SimulatedIO
import Testing

/// Tests creating a single-node cluster from a surviving member after permanent quorum loss.
@Suite struct QuorumRecoveryTests {
  /// Returns a closed node with nine entries and, optionally, a snapshot at `index`.
  private func makeMember(snapshotAt index: LogIndex?) throws -> SingleNodeFixture {
    let fixture = try SingleNodeFixture()
    for i in 2...9 { _ = fixture.propose([Bytes("entry \(i)")]) }
    if let index { fixture.takeSnapshot(Bytes("state"), at: index) }
    fixture.step(.close)
    return fixture
  }

  @Test(arguments: [nil, 5, 8] as [LogIndex?])
  func newClusterKeepsSnapshotAndEntries(_ snapshot: LogIndex?) throws {
    let fixture = try makeMember(snapshotAt: snapshot)
    let files = try fixture.disk.list()
    let recovery = try QuorumRecovery(from: fixture.disk)
    #expect(
      recovery.last == LogPosition(term: 1, index: 9) && recovery.members.members.map(\.id) == [1])
    #expect(recovery.snapshot.index == snapshot ?? 0)
    #expect(recovery.loss == nil)
    let disk = SimulatedDisk()
    let group = try recovery.createCluster(
      7, at: "there:1", in: disk, options: NodeOptions(), seed: 3, reporter: .silent)
    #expect(try fixture.disk.list() == files && group != recovery.group)
    // Open the new directory through the regular startup path.
    var random = SplitMix64(seed: 1)
    #expect(try NodeOpener.bootstrapState(of: disk, using: &random) == .member(of: group))
    let opened = try NodeOpener.open(
      7, disk, group: group, options: NodeOptions(), seed: 4, reporter: .silent)
    #expect(opened.snapshotIndex == snapshot ?? 0)
    let node = opened.start(applied: snapshot ?? 0, seed: 5, at: .zero)
    let status = node.status
    #expect(status.last == LogPosition(term: 2, index: 10) && status.hardState.term == 2)
    #expect(status.configuration.configuration.members.map(\.address) == ["there:1"])
    let found = node.entries(from: 9, through: 9, bytesMax: 1 << 20)
    let source = try #require(found)
    let batch = try source.read(bytesMax: 1 << 20, in: disk)[0]
    #expect(try batch.batch.entries(in: 9...9).map(\.payload) == [Bytes("entry 9")])
  }

  /// The copied snapshot lists only the new cluster's member. Nodes that join later receive this
  /// snapshot and must not see the old membership.
  @Test func copiedSnapshotContainsNewConfiguration() throws {
    let recovery = try QuorumRecovery(from: try makeMember(snapshotAt: 5).disk)
    let disk = SimulatedDisk()
    let group = try recovery.createCluster(
      7, at: "there:1", in: disk, options: NodeOptions(), seed: 3, reporter: .silent)
    let name = try #require(try disk.list().map(\.name).first { SnapshotName($0) != nil })
    let file = try SnapshotFile(name, group: group, in: disk)
    #expect(file.info.configuration.configuration.members.map(\.address) == ["there:1"])
  }

  /// Creates the new cluster, checks that it ends right after `recovery.last`, and returns its
  /// disk.
  @discardableResult
  private func createCluster(_ recovery: QuorumRecovery) throws -> SimulatedDisk {
    let disk = SimulatedDisk()
    _ = try recovery.createCluster(
      7, at: "there:1", in: disk, options: NodeOptions(), seed: 3, reporter: .silent)
    let created = try QuorumRecovery(from: disk)
    #expect(created.survivor.refusal == nil && created.loss == nil)
    #expect(created.last == LogPosition(term: 2, index: recovery.last.index + 1))
    return disk
  }

  @Test func entriesBeforeCorruptEntryAreKeptEvenInTheSameBatch() throws {
    var options = NodeOptions()
    options.engine.compression = .none
    let fixture = try SingleNodeFixture(options)
    _ = fixture.propose([Bytes("entry 2"), Bytes("entry 3"), Bytes("entry 4")])
    _ = fixture.propose([Bytes("entry 5")])
    fixture.step(.close)
    for file in try fixture.disk.list() where SegmentName(file.name) != nil {
      let bytes = try fixture.disk.open(file.name, .read).read(file.size, at: 0).array
      guard let range = bytes.firstRange(of: Array("entry 3".utf8)) else { continue }
      try fixture.flipBit(file.name, at: range.lowerBound)
    }
    let recovery = try QuorumRecovery(from: fixture.disk)
    #expect(recovery.survivor.refusal != nil)
    #expect(recovery.last.index == 2 && recovery.loss == Loss(3...5))
    try createCluster(recovery)
  }

  @Test(arguments: [VoteFile.names, ManifestHeader.names, VoteFile.names + ManifestHeader.names])
  func lostMetadataKeepsAllEntriesButCannotExcludeLoss(_ names: [String]) throws {
    let fixture = try makeMember(snapshotAt: 5)
    for name in names { try fixture.disk.remove(name) }
    let recovery = try QuorumRecovery(from: fixture.disk)
    #expect(recovery.last.index == 9 && recovery.loss == Loss(first: 10))
    try createCluster(recovery)
    // Only the commit hint shows that the lost writes replaced nothing after the snapshot.
    #expect(try recovery.staleEntries().entries.isEmpty)
    try fixture.disk.remove(WatermarkRecord.fileName)
    guard names == ManifestHeader.names else { return }
    #expect(try QuorumRecovery(from: fixture.disk).staleEntries().entries == [Loss(6...9)])
  }

  @Test func unreadableVoteFilesMayHideALossRecord() throws {
    let disk = try makeMember(snapshotAt: 5).disk
    func doubts() throws -> [Loss] {
      try Diagnosis(DirectoryEvidence.collect(disk)).doubts(in: disk).map(\.entries)
    }
    #expect(try doubts().isEmpty)
    disk.faults = VoteFile.names.map { .unreadable(file: $0, sector: 0) }
    #expect(try doubts() == [Loss(first: 1)])
  }

  /// Without the watermark, a log whose last writes were erased looks complete.
  @Test func crashWithoutWatermarkCannotExcludeLoss() throws {
    let fixture = try SingleNodeFixture()
    _ = fixture.propose([Bytes("entry 2")])
    let disk = SimulatedDisk(fixture.disk.state)
    try disk.remove(WatermarkRecord.fileName)
    #expect(try QuorumRecovery(from: disk).loss == Loss(first: 3))
  }

  @Test func existingLossRecordMustBeAccepted() throws {
    let fixture = try SingleNodeFixture()
    fixture.step(.peerObservedRollback(2))
    fixture.step(.close)
    let recovery = try QuorumRecovery(from: fixture.disk)
    #expect(recovery.loss == Loss(first: 2))
    try createCluster(recovery)
  }

  @Test func compactedLogWithoutSnapshotIsRejected() throws {
    // The log of a recovered cluster starts right after its snapshot.
    let disk = try createCluster(QuorumRecovery(from: makeMember(snapshotAt: 5).disk))
    try disk.remove(SnapshotName(index: 5, term: 1).description)
    let error = #expect(throws: LogError.self) { try QuorumRecovery(from: disk) }
    #expect(error?.message.contains("walinspect salvage") == true)
  }

  @Test func emptyDirectoryAndStandaloneLogAreRejected() throws {
    #expect(throws: LogError.self) { try QuorumRecovery(from: SimulatedDisk()) }
    let standalone = SimulatedDisk()
    _ = try LogOpener.open(standalone, options: NodeOptions().engine, seed: 1, reporter: .silent)
    let error = #expect(throws: LogError.self) { try QuorumRecovery(from: standalone) }
    #expect(error?.code == .foreign)
  }
}
