import LogFormat
import LogIO
import LogRecovery
import SimulatedIO
import Testing

/// Tests that `StableScan` distinguishes the changes of a concurrent writer from damage.
@Suite struct StableScanTests {
  /// Creates a log with entries 1-2 in a sealed segment and entry 3 in the active segment.
  private func twoSegments() throws -> (log: LogFixture, first: SegmentFixture) {
    var log = try LogFixture()
    try log.segment.entry()
    try log.segment.entry()
    let first = try log.roll(isSealed: true)
    try log.segment.entry()
    try log.segment.marker()
    return (log, first)
  }

  /// The compaction deletes a segment after the scan has read the manifest that lists it.
  @Test(arguments: [[true], [false, true]])
  func compactionDuringScanIsNotReportedAsLoss(locked: [Bool]) throws {
    let (log, first) = try twoSegments()
    let disk = WatchedDisk(log.disk, locked: locked)
    var compacted = log
    var didCompact = false
    disk.onOpen = { name in
      guard name == VoteFile.names[0], !didCompact else { return }
      didCompact = true
      do {
        try compacted.edit([.logStart(3, previousTerm: 0), .dropped(first.header.uid)])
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
    var (log, _) = try twoSegments()
    try log.edit(
      [.closed(log.segment.header.uid, ordinal: log.segment.ordinal)],
      copies: [ManifestHeader.names[0]])
    let scan = try StableScan(WatchedDisk(log.disk, locked: locked))
    #expect(scan.isLive)
    #expect(scan.findings.isEmpty)
    let stopped = try StableScan(WatchedDisk(log.disk, locked: [false]))
    #expect(!stopped.isLive)
    #expect(stopped.findings.map(\.verdict) == [.badManifestCopy])
  }

  /// An unsealed segment is normal while a writer is live, even if the writer has only just locked
  /// the directory.
  @Test func writerThatStartsDuringScanIsDetected() throws {
    var log = try LogFixture()
    try log.segment.entry()
    try log.roll(isSealed: false)
    let scan = try StableScan(WatchedDisk(log.disk, locked: [false, true]))
    #expect(scan.isLive)
    #expect(scan.findings.isEmpty)
    let stopped = try StableScan(WatchedDisk(log.disk, locked: [false]))
    #expect(stopped.findings.map(\.verdict) == [.unsealed])
  }

  @Test(arguments: [[true], [false], [false, true], [true, false]])
  func missingSegmentIsReportedWithOrWithoutWriter(locked: [Bool]) throws {
    let (log, first) = try twoSegments()
    try log.disk.remove(first.name)
    let scan = try StableScan(WatchedDisk(log.disk, locked: locked))
    #expect(scan.findings.map(\.verdict) == [.lostFile])
    #expect(scan.severity == .lost)
  }
}
