import LogBuffers
import LogFormat
import LogIO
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

  @Test func emptyDirectoryAndStandaloneLogAreRejected() throws {
    #expect(throws: LogError.self) { try QuorumRecovery(from: SimulatedDisk()) }
    let standalone = SimulatedDisk()
    _ = try LogOpener.open(standalone, options: NodeOptions().engine, seed: 1, reporter: .silent)
    let error = #expect(throws: LogError.self) { try QuorumRecovery(from: standalone) }
    #expect(error?.code == .foreign)
  }
}
