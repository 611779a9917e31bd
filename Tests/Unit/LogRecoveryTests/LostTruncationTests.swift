import LogBuffers
import LogFormat
import LogIO
import LogRecovery
import SimulatedIO
import TestSupport
import Testing

/// Tests the warning that a lost frame may have truncated earlier entries.
///
/// Readers must be warned that those entries may be stale, unless other evidence shows where the
/// log continued.
@Suite struct LostTruncationTests {
  /// Creates a log with entries 1-18 in three frames, then calls `appendFrame` to add a fourth
  /// frame.
  private func makeLog(
    _ appendFrame: (inout SegmentFixture) throws -> WrittenFrame
  ) throws -> (log: LogFixture, frame: WrittenFrame) {
    var log = try LogFixture()
    for i in 0..<3 {
      try log.segment.appendBatch((0..<6).map { .filler(50, i * 6 + $0) }, durable: UInt32(i))
    }
    let written = try appendFrame(&log.segment)
    return (log, written)
  }

  private func makeTruncatedLog() throws -> (log: LogFixture, frame: WrittenFrame) {
    try makeLog { try $0.appendControlFrame(.truncation, durable: 3, truncateAfter: 10) }
  }

  private func expectPossiblyTruncated(
    _ log: LogFixture, _ range: ClosedRange<LogIndex>?,
    sourceLocation: SourceLocation = #_sourceLocation
  ) throws {
    let diagnosis = try log.diagnose(.full)
    let finding = try #require(diagnosis.blockingFindings.first, sourceLocation: sourceLocation)
    #expect(
      diagnosis.blockingFindings.last?.possiblyTruncated == range, sourceLocation: sourceLocation)
    let warning = "may be stale"
    let hasWarning = diagnosis.blockingFindings.contains { $0.detail.contains(warning) }
    #expect(hasWarning == (range != nil), sourceLocation: sourceLocation)
    #expect(finding.verdict == .corruptBatch, sourceLocation: sourceLocation)
    let view = try #require(LogView(diagnosis, in: log.disk), sourceLocation: sourceLocation)
    var messages: [String] = []
    try view.replay(onDamage: { messages.append($0.message) }) { _ in true }
    // Readers correct a flipped bit, and then omit the truncated entries instead.
    let deliversStale = try range != nil && log.indices.contains(18)
    #expect(
      messages.contains { $0.contains(warning) } == deliversStale, sourceLocation: sourceLocation)
  }

  @Test(arguments: [false, true])
  func lostTruncationFrameMakesEarlierEntriesPossiblyStale(_ withMarker: Bool) throws {
    var (log, frame) = try makeTruncatedLog()
    if withMarker { try log.segment.appendMarker() }
    try log.close()
    try log.segment.flipBit(at: frame.offset + 17)
    try expectPossiblyTruncated(log, 1...18)
  }

  @Test func lostReplacementWarnsOnlyIfBatchHeaderIsAlsoCorrupt() throws {
    var (log, frame) = try makeLog {
      try $0.appendBatch([.filler(90, 1), .filler(90, 2)], durable: 3, truncateAfter: 10)
    }
    try log.close()
    try log.segment.flipBit(at: frame.offset + 17)
    try log.segment.flipBit(at: frame.offset + Layout.frameHeader + 9)
    try expectPossiblyTruncated(log, 1...18)
    // Restore the batch header. Its first index reveals the truncation point.
    try log.segment.flipBit(at: frame.offset + Layout.frameHeader + 9)
    try expectPossiblyTruncated(log, nil)
  }

  /// Replay reports possibly stale entries even if the requested range ends before the lost frame.
  /// It delivers the requested entries first and then throws.
  @Test func replayWarnsEvenIfItStopsBeforeLostFrame() throws {
    var (log, frame) = try makeTruncatedLog()
    try log.close()
    try log.segment.zeroSector(0, of: frame)
    let view = try #require(LogView(try log.diagnose(), in: log.disk))
    for to: LogIndex in [5, 18, .max] {
      var indices: [LogIndex] = []
      do {
        try view.replay(to: to) { entries in
          indices += entries.map(\.index)
          return true
        }
        Issue.record("replay did not report the possibly stale entries")
      } catch let error as LogError {
        #expect(error.code == .corrupt)
        #expect(error.message.contains("entries 1-18 may be stale"))
      }
      #expect(indices == Array(1...min(to, 18)))
    }
  }

  @Test func replayOmitsEntriesThatAFrameWithOneFlippedBitTruncated() throws {
    var (log, frame) = try makeTruncatedLog()
    try log.close()
    try log.segment.flipBit(at: frame.offset + 17)
    #expect(try log.indices == Array(1...10))
  }

  /// There is no warning if a valid batch or truncation follows the lost frame, because it shows
  /// which entries were still in the log.
  @Test func laterValidFrameRemovesWarning() throws {
    var (withBatch, lost) = try makeTruncatedLog()
    try withBatch.segment.appendEntry(durable: 4)
    try withBatch.close()
    try withBatch.segment.flipBit(at: lost.offset + 17)
    try expectPossiblyTruncated(withBatch, nil)
    #expect(try withBatch.indices == Array(1...11))
    var (withTruncation, lostFrame) = try makeTruncatedLog()
    try withTruncation.segment.appendControlFrame(.truncation, durable: 4, truncateAfter: 8)
    try withTruncation.close()
    try withTruncation.segment.flipBit(at: lostFrame.offset + 17)
    try expectPossiblyTruncated(withTruncation, nil)
    #expect(try withTruncation.indices == Array(1...8))
  }

  @Test func corruptAppendInMiddleOfLogCausesNoWarning() throws {
    for offset in [20, Layout.frameHeader + Layout.bodyHeader + 3] {
      var (log, frame) = try makeLog { try $0.appendEntry(600, durable: 3) }
      try log.segment.appendEntry(durable: 4)
      try log.close()
      try log.segment.flipBit(at: frame.offset + offset)
      try expectPossiblyTruncated(log, nil)
      #expect(try log.indices == Array(1...18) + [20])
    }
  }

  /// A zeroed frame after a corrupt batch causes the warning. The clean close recorded in the
  /// manifest shows that the frame existed, and it may have been a truncation.
  @Test func zeroedFramesAfterCorruptBatchCauseWarning() throws {
    var (log, frame) = try makeLog { try $0.appendEntry(600, durable: 3) }
    let truncation = try log.segment.appendControlFrame(.truncation, durable: 4, truncateAfter: 10)
    try log.close()
    try log.segment.flipBit(at: frame.offset + Layout.frameHeader + Layout.bodyHeader + 3)
    try log.segment.zero(truncation.range)
    try expectPossiblyTruncated(log, 1...18)
  }

  private func planRepair(_ log: LogFixture, accepting: [Loss], acceptsStale: Bool = false) throws
    -> RepairPlan
  {
    var generator = SeededGenerator(seed: 3)
    return try RepairPlan.make(
      for: try log.diagnose(.full), in: log.disk, accepting: accepting, acceptsStale: acceptsStale,
      keep: .before,
      using: &generator)
  }

  /// Only the header of the torn write shows that the replacement was synced.
  @Test func tornWriteDoesNotHideALostReplacementBeforeIt() throws {
    var (log, frame) = try makeLog {
      try $0.appendBatch([.filler(90, 1), .filler(90, 2)], durable: 3, truncateAfter: 16)
    }
    let torn = try log.segment.appendEntry(3000, durable: 4)
    try log.segment.zeroSector(2, of: torn)
    try log.segment.zeroSector(0, of: frame)
    #expect(try !log.diagnose(.full).doubts(in: log.disk).affecting(17...18).isEmpty)
    #expect(try !planRepair(log, accepting: [Loss(first: 19)]).isAccepted)
  }

  /// No index is missing, so only the checksum chain shows that entries 17-18 may be old versions.
  @Test func repairAcrossLostReplacementNeedsConfirmation() throws {
    var (log, frame) = try makeLog {
      try $0.appendBatch([.filler(90, 1), .filler(90, 2)], durable: 3, truncateAfter: 16)
    }
    try log.segment.appendEntry(durable: 4)
    try log.close()
    try log.segment.zero(frame.range)
    let plan = try planRepair(log, accepting: [])
    #expect(plan.losses.isEmpty && plan.stale == [Loss(1...18)] && plan.steps.isEmpty)
    let view = try #require(LogView(try log.diagnose(), in: log.disk))
    #expect(throws: LogError.self) { try view.replay { _ in true } }
    try view.replay(from: 19) { _ in true }
    #expect(try !planRepair(log, accepting: [], acceptsStale: true).steps.isEmpty)
  }

  @Test func repairAcrossLostSyncMarkerNeedsNoConfirmation() throws {
    var (log, frame) = try makeLog { try $0.appendMarker() }
    try log.segment.appendEntry(durable: 4)
    try log.close()
    try log.segment.zero(frame.range)
    #expect(try log.diagnose(.full).doubts(in: log.disk).isEmpty)
    #expect(try !planRepair(log, accepting: []).steps.isEmpty)
  }

  @Test(arguments: [false, true])
  func acceptingALossDoesNotAcceptStaleEntries(isClosed: Bool) throws {
    var (log, frame) = try makeTruncatedLog()
    if isClosed { try log.close() }
    for offset in [17, 25] { try log.segment.flipBit(at: frame.offset + offset) }
    #expect(
      try log.diagnose().doubts(in: log.disk).map(\.entries) == [Loss(1...18), Loss(first: 19)])
    let plan = try planRepair(log, accepting: [Loss(first: 1)])
    #expect(plan.stale == [Loss(1...18)] && plan.steps.isEmpty)
    #expect(plan.notes.contains { $0.contains("entries 1-18 may be stale") })
  }

  /// The frame's header is intact, and shows that it replaced nothing.
  @Test(arguments: [false, true])
  func corruptLastPayloadCastsNoDoubtOnEarlierEntries(isClosed: Bool) throws {
    var (log, frame) = try makeLog { try $0.appendEntry(600, durable: 3) }
    if isClosed { try log.close() }
    try log.segment.flipBit(at: frame.offset + Layout.frameHeader + Layout.bodyHeader + 3)
    #expect(try log.diagnose().doubts(in: log.disk, about: 1...18).isEmpty)
    #expect(try planRepair(log, accepting: [Loss(19...19)]).isAccepted)
  }
}
