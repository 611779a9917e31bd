import LogBuffers
import LogFormat
import LogIO
import LogRecovery
import SimulatedIO
import TestSupport
import Testing

/// Tests torn and corrupt replacements. A replacement is a batch that truncates the log and appends
/// new entries in one write.
///
/// If recovery discards a replacement, the truncation must not take effect. If the replacement may
/// have been acknowledged, the reported loss must include the entries that it replaced.
@Suite struct TornReplacementTests {
  /// Creates a log with durable entries 1-6, followed by a batch that truncates after entry 3 and
  /// appends a new entry 4.
  private func makeLogWithReplacement() throws -> (log: LogFixture, frame: WrittenFrame) {
    var log = try LogFixture()
    for _ in 1...6 { try log.segment.appendEntry() }
    try log.segment.appendMarker()
    let frame = try log.segment.appendBatch([.filler(3000)], durable: 7, truncateAfter: 3)
    return (log, frame)
  }

  /// Creates the same log as `makeLogWithReplacement()`, but tears the replacement.
  private func makeLogWithTornReplacement() throws -> LogFixture {
    let (log, frame) = try makeLogWithReplacement()
    try log.segment.zero(frame.bodyEnd - 1200..<frame.end)
    return log
  }

  private func repair(
    _ log: LogFixture, _ keep: RepairPlan.Keep, accepting: [Loss] = []
  ) throws -> RepairPlan {
    var generator = SeededGenerator(seed: 17)
    let plan = try RepairPlan.make(
      for: try log.diagnose(.full), in: log.disk, accepting: accepting, acceptsStale: true,
      keep: keep,
      using: &generator)
    var executor = DiskExecutor(directory: log.disk)
    try executor.run(plan.steps)
    return plan
  }

  @Test func tornReplacementDoesNotTruncate() throws {
    let log = try makeLogWithTornReplacement()
    #expect(try log.diagnose().findings.map(\.verdict) == [.tornBody])
    #expect(try log.indices == Array(1...6))
    try LogFixture.open(log.disk)
    #expect(try log.indices == Array(1...6))
  }

  /// Both replay and repair read past the corrupt batch, and both must ignore the torn truncation.
  @Test func tornReplacementAfterCorruptBatchDoesNotTruncate() throws {
    let log = try makeLogWithTornReplacement()
    try log.segment.flipBit(at: log.segment.frames[1].offset + Layout.frameHeader + 70)
    #expect(try log.diagnose().findings.map(\.verdict) == [.corruptBatch, .tornBody])
    let read = try log.readAll()
    #expect(read.entries.map(\.index) == [1, 3, 4, 5, 6] && read.damage == 1)
    let plan = try repair(log, .after, accepting: [Loss(1...2)])
    #expect(plan.isAccepted && plan.losses == [Loss(1...2)])
    try LogFixture.open(log.disk)
    #expect(try log.indices == [3, 4, 5, 6])
  }

  /// Without a manifest, repair cannot rule out that the torn replacement was synced, so it reports
  /// the replaced entries as lost.
  @Test func tornReplacementWithoutManifestReportsReplacedEntriesAsLost() throws {
    let log = try makeLogWithTornReplacement()
    for name in ManifestHeader.names { try log.disk.remove(name) }
    let plan = try repair(log, .before)
    #expect(!plan.isAccepted && plan.losses == [Loss(4...6)])
    #expect(try repair(log, .before, accepting: plan.losses).isAccepted)
    try LogFixture.open(log.disk)
    #expect(try log.indices == [1, 2, 3])
  }

  /// Discarding a corrupt replacement restores the entries that it replaced. They are reported as
  /// possibly stale, because the replacement may have been acknowledged.
  @Test func ambiguousReplacementReportsReplacedEntriesAsPossiblyStale() throws {
    let (log, frame) = try makeLogWithReplacement()
    try log.segment.flipBit(at: frame.bodyEnd - 40)
    let finding = try #require(try log.diagnose().findings.first)
    #expect(finding.verdict == .ambiguousTail && finding.possiblyTruncated == 4...6)
    #expect(finding.firstIndex == 4 && finding.lastIndex == 6)
    #expect(finding.detail.contains("may be stale"))
    #expect(try repair(log, .before).losses == [Loss(4...6)])
  }

