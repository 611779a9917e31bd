import LogBuffers
import LogFormat
import LogIO
import LogRecovery
import SimulatedIO
import Testing

/// Tests misdirected writes, which leave a valid page at the wrong offset.
///
/// Recovery does not read the batches of a sealed segment, so the read path must detect these
/// pages.
@Suite struct MisdirectedWriteTests {
  /// Overwrites the first page of `target` with the first page of `source`.
  private func misdirect(
    _ source: WrittenFrame, to target: WrittenFrame, in segment: SegmentFixture
  ) throws {
    let page = try segment.disk.open(segment.name, .read).read(Layout.page, at: source.offset)
    try segment.disk.write(page, to: segment.name, at: target.offset)
  }

  @Test func misdirectedPageIsReportedAsCorruption() throws {
    var log = try LogFixture()
    for i in 0..<5 { try log.segment.appendEntry(durable: UInt32(i)) }
    let sealed = try log.roll(isSealed: true)
    try log.segment.appendEntry()
    try log.segment.appendMarker()
    try misdirect(sealed.frames[1], to: sealed.frames[3], in: sealed)
    #expect(try log.diagnose().findings.isEmpty)
    let readable = try log.readAll()
    #expect(readable.entries.map(\.index) == [1, 2, 3, 5, 6])
    #expect(readable.damage == 1)
    let view = try #require(LogView(try log.diagnose(), in: log.disk))
    do {
      try view.replay { _ in true }
      Issue.record("replay skipped an entry without an error")
    } catch let error as LogError {
      #expect(error.code == .corrupt)
      #expect(error.message.contains("\(sealed.name) at byte \(sealed.frames[3].offset)"))
      #expect(error.message.contains("entry 4 cannot be read"))
    }
  }

  /// A stale batch that overwrites its replacement is reported as damage.
  ///
  /// Both batches start at the same index, so an index check alone would accept the stale batch.
  @Test func misdirectedPageDoesNotResurrectTruncatedEntry() throws {
    var log = try LogFixture()
    try log.segment.appendEntry()
    let old = Bytes.filler(100, 77)
    let new = Bytes.filler(100, 78)
    let first = try log.segment.appendBatch([old], durable: 1)
    let second = try log.segment.appendBatch([new], durable: 2, truncateAfter: 1)
    try log.segment.appendMarker()
    let sealed = try log.roll(isSealed: true)
    #expect(try log.readAll().entries.map(\.payload).last == new)
    try misdirect(first, to: second, in: sealed)
    #expect(try log.diagnose().findings.isEmpty)
    let readable = try log.readAll()
    #expect(readable.entries.map(\.index) == [1] && readable.damage == 1)
  }

  /// A location may select part of a batch, but it must have the right ordinal and stay within the
  /// batch.
  @Test func batchIsValidatedAgainstItsLocation() throws {
    var segment = try SegmentFixture(header: SegmentFixture.header(firstIndex: 50))
    // The batch contains entries 49-52, and the frame skips entry 49.
    try segment.appendBatch([.filler(10), .filler(20), .filler(30), .filler(40)], skip: 1)
    let location = try #require(try segment.scan().batches.first)
    #expect(location.firstIndex == 50 && location.lastIndex == 52)
    #expect(try segment.entries(at: [location]).map(\.index) == [50, 51, 52])
    var clamped = location
    clamped.lastIndex = 51
    #expect(try segment.entries(at: [clamped]).map(\.index) == [50, 51])
    var wrongOrdinal = location
    wrongOrdinal.ordinal += 1
    var startsTooEarly = location
    startsTooEarly.firstIndex -= 1
    var endsTooLate = location
    endsTooLate.lastIndex += 1
    for wrong in [wrongOrdinal, startsTooEarly, endsTooLate] {
      #expect(throws: LogError.self) { try segment.entries(at: [wrong]) }
    }
  }
}
