import LogBuffers
import LogFormat
import LogIO
import LogRecovery
import SimulatedIO
import TestSupport
import Testing

/// Tests that a finding about a manifest or vote file identifies the copy and the byte offset.
@Suite struct FindingLocationTests {
  /// Creates a log whose manifest has two edits.
  private func makeLog() throws -> LogFixture {
    var log = try LogFixture()
    try log.segment.appendEntry()
    try log.close()
    return log
  }

  private func onlyFinding(_ log: LogFixture) throws -> Finding {
    let findings = try log.diagnose().findings
    return try #require(findings.count == 1 ? findings.first : nil, "\(findings)")
  }

  @Test(arguments: ManifestHeader.names)
  func missingManifestIsReportedAtOffsetZero(name: String) throws {
    let log = try makeLog()
    try log.disk.remove(name)
    let finding = try onlyFinding(log)
    #expect(finding.verdict == .badManifestCopy && finding.file == name && finding.offset == 0)
  }

  @Test(arguments: ManifestHeader.names)
  func corruptManifestHeaderIsReportedAtItsChecksum(name: String) throws {
    let log = try makeLog()
    try log.disk.flipBit(name, at: 100)
    let finding = try onlyFinding(log)
    #expect(finding.verdict == .badManifestCopy && finding.file == name && finding.offset == 8)
  }

  @Test(arguments: ManifestHeader.names)
  func corruptEditIsReportedAtItsStart(name: String) throws {
    let log = try makeLog()
    let start = log.position.end - Layout.sector
    try log.disk.flipBit(name, at: start + 30)
    let finding = try onlyFinding(log)
    #expect(finding.file == name && finding.offset == start)
  }

  @Test func newerManifestIsReportedInPreferenceToCorruptCopy() throws {
    let log = try makeLog()
    let (first, second) = (ManifestHeader.names[0], ManifestHeader.names[1])
    try log.disk.flipBit(first, at: 100)
    let newer = try log.disk.bytes(of: second).replacing(at: 12, with: UInt16(3))
      .updatingChecksum(at: 8, covering: 12..<Layout.manifestHeader)
    try log.disk.write(newer, to: second, at: 0)
    let finding = try #require(try log.diagnose().findings.first { $0.verdict == .unsupported })
    #expect(finding.file == second && finding.offset == 12)
  }

  @Test func conflictingManifestsAreReportedAtDivergingEdit() throws {
    let log = try makeLog()
    let start = log.position.end
    let boots = [Boot(counter: 2, random: 1), Boot(counter: 2, random: 2)]
    for (name, boot) in zip(ManifestHeader.names, boots) {
      let edit = ManifestEdit(number: log.position.number + 1, changes: [.opened(boot)])
      let bytes = edit.encoded(previousChecksum: log.position.checksum).bytes
      try log.disk.write(bytes, to: name, at: start)
    }
    let finding = try #require(try log.diagnose().findings.first { $0.verdict == .corruptManifest })
    #expect(finding.offset == start)
  }

  @Test(arguments: VoteFile.names)
  func corruptVoteIsReportedAtItsChecksum(name: String) throws {
    let log = try makeLog()
    try log.disk.flipBit(name, at: 100)
    let finding = try onlyFinding(log)
    #expect(finding.verdict == .badVoteCopy && finding.file == name && finding.offset == 8)
  }

  @Test func rangeFormatHandlesEmptySingleClosedAndOpenRanges() {
    #expect(RangeFormat.entries(4, 3) == "no entries")
    #expect(RangeFormat.entries(4, 4) == "entry 4")
    #expect(RangeFormat.entries(4...9) == "entries 4-9")
    #expect(RangeFormat.entries(4, nil) == "entries from 4 onward")
  }
}