  /// Recovery also discards the batches after the corrupt batch, so the loss includes the entries
  /// that they added or replaced.
  @Test func ambiguousTailIncludesEffectsOfLaterBatches() throws {
    var log = try LogFixture()
    for _ in 1...6 { try log.segment.appendEntry() }
    try log.segment.appendMarker()
    let frame = try log.segment.appendEntry(durable: 7)
    try log.segment.appendBatch([.filler(100)], durable: 7, truncateAfter: 3)
    try log.segment.appendEntry(durable: 7)
    try log.segment.flipBit(at: frame.bodyEnd - 1)
    let findings = try log.diagnose().findings
    #expect(findings.map(\.verdict) == [.ambiguousTail])
    #expect(findings.first?.firstIndex == 4 && findings.first?.lastIndex == 7)
    #expect(findings.first?.possiblyTruncated == 4...6)
    #expect(try repair(log, .before).losses == [Loss(4...7)])
    try LogFixture.open(log.disk)
    #expect(try log.indices == Array(1...6))
  }

  /// The torn replacement would have removed the lost entry 5. Its truncation does not take effect,
  /// so the loss must still be accepted.
  @Test func discardedTruncationDoesNotHideEarlierLoss() throws {
    var log = try LogFixture()
    for _ in 1...5 { try log.segment.appendEntry() }
    try log.segment.appendMarker()
    let torn = try log.segment.appendBatch([.filler(3000)], durable: 6, truncateAfter: 2)
    try log.segment.appendBatch([.filler(100)], durable: 6)
    try log.segment.zero(torn.bodyEnd - 1200..<torn.end)
    try log.segment.zero(log.segment.frames[4].range)
    let findings = try log.diagnose().findings
    #expect(findings.map(\.verdict.preventsOpen) == [true, false])
    #expect(findings[0].firstIndex == 5 && findings[0].lastIndex == nil)
    #expect(try log.readAll().entries.map(\.index) == Array(1...4))
    #expect(try log.readAll().damage == 1)
    let plan = try repair(log, .before)
    #expect(!plan.isAccepted && plan.losses == [Loss(first: 5)])
  }

  /// A torn replacement does not narrow the range of an earlier loss.
  ///
  /// The lost batch contains entries 5-9, and the torn replacement would have truncated after entry
  /// 6.
  @Test func discardedTruncationWithinLostBatchDoesNotReduceLoss() throws {
    var log = try LogFixture()
    for _ in 1...4 { try log.segment.appendEntry() }
    let lost = try log.segment.appendBatch((5...9).map { .filler(50, $0) })
    try log.segment.appendMarker()
    let torn = try log.segment.appendBatch([.filler(3000)], durable: 6, truncateAfter: 6)
    try log.segment.appendBatch([.filler(100)], durable: 6)
    try log.segment.zero(torn.bodyEnd - 1200..<torn.end)
    try log.segment.zero(lost.range)
    #expect(try repair(log, .before).losses == [Loss(first: 5)])
  }

  /// Only entries 3-4 are reported as possibly stale. The corrupt frame may have been a truncation,
  /// but the later torn truncation after entry 2 proves that entries 1-2 were still in the log.
  @Test func discardedTruncationNarrowsPossiblyStaleRange() throws {
    var log = try LogFixture()
    for _ in 1...4 { try log.segment.appendEntry() }
    try log.segment.appendControlFrame(.marker, durable: 4)
    let torn = try log.segment.appendBatch([.filler(3000)], durable: 5, truncateAfter: 2)
    try log.segment.zero(torn.bodyEnd - 1200..<torn.end)
    try log.segment.flipBit(at: log.segment.frames[4].offset + 17)
    let findings = try log.diagnose().findings
    #expect(findings.map(\.verdict.preventsOpen) == [true, false])
    #expect(findings[0].possiblyTruncated == 3...4)
  }

