import LogFormat
import LogIO
import LogRecovery
import SimulatedIO
import Testing

/// Tests that `StableScan` distinguishes the changes of a concurrent writer from damage.
@Suite struct StableScanTests {
  /// Creates a log with entries 1-2 in a sealed segment and entry 3 in the active segment.
  private func makeTwoSegmentLog() throws -> (log: LogFixture, first: SegmentFixture) {
    var log = try LogFixture()
    try log.segment.appendEntry()
    try log.segment.appendEntry()
    let first = try log.roll(isSealed: true)
    try log.segment.appendEntry()
    try log.segment.appendMarker()
    return (log, first)
  }

  /// A segment is not reported as lost if a compaction deletes it after the scan has read the
  /// manifest.
  @Test(arguments: [[true], [false, true]])
  func compactionDuringScanIsNotReportedAsLoss(locked: [Bool]) throws {
    let (log, first) = try makeTwoSegmentLog()
    let disk = InterceptingDisk(log.disk, lockStates: locked)
    var compacted = log
    var didCompact = false
    disk.onOpen = { name in
      guard name == VoteFile.names[0], !didCompact else { return }
      didCompact = true
      do {
        try compacted.appendEdit([.logStart(3, previousTerm: 0), .dropped(first.header.uid)])
        try log.disk.remove(first.name)
      } catch {
        Issue.record(error)
      }
    }
    let scan = try StableScan(disk)
    #expect(didCompact)
    #expect(scan.findings.isEmpty)
    let view = try #require(LogView(scan.diagnosis, in: disk))
    #expect(view.firstIndex == 3 && view.lastIndex == 3)
  }

  @Test(arguments: [[true], [false, true]])
  func manifestEditInProgressIsNotReported(locked: [Bool]) throws {
    var (log, _) = try makeTwoSegmentLog()
    try log.appendEdit(
      [.closed(log.segment.header.uid, ordinal: log.segment.ordinal)],
      copies: [ManifestHeader.names[0]])
    let scan = try StableScan(InterceptingDisk(log.disk, lockStates: locked))
    #expect(scan.isLive)
    #expect(scan.findings.isEmpty)
    let stopped = try StableScan(InterceptingDisk(log.disk, lockStates: [false]))
    #expect(!stopped.isLive)
    #expect(stopped.findings.map(\.verdict) == [.badManifestCopy])
  }

  @Test(arguments: [true, false]) func readerTellsLaterTrimFromLoss(isTrimmed: Bool) throws {
    var (log, first) = try makeTwoSegmentLog()
    let view = try #require(LogView(try StableScan(log.disk)))
    if isTrimmed {
      try log.appendEdit([.logStart(3, previousTerm: 0), .dropped(first.header.uid)])
    }
    try log.disk.remove(first.name)
    let error = #expect(throws: LogError.self) { try view.replay { _ in true } }
    #expect(error?.code == (isTrimmed ? .trimmed : .lost))
  }

  @Test func damageBetweenTwoScansIsReported() throws {
    let (log, _) = try makeTwoSegmentLog()
    try log.disk.remove(VoteFile.names[0])
    let scan = try StableScan(
      InterceptingDisk(log.disk, lockStates: [true]),
      pause: {
        try? log.disk.write(Bytes("noise"), to: log.segment.name, at: log.segment.frames[0].offset)
      })
    #expect(scan.findings.map(\.verdict).contains(.corruptBatch))
  }

  @Test(arguments: 1...4, [false, true])
  func lossIsReportedAlthoughEveryScanIsDisturbed(afterScan: Int, isActive: Bool) throws {
    var (log, first) = try makeTwoSegmentLog()
    try log.disk.remove(VoteFile.names[0])
    let disk = InterceptingDisk(log.disk, lockStates: [true])
    disk.onOpen = { name in
      if name == VoteFile.names[1] { try? log.appendEdit([.logStart(1, previousTerm: 0)]) }
    }
    var scans = 0
    let scan = try StableScan(
      disk,
      pause: {
        scans += 1
        if scans == afterScan { try? log.disk.remove(isActive ? log.segment.name : first.name) }
      })
    #expect(scans == 4 && scan.severity == .lost)
  }

  @Test func outdatedManifestsAreReportedWhileWriterMakesEdits() throws {
    var (log, _) = try makeTwoSegmentLog()
    func loseEdit() {
      #expect(throws: Never.self) {
        try log.appendEdit([], copies: [])
        try log.segment.appendBatch([.filler(10)], manifestEdit: log.position.number)
      }
    }
    loseEdit()
    let scan = try StableScan(InterceptingDisk(log.disk, lockStates: [true]), pause: loseEdit)
    #expect(scan.findings.map(\.verdict) == [.corruptManifest])
  }

  /// An unsealed segment is normal while a writer is live, even if the writer has only just locked
  /// the directory.
  @Test func writerThatStartsDuringScanIsDetected() throws {
    var log = try LogFixture()
    try log.segment.appendEntry()
    try log.roll(isSealed: false)
    let scan = try StableScan(InterceptingDisk(log.disk, lockStates: [false, true]))
    #expect(scan.isLive)
    #expect(scan.findings.isEmpty)
    let stopped = try StableScan(InterceptingDisk(log.disk, lockStates: [false]))
    #expect(stopped.findings.map(\.verdict) == [.unsealed])
  }

  @Test(arguments: [[true], [false], [false, true], [true, false]])
  func missingSegmentIsReportedWithOrWithoutWriter(locked: [Bool]) throws {
    let (log, first) = try makeTwoSegmentLog()
    try log.disk.remove(first.name)
    let scan = try StableScan(InterceptingDisk(log.disk, lockStates: locked))
    #expect(scan.findings.map(\.verdict) == [.lostFile])
    #expect(scan.severity == .lost)
  }
}
