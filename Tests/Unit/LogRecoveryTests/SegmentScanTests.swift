import LogBuffers
import LogFormat
import LogIO
import LogRecovery
import SimulatedIO
import TestSupport
import Testing

/// Tests that `SegmentScan` finds the valid frames of a segment, and locates and classifies each
/// break.
struct SegmentScanTests {
  // MARK: Clean tails

  @Test func emptySegmentIsClean() throws {
    let segment = try SegmentFixture()
    let scan = try segment.scan()
    #expect(scan.breaks.map(\.shape) == [.zeros])
    #expect(scan.breaks[0].offset == Layout.segmentHeader && scan.breaks[0].ordinal == 1)
    #expect(scan.breaks[0].verdict() == .clean)
    #expect(scan.end.ordinal == 0 && scan.end.index == 0)
    #expect(scan.end.checksum == segment.header.checksum)
    #expect(scan.batches == [] && scan.indices.isEmpty)
    #expect(scan.digest == segment.header.encoded().checksum)
  }

  @Test func cleanSegmentIsScannedToItsEnd() throws {
    var segment = try SegmentFixture()
    try segment.appendBatch([.filler(10), Bytes(), .filler(3000)], term: 2)
    try segment.appendBatch([.filler(6000)], term: 5, durable: 1)
    let marker = try segment.appendMarker()
    let scan = try segment.scan()
    #expect(
      scan.batches == [
        BatchLocation(offset: 4096, ordinal: 1, firstIndex: 1, lastIndex: 3),
        BatchLocation(offset: 8192, ordinal: 2, firstIndex: 4, lastIndex: 4),
      ])
    #expect(scan.termRuns == [TermRun(firstIndex: 1, term: 2), TermRun(firstIndex: 4, term: 5)])
    #expect(scan.end.ordinal == 3 && scan.end.index == 4 && scan.end.term == 5)
    #expect(scan.end.offset == marker.end && scan.end.checksum == marker.frame.checksum)
    #expect(scan.durableOrdinal == 2 && scan.highestDurableOrdinal == 2)
    #expect(scan.manifestEdit == 1)
    #expect(scan.breaks.map(\.shape) == [.zeros] && scan.breaks[0].offset == marker.end)
    #expect(scan.breaks[0].ordinal == 4 && scan.breaks[0].firstIndex == 5)
    #expect(
      scan.batchesAfterBreak == [] && scan.corruptPaddingOffsets == [] && scan.unsupported == nil)
    let contents = try segment.disk.bytes(of: segment.name)
    #expect(scan.digest == contents[0..<marker.end].checksum)
  }

  @Test func completelyFullSegmentIsClean() throws {
    var segment = try SegmentFixture(capacity: 3 * Layout.page)
    try segment.appendEntry()
    try segment.appendEntry()
    #expect(segment.end == segment.capacity)
    let scan = try segment.scan()
    #expect(scan.end.ordinal == 2)
    #expect(scan.breaks.map(\.shape) == [.zeros] && scan.breaks[0].offset == segment.end)
  }

  @Test func footerBuiltFromScanMatchesSegment() throws {
    var segment = try SegmentFixture(header: SegmentFixture.header(firstIndex: 50, previousTerm: 3))
    try segment.appendBatch([.filler(10), .filler(10)], term: 3)
    try segment.appendBatch([.filler(10)], term: 4)
    let scan = try segment.scan()
    let bytes = scan.footer.encoded(header: segment.header)
    let footer = try SegmentFooter(decoding: bytes.span, header: segment.header)
    #expect(footer == scan.footer)
    #expect(footer.offset == segment.end && footer.lastOrdinal == 2)
    #expect(footer.lastIndex == 52 && footer.lastTerm == 4 && footer.batches == scan.batches)
    #expect(footer.digest == scan.digest)
  }

  @Test func scanStopsAtLimit() throws {
    var segment = try SegmentFixture()
    try segment.appendEntry()
    let second = try segment.appendEntry()
    let third = try segment.appendEntry()
    try segment.flipBit(at: third.offset + 70)
    let scan = try segment.scan(limit: second.end)
    #expect(scan.end.ordinal == 2 && scan.end.offset == second.end)
    #expect(scan.breaks.isEmpty)
    #expect(try segment.scan().breaks.map(\.shape) == [.bodyCorrupt])
  }

  @Test func extendedScanMatchesFreshScan() throws {
    var segment = try SegmentFixture()
    try segment.appendEntry()
    var scan = try segment.scan()
    let file = try segment.disk.open(segment.name, .read)
    var hasNewFrames = try scan.extend(file)
    #expect(!hasNewFrames)
    // Simulate a write in progress, then complete it.
    let second = try segment.appendEntry(6000)
    try segment.zeroSector(0, of: second)
    hasNewFrames = try scan.extend(file)
    #expect(!hasNewFrames && scan.end.ordinal == 1)
    try segment.restore(second)
    try segment.appendControlFrame(.truncation, truncateAfter: 1)
    hasNewFrames = try scan.extend(file)
    #expect(hasNewFrames)
    let fresh = try segment.scan()
    #expect(scan.end == fresh.end && scan.end.index == 1)
    #expect(scan.batches == fresh.batches && scan.digest == fresh.digest)
  }

  // MARK: Torn tails

  /// Any subset of the last write's sectors may be lost. The tail is clean if only padding or the
  /// entire write is lost, and torn otherwise.
  @Test(arguments: 0..<8)
  func tornLastBatchIsNeverReportedAsCorrupt(_ seed: UInt64) throws {
    var generator = SeededGenerator(seed: seed)
    var segment = try SegmentFixture()
    try segment.appendEntry()
    let last = try segment.appendEntry(5980)
    let dataSectors = (last.bodyEnd - last.offset + Layout.sector - 1) / Layout.sector
    let sectors = last.bytes.count / Layout.sector
    #expect(dataSectors == 12 && sectors == 16)
    var verdicts: Set<Verdict> = []
    for _ in 0..<60 {
      try segment.restore(last)
      // Vary the probability to cover both dense and sparse losses.
      let odds = 1 + generator.below(15)
      let lost = (0..<sectors).filter { _ in generator.below(16) < odds }
      for sector in lost { try segment.zeroSector(sector, of: last) }
      let scan = try segment.scan()
      let verdict = try #require(scan.breaks.first).verdict()
      verdicts.insert(verdict)
      let isIntact = lost.allSatisfy { $0 >= dataSectors }
      #expect(scan.end.ordinal == (isIntact ? 2 : 1), "lost \(lost)")
      if isIntact || lost.count == sectors {
        #expect(verdict == .clean, "lost \(lost)")
      } else {
        #expect(verdict == (lost.contains(0) ? .tornFrame : .tornBody), "lost \(lost)")
        #expect(scan.breaks[0].offset == last.offset && scan.breaks[0].later == .none)
        #expect(scan.breaks[0].ordinal == 2 && scan.breaks[0].firstIndex == 2)
      }
    }
    #expect(verdicts.isSuperset(of: [.tornFrame, .tornBody]))
  }

  @Test func tornBatchHasKnownRangeIfItsHeaderSurvives() throws {
    var segment = try SegmentFixture()
    try segment.appendEntry()
    let last = try segment.appendBatch([.filler(2000), .filler(2000), .filler(2000)])
    try segment.zeroSector(5, of: last)
    let segmentBreak = try #require(try segment.scan().breaks.first)
    #expect(segmentBreak.shape == .bodyTorn && segmentBreak.verdict() == .tornBody)
    // The batch header is in the first sector and contains the entry count.
    #expect(segmentBreak.firstIndex == 2 && segmentBreak.lastIndex == 4)
    try segment.zeroSector(0, of: last)
    let frameless = try #require(try segment.scan().breaks.first)
    #expect(frameless.shape == .frameMissing && frameless.verdict() == .tornFrame)
    #expect(frameless.firstIndex == 2 && frameless.lastIndex == nil)
  }

  /// Zero sectors in a payload must neither look like a torn write nor hide a real torn write.
  @Test func zeroPayloadDoesNotAffectTornWriteDetection() throws {
    var segment = try SegmentFixture()
    let last = try segment.appendBatch([.zeros(6000)])
    #expect(last.frame.blankSectors > 5)
    #expect(try segment.scan().end.ordinal == 1)
    // Losing a sector that was already zero changes nothing.
    try segment.zeroSector(3, of: last)
    #expect(try segment.scan().end.ordinal == 1)
    // The last data sector contains the entry table, so it is not zero.
    try segment.zeroSector(11, of: last)
    #expect(try segment.scan().breaks.first?.shape == .bodyTorn)
    // A bit flip is corruption, regardless of the number of zero sectors.
    try segment.restore(last)
    try segment.flipBit(at: last.offset + 3000)
    #expect(try segment.scan().breaks.first?.shape == .bodyCorrupt)
  }

  /// A bit flip that clears a sector's only set bit is corruption, not a torn write. The frame's
  /// `blankSectors` already counts that sector, so the scan finds no unexpected zero sector.
  @Test func bitFlipThatZeroesSectorIsNotATornWrite() throws {
    var segment = try SegmentFixture()
    var payload = [UInt8](repeating: 0xFF, count: 6000)
    let firstSectorPayloadBytes = Layout.sector - Layout.frameHeader - Layout.bodyHeader
    let sector = firstSectorPayloadBytes + 2 * Layout.sector
    for i in sector..<sector + Layout.sector { payload[i] = 0 }
    payload[sector + 9] = 0x10
    let last = try segment.appendBatch([Bytes(payload)])
    #expect(last.frame.blankSectors == 1)
    try segment.flipBit(at: last.offset + 3 * Layout.sector + 9, bit: 4)
    let segmentBreak = try #require(try segment.scan().breaks.first)
    #expect(segmentBreak.shape == .bodyCorrupt && segmentBreak.verdict() == .ambiguousTail)
  }

  // MARK: Corruption

  @Test func bitFlipInLastFrameIsAmbiguous() throws {
    var segment = try SegmentFixture()
    try segment.appendEntry()
    let last = try segment.appendEntry()
    for offset in last.offset..<last.offset + Layout.frameHeader {
      let bit = offset % 8
      try segment.flipBit(at: offset, bit: bit)
      let scan = try segment.scan()
      #expect(scan.end.ordinal == 1, "byte \(offset)")
      #expect(scan.breaks.map(\.shape) == [.frameCorrupt], "byte \(offset)")
      #expect(scan.breaks.first?.verdict() == .ambiguousTail)
      try segment.flipBit(at: offset, bit: bit)
    }
    #expect(try segment.scan().end.ordinal == 2)
  }

  @Test func bitFlipInLastBodyIsAmbiguous() throws {
    var segment = try SegmentFixture()
    try segment.appendEntry()
    let last = try segment.appendEntry()
    #expect(last.bodyEnd - last.offset > 200)
    for offset in last.offset + Layout.frameHeader..<last.bodyEnd {
      let bit = offset % 8
      try segment.flipBit(at: offset, bit: bit)
      let scan = try segment.scan()
      #expect(scan.end.ordinal == 1, "byte \(offset)")
      #expect(scan.breaks.map(\.shape) == [.bodyCorrupt], "byte \(offset)")
      #expect(scan.breaks.first?.verdict() == .ambiguousTail)
      try segment.flipBit(at: offset, bit: bit)
    }
    #expect(try segment.scan().end.ordinal == 2)
  }

  @Test func bitFlipInPaddingIsReportedButHarmless() throws {
    var segment = try SegmentFixture()
    let first = try segment.appendEntry()
    try segment.appendEntry()
    for offset in stride(from: first.bodyEnd, to: first.end, by: 13) {
      try segment.flipBit(at: offset, bit: offset % 8)
      let scan = try segment.scan()
      #expect(scan.end.ordinal == 2 && scan.corruptPaddingOffsets == [first.offset])
      #expect(scan.breaks.map(\.shape) == [.zeros])
      try segment.flipBit(at: offset, bit: offset % 8)
    }
    #expect(try segment.scan().corruptPaddingOffsets == [])
  }

  @Test func nonzeroBytesAfterLastFrameAreDetected() throws {
    var segment = try SegmentFixture()
    let last = try segment.appendEntry()
    // A torn write can explain the nonzero byte only if the next frame's sector is still zero.
    for (offset, shape, verdict) in [
      (last.end, BreakShape.frameCorrupt, Verdict.ambiguousTail),
      (last.end + 511, .frameCorrupt, .ambiguousTail),
      (last.end + 512, .frameMissing, .tornFrame),
      (segment.capacity - 1, .frameMissing, .tornFrame),
    ] {
      try segment.flipBit(at: offset)
      let scan = try segment.scan()
      #expect(scan.end.ordinal == 1)
      #expect(scan.breaks.map(\.shape) == [shape], "byte \(offset)")
      #expect(scan.breaks.first?.verdict() == verdict, "byte \(offset)")
      try segment.flipBit(at: offset)
    }
  }

  // MARK: Later frames

  @Test func scanFindsValidBatchesAfterTornWrite() throws {
    var segment = try SegmentFixture()
    try segment.appendEntry()
    let second = try segment.appendEntry(6000, durable: 1)
    let third = try segment.appendEntry(durable: 1)
    try segment.appendEntry(durable: 1)
    try segment.zeroSector(4, of: second)
    let scan = try segment.scan()
    #expect(scan.end.ordinal == 1 && scan.end.index == 1)
    let segmentBreak = try #require(scan.breaks.first)
    #expect(segmentBreak.shape == .bodyTorn && segmentBreak.later == .inconclusive)
    #expect(segmentBreak.verdict() == .tornMultiple)
    #expect(
      segmentBreak.firstIndex == 2 && segmentBreak.lastIndex == 2
        && segmentBreak.resumesAt == third.offset)
    #expect(scan.batchesAfterBreak.map(\.ordinal) == [3, 4])
    #expect(scan.batchesAfterBreak.map(\.firstIndex) == [3, 4])
    #expect(scan.breaks.dropFirst().map(\.shape) == [.zeros])
    #expect(scan.durableOrdinal == 0 && scan.highestDurableOrdinal == 1)
  }

  @Test func scanResumesAtNextValidFrameAfterLostFrame() throws {
    var segment = try SegmentFixture()
    try segment.appendEntry()
    let second = try segment.appendEntry(20_000, durable: 1)
    let third = try segment.appendEntry(durable: 1)
    // The body length is lost with the frame, so the next frame could start on any page.
    try segment.zero(second.range)
    let segmentBreak = try #require(try segment.scan().breaks.first)
    #expect(segmentBreak.shape == .frameMissing && segmentBreak.later == .inconclusive)
    #expect(segmentBreak.resumesAt == third.offset)
    #expect(segmentBreak.firstIndex == 2 && segmentBreak.lastIndex == 2)
  }

  @Test(arguments: [true, false])
  func laterFrameProvesBrokenFrameDurable(_ byMarker: Bool) throws {
    var segment = try SegmentFixture()
    try segment.appendEntry()
    let second = try segment.appendEntry(6000, durable: 1)
    try segment.appendEntry(durable: 1)
    // Only frame 4 records that frame 2 was synced, so the scan must continue past frame 3.
    if byMarker { try segment.appendMarker() } else { try segment.appendEntry(durable: 2) }
    try segment.zeroSector(4, of: second)
    let scan = try segment.scan()
    let segmentBreak = try #require(scan.breaks.first)
    #expect(segmentBreak.later == .proveDurable)
    for shutdown in BreakFacts.Shutdown.allCases {
      #expect(segmentBreak.verdict(shutdown) == .corruptBatch)
    }
    #expect(scan.highestDurableOrdinal >= 2 && scan.durableOrdinal == 0)
    #expect(segmentBreak.firstIndex == 2 && segmentBreak.lastIndex == 2)
  }

  @Test func durabilityIsDeterminedForEachBreak() throws {
    var segment = try SegmentFixture()
    try segment.appendEntry()
    let second = try segment.appendEntry(durable: 1)
    let third = try segment.appendEntry(durable: 1)
    try segment.appendEntry(durable: 2)
    // Corrupt only the payloads, so that the batch headers still give the index ranges.
    try segment.flipBit(at: second.offset + 150)
    try segment.flipBit(at: third.offset + 150)
    let scan = try segment.scan()
    #expect(scan.breaks.map(\.shape) == [.bodyCorrupt, .bodyCorrupt, .zeros])
    #expect(scan.breaks.map(\.ordinal) == [2, 3, 5])
    #expect(scan.breaks.map(\.later) == [.proveDurable, .inconclusive, .none])
    #expect(scan.breaks.map(\.firstIndex) == [2, 3, 5])
    #expect(scan.breaks[0].lastIndex == 2 && scan.breaks[1].lastIndex == 3)
    #expect(scan.batchesAfterBreak.map(\.firstIndex) == [4])
  }

  @Test(arguments: 0..<8)
  func laterFrameEvidenceMatchesBruteForceSearch(_ seed: UInt64) throws {
    var generator = SeededGenerator(seed: 400 + seed)
    var segment = try SegmentFixture(capacity: 1 << 20)
    var durable: UInt32 = 0
    for _ in 0..<40 {
      if generator.below(3) == 0 {
        durable += UInt32(generator.below(Int(segment.ordinal - durable) + 1))
      }
      try segment.appendEntry(generator.below(4) == 0 ? 6000 : 100, durable: durable)
    }
    // Keep the last frame intact, because zeroing it would be undetectable.
    let isIntact = segment.frames.map { _ in generator.below(2) == 0 }
    let damaged = segment.frames.dropLast().filter { !isIntact[Int($0.frame.ordinal) - 1] }
    for written in damaged { try segment.zero(written.range) }
    let intact = segment.frames.filter { frame in !damaged.contains { $0.offset == frame.offset } }
    let scan = try segment.scan()
    var breaks = 0
    for segmentBreak in scan.breaks where segmentBreak.shape != .zeros {
      let laterFrames = intact.filter { $0.offset > segmentBreak.offset }
      #expect(segmentBreak.resumesAt == laterFrames.first?.offset)
      let isProvenDurable = laterFrames.contains { $0.frame.durableOrdinal >= segmentBreak.ordinal }
      #expect(segmentBreak.later == (isProvenDurable ? .proveDurable : .inconclusive))
      breaks += 1
    }
    #expect(breaks >= 3)
    #expect(scan.batches.count + scan.batchesAfterBreak.count == intact.count)
  }

  /// Every entry is either readable or within the index range of a break. Repair relies on this to
  /// report all lost entries.
  @Test func everyEntryIsReadableOrCoveredByABreak() throws {
    var generator = SeededGenerator(seed: 21)
    var multiFaultRuns = 0
    for _ in 0..<80 {
      var segment = try SegmentFixture()
      for i in 0..<6 {
        try segment.appendBatch([.filler(60, i), .filler(60, i)], durable: UInt32(i))
      }
      try segment.appendMarker()
      // Zero the entire write, corrupt only the frame, or corrupt only the payload.
      var damaged = 0
      for written in segment.frames.dropLast() where generator.below(2) == 0 {
        damaged += 1
        switch generator.below(3) {
        case 0: try segment.zero(written.range)
        case 1: try segment.flipBit(at: written.offset + 20)
        default: try segment.flipBit(at: written.offset + 150)
        }
      }
      let scan = try segment.scan()
      let readable = (scan.batches + scan.batchesAfterBreak).flatMap {
        $0.firstIndex...$0.lastIndex
      }
      let reported = scan.breaks.dropLast().flatMap { segmentBreak in
        segmentBreak.firstIndex..<max(segmentBreak.firstIndex, (segmentBreak.lastIndex ?? 12) + 1)
      }
      #expect(readable.count == 12 - 2 * damaged)
      #expect(
        Set(readable).union(reported) == Set(1...12), "readable \(readable), damaged \(reported)")
      #expect(Set(readable).isDisjoint(with: reported), "readable \(readable), damaged \(reported)")
      multiFaultRuns += damaged > 1 ? 1 : 0
    }
    #expect(multiFaultRuns > 20)
  }

  @Test func corruptSyncMarkerLosesNoEntries() throws {
    var segment = try SegmentFixture()
    try segment.appendEntry()
    try segment.appendEntry()
    let marker = try segment.appendMarker()
    try segment.appendEntry(durable: 3)
    try segment.appendEntry(durable: 4)
    try segment.flipBit(at: marker.offset + 20)
    let scan = try segment.scan()
    #expect(scan.batchesAfterBreak.map(\.firstIndex) == [3, 4])
    let segmentBreak = try #require(scan.breaks.first)
    #expect(
      segmentBreak.ordinal == 3 && segmentBreak.later == .proveDurable
        && segmentBreak.firstIndex == 3)
    #expect(segmentBreak.lastIndex == 2, "entry 3 is readable and must not be reported as damaged")
  }

  // MARK: Frame order

  /// Expects the valid prefix to end at ordinal `after` and the last frame to be out of order.
  private func expectOutOfOrder(
    _ segment: SegmentFixture, after: UInt32, sourceLocation: SourceLocation = #_sourceLocation
  ) throws {
    let scan = try segment.scan()
    #expect(scan.end.ordinal == after, sourceLocation: sourceLocation)
    let segmentBreak = try #require(scan.breaks.first, sourceLocation: sourceLocation)
    #expect(
      segmentBreak.shape == .outOfOrder, "\(segmentBreak.detail)", sourceLocation: sourceLocation)
    #expect(segmentBreak.offset == segment.frames.last?.offset, sourceLocation: sourceLocation)
    #expect(segmentBreak.verdict() == .corruptOrder, sourceLocation: sourceLocation)
    #expect(segmentBreak.verdict(.clean) == .dataAfterClose, sourceLocation: sourceLocation)
    #expect(
      segmentBreak.verdict(durableOrdinal: .atOrBelow) == .corruptOrder,
      sourceLocation: sourceLocation)
  }

  private func makeTwoEntrySegment() throws -> SegmentFixture {
    var segment = try SegmentFixture(header: SegmentFixture.header(firstIndex: 11, previousTerm: 2))
    try segment.appendBatch([.filler(10), .filler(10)], term: 4)
    return segment
  }

  @Test func nonconsecutiveOrdinalIsOutOfOrder() throws {
    for ordinal in [1, 3, UInt32.max - 1] {
      var segment = try makeTwoEntrySegment()
      try segment.appendBatch([.filler(10)], ordinal: ordinal)
      try expectOutOfOrder(segment, after: 1)
    }
  }

  @Test func brokenChecksumChainIsOutOfOrder() throws {
    var segment = try makeTwoEntrySegment()
    try segment.appendBatch([.filler(10)], previous: 0)
    try expectOutOfOrder(segment, after: 1)
    var first = try SegmentFixture()
    try first.appendBatch([.filler(10)], previous: 0)
    try expectOutOfOrder(first, after: 0)
  }

  @Test func indexGapOrOverlapIsOutOfOrder() throws {
    for index in [1, 10, 11, 12, 14, 100] as [LogIndex] {
      var segment = try makeTwoEntrySegment()
      try segment.appendBatch([.filler(10)], firstIndex: index)
      try expectOutOfOrder(segment, after: 1)
    }
    var segment = try makeTwoEntrySegment()
    try segment.appendBatch([.filler(10)], firstIndex: 13)
    #expect(try segment.scan().end.ordinal == 2)
  }

  @Test func decreasingTermIsOutOfOrder() throws {
    var segment = try makeTwoEntrySegment()
    try segment.appendBatch([.filler(10)], term: 3)
    try expectOutOfOrder(segment, after: 1)
    // After a truncation, the term is compared with that of the last remaining entry.
    var truncated = try makeTwoEntrySegment()
    try truncated.appendBatch([.filler(10)], term: 3, truncateAfter: 10)
    #expect(try truncated.scan().end.term == 3)
    var early = try makeTwoEntrySegment()
    try early.appendBatch([.filler(10)], term: 1, truncateAfter: 10)
    try expectOutOfOrder(early, after: 1)
  }

  @Test func truncationOutsideSegmentIsOutOfOrder() throws {
    for index in [0, 9, 13, Layout.indexMax] {
      var segment = try makeTwoEntrySegment()
      try segment.appendControlFrame(.truncation, truncateAfter: index)
      try expectOutOfOrder(segment, after: 1)
    }
    for index in [10, 11, 12] as [LogIndex] {
      var segment = try makeTwoEntrySegment()
      try segment.appendControlFrame(.truncation, truncateAfter: index)
      #expect(try segment.scan().end.index == index)
    }
  }

  @Test func batchWithOtherGroupIDIsOutOfOrder() throws {
    var segment = try makeTwoEntrySegment()
    try segment.appendBatch([.filler(10)], group: UID(high: 1, low: 1))
    try expectOutOfOrder(segment, after: 1)
  }

  @Test func fullySkippedBatchIsOutOfOrder() throws {
    var segment = try makeTwoEntrySegment()
    try segment.appendBatch([.filler(10), .filler(10)], firstIndex: 11, skip: 2)
    try expectOutOfOrder(segment, after: 1)
  }

  // MARK: Skip and truncation

  @Test func skipAndTruncationClampBatches() throws {
    var segment = try SegmentFixture()
    try segment.appendBatch([.filler(10), .filler(10), .filler(10)], term: 1)
    try segment.appendBatch([.filler(10), .filler(10)], term: 2)
    // The body contains entries 4-6. The frame skips entry 4 and replaces the existing entry 5.
    try segment.appendBatch(
      [.filler(10, 4), .filler(10, 5), .filler(10, 6)], skip: 1, truncateAfter: 4)
    var scan = try segment.scan()
    #expect(
      scan.batches == [
        BatchLocation(offset: 4096, ordinal: 1, firstIndex: 1, lastIndex: 3),
        BatchLocation(offset: 8192, ordinal: 2, firstIndex: 4, lastIndex: 4),
        BatchLocation(offset: 12288, ordinal: 3, firstIndex: 5, lastIndex: 6),
      ])
    #expect(scan.end.index == 6 && scan.end.term == 2)
    let entries = try segment.entries(at: scan.batches)
    #expect(entries.map(\.index) == Array(1...6))
    #expect(entries[4].payload == .filler(10, 5) && entries[5].payload == .filler(10, 6))

    try segment.appendControlFrame(.truncation, truncateAfter: 2)
    scan = try segment.scan()
    #expect(scan.batches.map(\.lastIndex) == [2])
    #expect(scan.end.index == 2 && scan.end.term == 1 && scan.end.ordinal == 4)
    #expect(scan.termRuns == [TermRun(firstIndex: 1, term: 1)])
    // The end at an earlier ordinal also reflects later truncations.
    #expect(scan.end(at: 3).index == 2 && scan.end(at: 3).offset == 16384)
    #expect(scan.end(at: 0).index == 0 && scan.end(at: 0).checksum == segment.header.checksum)

    try segment.appendControlFrame(.truncation, truncateAfter: 0)
    scan = try segment.scan()
    #expect(scan.batches == [] && scan.termRuns == [])
    #expect(scan.end.index == 0 && scan.end.term == 0 && scan.end.ordinal == 5)
  }

  @Test(arguments: 0..<12 as Range<UInt64>)
  func scanMatchesModelUnderRandomAppendsAndTruncations(_ seed: UInt64) throws {
    var generator = SeededGenerator(seed: seed)
    var model: [(term: Term, payload: Bytes)] = []
    var segment = try SegmentFixture(capacity: 1 << 20)
    var truncations = 0
    for step in 0..<60 {
      let kind = generator.below(6)
      if kind == 0 {
        try segment.appendMarker()
        continue
      }
      var truncation: LogIndex?
      if kind < 3 {
        let count = generator.below(model.count + 1)
        truncations += count < model.count ? 1 : 0
        model.removeLast(model.count - count)
        truncation = LogIndex(count)
      }
      if kind == 1 {
        try segment.appendControlFrame(.truncation, truncateAfter: truncation)
        continue
      }
      let term = max(1, (model.last?.term ?? 0) + Term(generator.below(2)))
      let skip = generator.below(min(model.count, 3) + 1)
      let appended = (0...generator.below(4)).map { Bytes.filler(1 + $0 * 50, step) }
      try segment.appendBatch(
        [Bytes](repeating: Bytes("skipped"), count: skip) + appended, term: term, skip: skip,
        truncateAfter: truncation)
      model += appended.map { (term, $0) }
      try expectMatchesModel(try segment.scan(), segment, model)
    }
    #expect(truncations > 3)
    #expect(try segment.scan().end.ordinal == 60)
  }

  private func expectMatchesModel(
    _ scan: SegmentScan, _ segment: SegmentFixture, _ model: [(term: Term, payload: Bytes)]
  ) throws {
    #expect(scan.breaks.map(\.shape) == [.zeros])
    #expect(scan.end.index == LogIndex(model.count))
    #expect(scan.end.term == model.last?.term ?? 0)
    let entries = try segment.entries(at: scan.batches)
    #expect(entries.map(\.index) == model.indices.map { LogIndex($0) + 1 })
    #expect(entries.map(\.payload) == model.map(\.payload))
    #expect(entries.map(\.term) == model.map(\.term))
    var runs: [TermRun] = []
    for (i, entry) in model.enumerated() where runs.last?.term != entry.term {
      runs.append(TermRun(firstIndex: LogIndex(i) + 1, term: entry.term))
    }
    #expect(scan.termRuns == runs)
  }

  // MARK: Truncated files

  /// A file shorter than its capacity is never treated as a torn write. A crash cannot shrink a
  /// preallocated file, so the missing data may have been acknowledged.
  @Test func truncatedFileIsDetectedAtAnySize() throws {
    var segment = try SegmentFixture()
    try segment.appendEntry()
    let last = try segment.appendEntry(5000)
    var shapes: Set<BreakShape> = []
    for size in stride(from: last.end, through: Layout.segmentHeader, by: -61) {
      try segment.truncateFile(to: size)
      let scan = try segment.scan()
      let segmentBreak = try #require(scan.breaks.first, "truncated to \(size)")
      shapes.insert(segmentBreak.shape)
      #expect(segmentBreak.verdict() == .ambiguousTail, "truncated to \(size)")
      #expect(
        segmentBreak.verdict(durableOrdinal: .atOrBelow) == .corruptBatch, "truncated to \(size)")
      // A frame with a complete body is valid even if its padding is missing.
      let completeFrames = segment.frames.count { $0.bodyEnd <= size }
      #expect(scan.end.ordinal == UInt32(completeFrames), "truncated to \(size)")
    }
    #expect(shapes.contains(.fileTruncated))
  }

  @Test func fileTruncatedAtFrameBoundaryIsDetectedIfCapacityIsKnown() throws {
    var segment = try SegmentFixture()
    let last = try segment.appendEntry()
    try segment.truncateFile(to: last.end)
    #expect(try segment.scan().breaks.map(\.shape) == [.fileTruncated])
    // Without the capacity, the same file looks like a full segment.
    let file = try segment.disk.open(segment.name, .read)
    let detached = try SegmentScan.scan(file, header: segment.header)
    #expect(detached.breaks.map(\.shape) == [.zeros])
    #expect(detached.end.ordinal == 1)
  }

  // MARK: Unreadable sectors

  private func scan(_ segment: SegmentFixture, unreadable offset: Int) throws -> SegmentScan {
    segment.disk.faults = [.unreadable(file: segment.name, sector: offset / Layout.sector)]
    defer { segment.disk.faults = [] }
    return try segment.scan()
  }

  @Test func unreadableSectorAffectsOnlyItsBatch() throws {
    var segment = try SegmentFixture()
    try segment.appendEntry()
    let second = try segment.appendEntry(6000, durable: 1)
    try segment.appendEntry(durable: 2)
    // The read error is in the sector that contains the frame.
    let frame = try scan(segment, unreadable: second.offset)
    #expect(frame.breaks.first?.shape == .unreadable && frame.breaks.first?.later == .proveDurable)
    #expect(frame.batches.count == 1 && frame.batchesAfterBreak.count == 1)
    // A read error in the body must not be mistaken for the zeros of a torn write.
    for sector in 1..<12 {
      let body = try scan(segment, unreadable: second.offset + sector * Layout.sector)
      #expect(body.breaks.first?.shape == .unreadable, "sector \(sector)")
      let start = second.offset + sector * Layout.sector
      #expect(body.unreadable == [start..<start + Layout.sector])
      #expect(body.breaks.first?.verdict() == .corruptBatch)
      #expect(body.end.ordinal == 1 && body.batchesAfterBreak.count == 1)
    }
    // A read error in the padding is reported but loses no entries.
    let padding = try scan(segment, unreadable: second.end - 1)
    #expect(padding.end.ordinal == 3 && padding.corruptPaddingOffsets == [second.offset])
  }

  @Test func unreadableTailIsNotMistakenForFreeSpace() throws {
    var segment = try SegmentFixture()
    let last = try segment.appendEntry()
    let next = try scan(segment, unreadable: last.end)
    #expect(next.breaks.map(\.shape) == [.unreadable])
    #expect(next.breaks.first?.verdict() == .inputOutput)
    let further = try scan(segment, unreadable: last.end + Layout.page)
    // The next frame's page is zero, so an unreadable page after it counts as free space.
    #expect(further.breaks.map(\.shape) == [.zeros] && further.failure != nil)
    // Nonzero bytes after the unreadable sector are still detected.
    try segment.flipBit(at: segment.capacity - 1)
    let bytes = try scan(segment, unreadable: last.end + Layout.page)
    #expect(bytes.breaks.map(\.shape) == [.frameMissing])
    try segment.flipBit(at: segment.capacity - 1)
    // The last batch is unreadable, and no frame follows it.
    let body = try scan(segment, unreadable: last.offset)
    #expect(body.breaks.first?.shape == .unreadable)
    #expect(body.breaks.first?.verdict() == .inputOutput)
  }

  // MARK: Newer frame formats

  @Test func unknownFrameKindStopsScan() throws {
    var segment = try SegmentFixture()
    try segment.appendEntry()
    let newer = try segment.appendControlFrame(FrameKind(rawValue: 9))
    try segment.appendEntry()
    let scan = try segment.scan()
    #expect(scan.unsupported?.code == .unsupported && scan.unsupported?.offset == newer.offset)
    #expect(scan.end.ordinal == 1 && scan.breaks.isEmpty)
  }

  /// Applies `change` to the bytes of a frame and recomputes the frame checksum.
  private func forged(
    _ written: WrittenFrame, of segment: SegmentFixture, _ change: (Bytes) -> Bytes
  ) -> Bytes {
    var salt = ByteWriter(capacity: 8)
    salt.u64(segment.header.salt)
    return change(written.bytes)
      .updatingChecksum(at: 4, covering: 8..<Layout.frameHeader, seed: salt.finish().checksum)
  }

  /// A frame with unknown fields and a valid checksum comes from a newer version and is reported as
  /// unsupported. The scan must also detect such a frame after a break, or recovery would discard
  /// it.
  @Test(arguments: [true, false])
  func frameWithUnknownFieldsIsUnsupported(_ isAfterBreak: Bool) throws {
    for offset in [9, 10, 11, 56, 63] {
      var segment = try SegmentFixture()
      let first = try segment.appendEntry()
      let last = try segment.appendEntry()
      let newer = forged(last, of: segment) { $0.replacing(at: offset, with: UInt8(0x40)) }
      try segment.disk.write(newer, to: segment.name, at: last.offset)
      if isAfterBreak { try segment.flipBit(at: first.bodyEnd - 20) }
      let scan = try segment.scan()
      #expect(scan.unsupported?.offset == last.offset, "byte \(offset)")
      #expect(scan.breaks.count == (isAfterBreak ? 1 : 0))
      // The same change without a valid checksum is corruption.
      let corrupt = last.bytes.replacing(at: offset, with: UInt8(0x40))
      try segment.disk.write(corrupt, to: segment.name, at: last.offset)
      #expect(try segment.scan().unsupported == nil)
    }
  }

  @Test func bodyWithUnknownCodecOrFieldsIsUnsupported() throws {
    // The offsets of the codec and the reserved bytes in the batch header.
    for offset in [4, 5, 7] {
      var segment = try SegmentFixture()
      try segment.appendEntry()
      let last = try segment.appendEntry()
      let body = Layout.frameHeader + 4..<Layout.frameHeader + Layout.bodyHeader
      let changed = last.bytes.replacing(at: Layout.frameHeader + offset, with: UInt8(7))
        .updatingChecksum(at: Layout.frameHeader, covering: body)
      let newer = forged(last, of: segment) { _ in
        changed.replacing(at: 36, with: CRC32C.checksum(changed.span.extracting(body)))
      }
      try segment.disk.write(newer, to: segment.name, at: last.offset)
      let scan = try segment.scan()
      #expect(scan.unsupported?.offset == last.offset, "byte \(offset)")
      #expect(scan.breaks.isEmpty && scan.end.ordinal == 1)
      // If the frame records a different body checksum, the same change is corruption.
      try segment.disk.write(changed, to: segment.name, at: last.offset)
      let other = try segment.scan()
      #expect(other.unsupported == nil && other.breaks.map(\.shape) == [.bodyCorrupt])
    }
  }

  /// The frame is valid, so its truncation applies even though the new entries are corrupt.
  @Test func corruptReplacementStillHidesReplacedEntries() throws {
    var segment = try SegmentFixture()
    for i in 0..<4 { try segment.appendEntry(durable: UInt32(i)) }
    let last = try segment.appendBatch(
      [.filler(90, 1), .filler(90, 2)], durable: 4, truncateAfter: 2)
    try segment.appendMarker()
    try segment.flipBit(at: last.bodyEnd - 30)
    let scan = try segment.scan()
    let segmentBreak = try #require(scan.breaks.first)
    #expect(
      segmentBreak.later == .proveDurable && segmentBreak.firstIndex == 3
        && segmentBreak.lastIndex == 4)
    #expect(scan.readableBatches.map(\.lastIndex) == [1, 2])
    // `scan.end` describes only the valid prefix, which ends before the truncating frame.
    #expect(scan.end.index == 4)
  }

  /// `readableBatches` contains each index at most once, even if a truncating frame is lost and
  /// later batches repeat indexes from the valid prefix.
  @Test func readableBatchesNeverOverlap() throws {
    var segment = try SegmentFixture()
    for i in 0..<5 { try segment.appendEntry(durable: UInt32(i)) }
    let lost = try segment.appendBatch([.filler(90, 1)], durable: 5, truncateAfter: 2)
    try segment.appendEntry(durable: 6)
    try segment.appendEntry(durable: 7)
    try segment.zero(lost.range)
    let readable = try segment.scan().readableBatches
    for (a, b) in zip(readable, readable.dropFirst()) { #expect(a.lastIndex < b.firstIndex) }
    #expect(readable.last?.lastIndex == 5)
  }

  @Test func ignorableUnknownFrameKindIsSkipped() throws {
    var segment = try SegmentFixture()
    try segment.appendEntry()
    try segment.appendControlFrame(FrameKind(rawValue: 0x85), durable: 1)
    try segment.appendEntry()
    let scan = try segment.scan()
    #expect(scan.unsupported == nil && scan.breaks.map(\.shape) == [.zeros])
    #expect(scan.end.ordinal == 3 && scan.end.index == 2 && scan.durableOrdinal == 1)
    #expect(scan.batches.map(\.ordinal) == [1, 3])
  }
}