  /// The reported loss covers all replaced entries (4-6), although the intact body contains only
  /// entry 4.
  @Test(arguments: [true, false])
  func replacementWithCorruptFrameReportsAllReplacedEntries(_ hasManifest: Bool) throws {
    let (log, frame) = try makeLogWithReplacement()
    try log.segment.flipBit(at: frame.offset + 17)
    if hasManifest {
      let finding = try #require(try log.diagnose().findings.first)
      #expect(finding.verdict == .ambiguousTail && finding.possiblyTruncated == 4...6)
      #expect(finding.firstIndex == 4 && finding.lastIndex == 6)
    } else {
      for name in ManifestHeader.names { try log.disk.remove(name) }
    }
    let plan = try repair(log, .before)
    #expect(!plan.isAccepted && plan.losses == [Loss(4...6)])
  }

  /// Repair detects a zeroed replacement even without a manifest, because the next segment's header
  /// shows that entry 3 should have term 3.
  @Test func lostReplacementIsDetectedFromNextSegmentsPreviousTerm() throws {
    var log = try LogFixture()
    for _ in 1...3 { try log.segment.appendBatch([.filler(10)], term: 2) }
    let replacement = try log.segment.appendBatch([.filler(10)], term: 3, truncateAfter: 2)
    try log.roll(isSealed: false)
    let first = try #require(log.state.segments.first)
    try log.disk.write(.zeros(replacement.bytes.count), to: first.fileName, at: replacement.offset)
    for name in ManifestHeader.names { try log.disk.remove(name) }
    let plan = try repair(log, .before)
    #expect(!plan.isAccepted && plan.losses == [Loss(3...3)])
    _ = try repair(log, .before, accepting: plan.losses)
    try LogFixture.open(log.disk)
    #expect(try log.indices == [1, 2])
  }

  /// An unreadable sector in free space does not add to the loss. The corrupt batch has a valid
  /// frame, which shows that the batch ends before that sector.
  @Test func unreadableFreeSpaceDoesNotExtendLoss() throws {
    var log = try LogFixture()
    for _ in 1...3 { try log.segment.appendEntry() }
    try log.close()
    let last = log.segment.frames[2]
    try log.segment.flipBit(at: last.bodyEnd - 3)
    let sector = (last.end + 5 * Layout.page) / Layout.sector + 2
    log.disk.faults = [.unreadable(file: log.segment.name, sector: sector)]
    let plan = try repair(log, .before)
    #expect(!plan.isAccepted && plan.losses == [Loss(3...3)])
  }

