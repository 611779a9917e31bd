import LogBuffers
import LogFormat
import LogIO
import LogRecovery
import LogStorage
import Raft
import RaftNode
import SimulatedIO
import SystemPackage
import TestSupport
import Testing

/// Tests that a running node verifies and repairs the files that only its next start reads.
@Suite struct FileScrubTests {
  enum Damage: CaseIterable { case bitFlip, truncation, deletion, staleCopy }

  private final class ExhaustedDirectory: ForwardingDirectory {
    let directory: any StorageDirectory

    init(_ directory: any StorageDirectory) { self.directory = directory }

    func open(_ name: String, _ access: FileAccess) throws(StorageError) -> any StorageFile {
      throw StorageError(.open, path: name, errno: .tooManyOpenFiles)
    }
  }

  private let fixture: SingleNodeFixture

  init() throws {
    var options = NodeOptions()
    options.engine.reserveBytes = 0
    options.scrubCycle = .seconds(3600)
    fixture = try SingleNodeFixture(options)
  }

  /// Restarts the node and commits an entry, which changes every metadata file.
  private func restart() throws {
    try fixture.reopen()
    for _ in 0..<100 where fixture.node.roleKind != .leader { fixture.fireTimer() }
    _ = fixture.propose([Bytes("entry")])
    fixture.advanceTime(.seconds(1))
    // The first scrub drops the segment that recovery replaced.
    fixture.step(.scrub)
  }

  private func damageFindings() throws -> [Finding] {
    let evidence = try DirectoryEvidence.collect(fixture.disk.afterPowerLoss())
    return Diagnosis(evidence).findings.filter { $0.verdict != .leftover }
  }

  @Test(
    arguments: [
      [ManifestHeader.names[0]], [ManifestHeader.names[1]], ManifestHeader.names, ["vote-0"],
      ["vote-1"], VoteFile.names, ["watermark"],
    ], Damage.allCases)
  func damagedMetadataIsRewritten(names: [String], damage: Damage) throws {
    let old = try fixture.disk.open(names[0], .read).read(1 << 20, at: 0)
    try restart()
    var executor = DiskExecutor(directory: fixture.disk)
    for name in names {
      switch damage {
      case .bitFlip: try fixture.flipBit(name, at: 20)
      case .truncation: try executor.run(.truncate(name, to: old.count / 2))
      case .deletion: try executor.run(.remove(name))
      case .staleCopy: try executor.run([.create(name, zeros: 0), .write(name, old, at: 0)])
      }
      try executor.run((damage == .deletion ? [] : [.sync(name)]) + [.syncDirectory(nil)])
    }
    fixture.step(.scrub)
    #expect(fixture.corruptionReports.count == names.count)
    #expect(fixture.repairedFiles == names)
    #expect(try damageFindings() == [])

    let before = (fixture.node.durableState, fixture.node.lastPosition)
    try fixture.reopen()
    let after = (fixture.node.durableState, fixture.node.lastPosition)
    #expect(before == after)
  }

  @Test func metadataIsScrubbedAfterStartAndOncePerCycle() throws {
    try fixture.reopen()
    // The node's own writes never cover the end of the watermark file.
    try fixture.flipBit("watermark", at: -1)
    fixture.advanceTime(.seconds(1))
    #expect(fixture.repairedFiles == ["watermark"])
    try fixture.flipBit("watermark", at: -1)
    fixture.advanceTime(.seconds(3599))
    #expect(fixture.repairedFiles.count == 1)
    fixture.advanceTime(.seconds(1))
    #expect(fixture.repairedFiles.count == 2)
  }

  @Test func writeInFlightIsNotReportedAsStale() {
    _ = fixture.propose([Bytes("entry")])
    fixture.autoCompletes = false
    fixture.advanceTime(.seconds(1))
    fixture.step(.scrub)
    #expect(fixture.corruptionReports == [])
  }

  @Test func voteRewriteIsRetriedAfterDiskWasFull() throws {
    try restart()
    try fixture.flipBit("vote-1", at: 20)
    fixture.disk.capacity = fixture.disk.usedBytes
    fixture.step(.scrub)
    #expect(fixture.halt == nil)
    #expect(fixture.repairedFiles == [])
    fixture.disk.capacity = nil
    fixture.advanceTime(.seconds(10))
    #expect(fixture.corruptionReports.count == 1)
    #expect(fixture.repairedFiles == ["vote-1"])
  }

  @Test func corruptFallbackSnapshotIsQuarantined() throws {
    fixture.takeSnapshot(Bytes([1, 2, 3]), at: fixture.node.applied)
    try fixture.flipBit("snapshot-0-0", at: 20)
    for _ in 0..<2 { fixture.step(.scrub) }
    #expect(fixture.corruptionReports.count == 1)
    #expect(fixture.repairedFiles == ["snapshot-0-0"])
    _ = try fixture.disk.open("quarantine/snapshot-0-0.boot-\(fixture.node.boot.counter)", .read)
  }

  @Test func truncatedActiveSegmentIsEnded() throws {
    try restart()
    let manifest = try #require(try DirectoryEvidence.collect(fixture.disk).manifest)
    let active = try #require(manifest.state.segments.last)
    try fixture.disk.open(active.fileName, .update).truncate(to: active.capacity / 2)
    fixture.step(.scrub)
    #expect(fixture.repairedFiles == [active.fileName])
    #expect(try damageFindings() == [])
  }

  @Test func transientErrorPostponesScrub() throws {
    try restart()
    fixture.takeSnapshot(Bytes([1, 2, 3]), at: fixture.node.applied)
    fixture.scrubDirectory = ExhaustedDirectory(fixture.disk)
    fixture.step(.scrub)
    #expect(fixture.corruptionReports == [])

    let snapshots = try fixture.disk.list().map(\.name).filter { SnapshotName($0) != nil }
    for name in snapshots + ["vote-0"] { try fixture.flipBit(name, at: 20) }
    fixture.scrubDirectory = nil
    fixture.advanceTime(.seconds(10))
    #expect(fixture.corruptionReports.count == 3)
  }
}
