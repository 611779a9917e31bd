import LogBuffers
import LogFormat
import LogIO
import LogRecovery
import SimulatedIO
import Testing

/// Tests that the bytes read by recovery do not grow with the number of breaks or the size of
/// sealed segments.
@Suite struct ReadAmplificationTests {
  enum Damage: CaseIterable {
    case zeroedFrame, flippedFrame, flippedBody
  }

  /// A scan reads at most four times the file size.
  ///
  /// Every second frame is damaged, and no frame proves another durable. Searching the rest of the
  /// file for proof at each break would take quadratic time.
  @Test(arguments: Damage.allCases)
  func scanReadsAreBoundedRegardlessOfBreakCount(_ damage: Damage) throws {
    var segment = try SegmentFixture(capacity: 2 << 20)
    // An odd count keeps the last frame intact. A zeroed last frame would look like free space.
    let count = 301
    for _ in 0..<count { try segment.appendEntry() }
    for frame in segment.frames where frame.frame.ordinal % 2 == 0 {
      switch damage {
      case .zeroedFrame: try segment.zero(frame.range)
      case .flippedFrame: try segment.flipBit(at: frame.offset + 30)
      case .flippedBody: try segment.flipBit(at: frame.bodyEnd - 20)
      }
    }
    let counting = CountingDirectory(segment.disk)
    let scan = try SegmentScan.scan(
      try counting.open(segment.name, .read), header: segment.header, capacity: segment.capacity)
    #expect(scan.batches.map(\.ordinal) == [1])
    let damaged = (1...150).map { UInt32(2 * $0) }
    #expect(scan.batchesAfterBreak.map(\.ordinal) == damaged.map { $0 + 1 })
    let breaks = scan.breaks.filter { $0.shape != .zeros }
    #expect(breaks.map(\.ordinal) == damaged)
    #expect(breaks.allSatisfy { $0.later == .inconclusive })
    #expect(breaks.allSatisfy { $0.resumesAt == $0.offset + Layout.page })
    #expect(
      breaks.allSatisfy { $0.firstIndex == LogIndex($0.ordinal) && $0.lastIndex == $0.firstIndex })
    let read = try #require(counting.bytesRead[segment.name])
    #expect(read <= 4 * segment.capacity, "read \(read) bytes from a \(segment.capacity)-byte file")
  }

  /// Creates a log with a sealed segment of `count` batches.
  private func makeLog(_ count: Int) throws -> (log: LogFixture, sealed: SegmentFixture) {
    var log = try LogFixture()
    for _ in 0..<count { try log.segment.appendEntry() }
    try log.segment.appendMarker()
    let sealed = try log.roll(isSealed: true)
    try log.segment.appendEntry()
    try log.segment.appendMarker()
    return (log, sealed)
  }

  @Test(arguments: [1, 400])
  func recoveryReadsTwoPagesPerSealedSegment(_ count: Int) throws {
    let (log, sealed) = try makeLog(count)
    let counting = CountingDirectory(log.disk)
    let evidence = try DirectoryEvidence.collect(counting)
    #expect(Diagnosis(evidence).findings.isEmpty)
    let footer = try #require(evidence.segments.first?.footer)
    #expect(footer.lastIndex == LogIndex(count) && footer.batches.isEmpty)
    let read = try #require(counting.bytesRead[sealed.name])
    #expect(read <= Layout.segmentHeader + Layout.page + 16, "\(read) bytes")
    // The batch index is loaded only on request.
    let withIndexes = try DirectoryEvidence.collect(log.disk, depth: .batchIndexes)
    #expect(withIndexes.segments.first?.footer?.batches.count == count)
    #expect(try log.indices == Array(1...LogIndex(count) + 1))
  }

  /// Recovery reads all term runs of a footer.
  ///
  /// Each entry has a new term, so the term runs occupy more than one page of the footer.
  @Test func recoveryReadsAllTermRunsOfLargeFooter() throws {
    var log = try LogFixture()
    for i in 0..<300 { try log.segment.appendBatch([.filler(10, i)], term: Term(i + 1)) }
    try log.segment.appendMarker()
    try log.roll(isSealed: true)
    let footer = try #require(try log.diagnose().evidence.segments.first?.footer)
    #expect(footer.termRuns.count == 300 && footer.batches.isEmpty)
    #expect(try log.diagnose().findings.isEmpty)
  }

  /// Only scans that load the footer's batch index detect corruption in it, and recovery does not
  /// load it. The entries remain readable without the index.
  @Test func corruptBatchIndexIsDetectedOnlyByDeeperScans() throws {
    let (log, sealed) = try makeLog(5)
    // The batch index follows the fixed fields (168 bytes) and one term run (16 bytes).
    try sealed.flipBit(at: sealed.end + 168 + 16 + 5)
    #expect(try log.diagnose().findings.isEmpty)
    #expect(try log.diagnose(.batchIndexes).findings.map(\.verdict) == [.badFooter])
    #expect(try log.diagnose(.full).findings.map(\.verdict) == [.badFooter])
    let readable = try log.readAll()
    #expect(readable.entries.map(\.index) == [1, 2, 3, 4, 5, 6] && readable.damage == 0)
  }
}