  /// Repair fails without modifying any file if the edit number is too close to its limit, because
  /// the repaired log could not be opened.
  @Test func repairFailsIfEditNumberIsNearItsLimit() throws {
    var log = try LogFixture()
    try log.segment.appendBatch([.filler(80)], manifestEdit: Layout.indexMax - 10)
    #expect(try log.diagnose().blockingFindings.map(\.verdict) == [.corruptManifest])
    let before = try log.disk.contents()
    let error = #expect(throws: LogError.self) {
      try repair(log, .before, accepting: [Loss(first: 1)])
    }
    #expect(error?.message.contains("too close to its limit") == true)
    #expect(try log.disk.contents() == before)
  }

  /// A tailer throws if it starts within a loss that has no upper bound. The requested entry may be
  /// lost, so waiting for it might never end.
  @Test func tailerStartingPastOpenEndedLossThrows() throws {
    var log = try LogFixture()
    for _ in 1...3 { try log.segment.appendEntry() }
    try log.close()
    try log.segment.zero(log.segment.frames[2].range)
    #expect(try log.diagnose().blockingFindings.first?.verdict == .corruptBatch)
    var tailer = LogTailer(log.disk, from: 100)
    #expect(throws: LogError.self) {
      _ = try tailer.poll(onTruncation: { _ in }, into: { _ in true })
    }
  }

  /// Replay, the tailer and repair all report the loss of the zeroed frame 6. Only the torn frame
  /// after it shows that frame 6 existed and was durable.
  @Test func lossBeforeTornFrameIsReportedByAllReaders() throws {
    var log = try LogFixture()
    for _ in 1...6 { try log.segment.appendEntry() }
    let torn = try log.segment.appendBatch([.filler(3000)], durable: 6)
    try log.segment.zero(torn.bodyEnd - 1200..<torn.end)
    try log.segment.zero(log.segment.frames[5].range)
    let findings = try log.diagnose().findings
    #expect(findings.map(\.verdict) == [.corruptBatch, .tornBody])
    #expect(findings[0].firstIndex == 6 && findings[0].lastIndex == 6)
    let read = try log.readAll()
    #expect(read.entries.map(\.index) == Array(1...5) && read.damage == 1)
    var tailer = LogTailer(log.disk, from: 1)
    #expect(throws: LogError.self) {
      while try tailer.poll(onTruncation: { _ in }, into: { _ in true }) {}
    }
    #expect(try repair(log, .before).losses == [Loss(6...6)])
  }

  // MARK: Concurrent writer

  /// An append between two scans changes the details of the finding. `StableScan` must still
  /// recognize it as the same corruption.
  @Test func corruptionIsConfirmedWhileLogGrows() throws {
    var log = try LogFixture()
    for _ in 1...6 { try log.segment.appendEntry() }
    try log.segment.appendMarker()
    let last = log.segment.frames[5]
    let noise = Bytes([UInt8](repeating: 0xEE, count: last.bytes.count))
    try log.disk.write(noise, to: log.segment.name, at: last.offset)
    let disk = InterceptingDisk(log.disk, lockStates: [true])
    let scan = try StableScan(
      disk,
      pause: {
        do { try log.segment.appendEntry() } catch { Issue.record(error) }
      })
    #expect(log.segment.lastIndex > 6)
    #expect(scan.findings.map(\.verdict) == [.corruptBatch])
    let view = try #require(LogView(scan))
    #expect(throws: LogError.self) { try view.replay { _ in true } }
  }

  /// A file that simulates a concurrent append. The first read returns zeros for the hidden range,
  /// and later reads return the real bytes.
  private final class GrowingFile: ForwardingFile, @unchecked Sendable {
    let file: any StorageFile
    private let hidden: Range<Int>
    private var reads = 0

    init(_ file: any StorageFile, hiding hidden: Range<Int>) {
      self.file = file
      self.hidden = hidden
    }

    func read(_ count: Int, at offset: Int) throws(StorageError) -> Bytes {
      let bytes = try file.read(count, at: offset)
      reads += 1
      guard reads == 1 else { return bytes }
      var seen = bytes.array
      for i in hidden where i >= offset && i < offset + seen.count { seen[i - offset] = 0 }
      return Bytes(seen)
    }
  }

  /// Frames that are appended during a scan must not be reported as corrupt. Here, the scan sees
  /// one frame while it is incomplete, and then finds a later frame that proves it durable.
  @Test(arguments: [100, 6000])
  func framesAppendedDuringScanAreNotCorruption(_ bytes: Int) throws {
    // The file is larger than the scan window, so the scan needs more than one read.
    var segment = try SegmentFixture(capacity: 4 << 20)
    try segment.appendEntry()
    let first = try segment.appendEntry(bytes, durable: 1)
    try segment.appendEntry(100, durable: 2)
    for hidden in [first.offset..<segment.end, first.offset + 3000..<segment.end]
    where hidden.lowerBound < first.bodyEnd {
      let file = GrowingFile(try segment.disk.open(segment.name, .read), hiding: hidden)
      let scan = try SegmentScan.scan(
        file, header: segment.header, capacity: segment.capacity)
      #expect(scan.breaks.allSatisfy { $0.shape == .zeros || $0.later == .none })
      #expect(scan.batches.count == 3 || scan.batches.count == 1)
    }
  }
}
