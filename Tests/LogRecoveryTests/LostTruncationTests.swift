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
  private func log(
    _ appendFrame: (inout SegmentFixture) throws -> PlacedFrame
  ) throws -> (log: LogFixture, frame: PlacedFrame) {
    var log = try LogFixture()
    for i in 0..<3 {
      try log.segment.batch((0..<6).map { .filler(50, i * 6 + $0) }, durable: UInt32(i))
    }
    let written = try appendFrame(&log.segment)
    return (log, written)
  }

  private func bareTruncation() throws -> (log: LogFixture, frame: PlacedFrame) {
    try log { try $0.bare(.truncation, durable: 3, truncateAfter: 10) }
  }

  private func expectUncertain(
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
    #expect(messages.contains { $0.contains(warning) } == (range != nil), sourceLocation: sourceLocation)
  }

  @Test(arguments: [false, true])
  func lostTruncationFrameMakesEarlierEntriesPossiblyStale(_ withMarker: Bool) throws {
    var (log, frame) = try bareTruncation()
    if withMarker { try log.segment.marker() }
    try log.close()
    try log.segment.flip(at: frame.offset + 17)
    try expectUncertain(log, 1...18)
  }

  @Test func lostReplacementWarnsOnlyIfBatchHeaderIsAlsoCorrupt() throws {
    var (log, frame) = try log {
      try $0.batch([.filler(90, 1), .filler(90, 2)], durable: 3, truncateAfter: 10)
    }
    try log.close()
    try log.segment.flip(at: frame.offset + 17)
    try log.segment.flip(at: frame.offset + Layout.frame + 9)
    try expectUncertain(log, 1...18)
    // Restore the batch header. Its first index reveals the truncation point.
    try log.segment.flip(at: frame.offset + Layout.frame + 9)
    try expectUncertain(log, nil)
  }

  /// The reader receives all requested entries before the error is thrown.
  @Test func replayWarnsEvenIfItStopsBeforeLostFrame() throws {
    var (log, frame) = try bareTruncation()
    try log.close()
    try log.segment.flip(at: frame.offset + 17)
    let view = try #require(LogView(try log.diagnose(), in: log.disk))
    for to: LogIndex in [5, 18, .max] {
      var indices: [LogIndex] = []
      do {
        try view.replay(to: to) { entries in
          indices += entries.map(\.index)
          return true
        }
        Issue.record("replay did not report the possibly stale entries")
      } catch let error as RecoveryError {
        #expect(error.code == .corrupt)
        #expect(error.message.contains("entries 1-18 may be stale"))
      }
      #expect(indices == Array(1...min(to, 18)))
    }
  }

  /// A later batch or truncation shows which entries were still in the log.
  @Test func laterValidFrameRemovesWarning() throws {
    var (withBatch, lost) = try bareTruncation()
    try withBatch.segment.entry(durable: 4)
    try withBatch.close()
    try withBatch.segment.flip(at: lost.offset + 17)
    try expectUncertain(withBatch, nil)
    #expect(try withBatch.indices == Array(1...11))
    var (withTruncation, lostFrame) = try bareTruncation()
    try withTruncation.segment.bare(.truncation, durable: 4, truncateAfter: 8)
    try withTruncation.close()
    try withTruncation.segment.flip(at: lostFrame.offset + 17)
    try expectUncertain(withTruncation, nil)
    #expect(try withTruncation.indices == Array(1...8))
  }

  @Test func corruptAppendInMiddleOfLogCausesNoWarning() throws {
    for offset in [20, Layout.frame + Layout.bodyHeader + 3] {
      var (log, frame) = try log { try $0.entry(600, durable: 3) }
      try log.segment.entry(durable: 4)
      try log.close()
      try log.segment.flip(at: frame.offset + offset)
      try expectUncertain(log, nil)
      #expect(try log.indices == Array(1...18) + [20])
    }
  }

  /// The last readable frame is not a truncation, but the close record shows that another frame
  /// followed it.
  @Test func zeroedFramesAfterCorruptBatchCauseWarning() throws {
    var (log, frame) = try log { try $0.entry(600, durable: 3) }
    let truncation = try log.segment.bare(.truncation, durable: 4, truncateAfter: 10)
    try log.close()
    try log.segment.flip(at: frame.offset + Layout.frame + Layout.bodyHeader + 3)
    try log.segment.zero(truncation.range)
    try expectUncertain(log, 1...18)
  }

  /// Accepting the loss does not suppress the warning.
  @Test func repairPlanWarnsAboutPossiblyStaleEntries() throws {
    var (log, frame) = try bareTruncation()
    try log.close()
    try log.segment.flip(at: frame.offset + 17)
    var generator = SeededGenerator(seed: 3)
    let plan = try RepairPlan.make(
      for: try log.diagnose(.full), in: log.disk, accepting: [Loss(first: 19)], keep: .before,
      using: &generator)
    #expect(plan.notes.contains { $0.contains("entries 1-18 may be stale") })
  }
}
