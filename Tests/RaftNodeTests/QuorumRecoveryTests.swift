// QuorumRecoveryTests: a group of one that goes on from what a member of a lost group has.

import LogBuffers
import LogFormat
import LogIO
import LogStorage
import Raft
import RaftNode
import SimulatedIO
import Testing

@Suite struct QuorumRecoveryTests {
  /// A member with entries, and a snapshot of some of them.
  private func member(snapshotAt index: LogIndex?) throws -> SingleNodeFixture {
    let lone = try SingleNodeFixture()
    for i in 2...9 { _ = lone.propose([Bytes("entry \(i)")]) }
    if let index { lone.capture(Bytes("state"), at: index) }
    lone.step(.close)
    return lone
  }

  @Test(arguments: [nil, 5, 8] as [LogIndex?])
  func allThatThereIsIsHandedOn(_ snapshot: LogIndex?) throws {
    let lone = try member(snapshotAt: snapshot)
    let files = try lone.disk.list()
    let old = try QuorumRecovery(from: lone.disk)
    #expect(old.last == LogPosition(term: 1, index: 9) && old.members.members.map(\.id) == [1])
    #expect(old.snapshot.index == snapshot ?? 0)
    let disk = SimulatedDisk()
    let group = try old.createCluster(
      7, at: "there:1", in: disk, options: NodeOptions(), seed: 3, reporter: .silent)
    #expect(try lone.disk.list() == files && group != old.group)
    // As a program that starts finds it.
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

  /// Who joins a group later is told who belongs to it, and not who once did.
  @Test func theNewStateKnowsTheNewMember() throws {
    let old = try QuorumRecovery(from: try member(snapshotAt: 5).disk)
    let disk = SimulatedDisk()
    let group = try old.createCluster(
      7, at: "there:1", in: disk, options: NodeOptions(), seed: 3, reporter: .silent)
    let name = try #require(try disk.list().map(\.name).first { SnapshotName($0) != nil })
    let file = try SnapshotFile(name, group: group, in: disk)
    #expect(file.info.configuration.configuration.members.map(\.address) == ["there:1"])
  }

  @Test func whatIsNoMembersIsRefused() throws {
    #expect(throws: LogError.self) { try QuorumRecovery(from: SimulatedDisk()) }
    let alone = SimulatedDisk()
    _ = try LogOpener.open(alone, options: NodeOptions().engine, seed: 1, reporter: .silent)
    let error = #expect(throws: LogError.self) { try QuorumRecovery(from: alone) }
    #expect(error?.code == .foreign)
  }
}
