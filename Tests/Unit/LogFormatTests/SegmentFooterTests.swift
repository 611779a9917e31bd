import LogBuffers
import LogFormat
import TestSupport
import Testing

struct SegmentFooterTests {
  private static let header = Sample.header()

  private static func footer(runs: Int, batches: Int) -> SegmentFooter {
    SegmentFooter(
      offset: Layout.page * (batches + 1), lastOrdinal: UInt32(batches) + 2,
      lastChecksum: 0xFACE_0001, lastIndex: 100 + LogIndex(batches * 3), lastTerm: 9,
      digest: 0xD16E_5701,
      termRuns: (0..<runs).map { TermRun(firstIndex: 101 + LogIndex($0), term: 5 + Term($0)) },
      batches: (0..<batches).map {
        BatchLocation(
          offset: Layout.page * ($0 + 1), ordinal: UInt32($0) + 1,
          firstIndex: 101 + LogIndex($0 * 3), lastIndex: 103 + LogIndex($0 * 3))
      })
  }

  private static let sizes = [(0, 0), (1, 1), (3, 5), (2, 300), (200, 2)]

  private func decode(
    _ bytes: Bytes, header: SegmentHeader = Self.header, batchIndex: Bool = true
  ) throws -> SegmentFooter {
    try SegmentFooter(decoding: bytes.span, header: header, batchIndex: batchIndex)
  }

  private func trailerOffset(_ bytes: Bytes) throws -> Int {
    try SegmentFooter.offset(trailer: bytes.span)
  }

  @Test(arguments: sizes)
  func footerRoundTrips(_ runs: Int, _ batches: Int) throws {
    let footer = Self.footer(runs: runs, batches: batches)
    let bytes = footer.encoded(header: Self.header)
    #expect(bytes.count % Layout.page == 0)
    #expect(bytes.count == SegmentFooter.size(termRuns: runs, batches: batches))
    #expect(try decode(bytes) == footer)
    #expect(try trailerOffset(bytes) == footer.offset)
    // The last 16 bytes of the file are enough to locate the footer.
    #expect(try trailerOffset(bytes[bytes.count - 16..<bytes.count]) == footer.offset)
  }

  @Test func footerDecodesWithoutBatchIndex() throws {
    let footer = Self.footer(runs: 3, batches: 5)
    let bytes = footer.encoded(header: Self.header)
    var expected = footer
    expected.batches = []
    #expect(try decode(bytes, batchIndex: false) == expected)
    // The batch index has its own checksum, so corruption in it does not affect recovery.
    let fixedEnd = 168 + 16 * 3
    let corrupt = bytes.flipped(at: fixedEnd + 20)
    #expect(try decode(corrupt, batchIndex: false) == expected)
    #expect(errorCode { try decode(corrupt) } == .badChecksum)
    #expect(try decode(bytes[0..<fixedEnd], batchIndex: false) == expected)
  }

  @Test(arguments: [true, false])
  func bitFlipsInFooterAreDetectedOrHarmless(_ batchIndex: Bool) throws {
    let bytes = Self.footer(runs: 3, batches: 5).encoded(header: Self.header)
    let expected = try decode(bytes, batchIndex: batchIndex)
    let undetected = bytes.undetectedFlips { bytes in
      guard let footer = try? decode(bytes, batchIndex: batchIndex) else { return true }
      return footer == expected
    }
    #expect(undetected == [])
  }

  @Test func bitFlipsOutsidePaddingAreDetected() {
    let bytes = Self.footer(runs: 3, batches: 5).encoded(header: Self.header)
    let checksummed = 0..<168 + 16 * 3 + 16 * 5
    #expect(
      bytes.undetectedFlips(in: checksummed) { b in errorCode { try decode(b) } != nil } == [])
    let trailer = bytes.count - 16..<bytes.count
    #expect(
      bytes.undetectedFlips(in: trailer) { b in errorCode { try trailerOffset(b) } != nil } == [])
    // The only bytes without a checksum are zero padding.
    #expect(bytes[checksummed.upperBound..<trailer.lowerBound].isZero)
  }

  @Test func footerOfAnotherSegmentIsRejected() {
    let bytes = Self.footer(runs: 1, batches: 1).encoded(header: Self.header)
    let others = [
      Sample.header(uid: UID(high: 3, low: 5)), Sample.header(firstIndex: 102),
      Sample.header(purpose: .rebuilt),
    ]
    for other in others {
      #expect(errorCode { try decode(bytes, header: other) } == .inconsistent)
    }
  }

  // MARK: Malformed input

  /// Overwrites a field in the fixed part of the footer and recomputes that part's checksum.
  private func patched<T: FixedWidthInteger & BitwiseCopyable>(
    _ bytes: Bytes, at offset: Int, with value: T
  ) -> Bytes {
    bytes.replacing(at: offset, with: value).updatingChecksum(at: 8, covering: 12..<168 + 16 * 3)
  }

  @Test func excessiveCountsAreRejected() {
    let bytes = Self.footer(runs: 3, batches: 5).encoded(header: Self.header)
    #expect(errorCode { try decode(bytes.replacing(at: 12, with: UInt32.max)) } == .truncated)
    #expect(errorCode { try decode(patched(bytes, at: 16, with: UInt32.max)) } == .truncated)
    // These counts are too high but fit in the buffer, so only the checksums detect them.
    #expect(errorCode { try decode(patched(bytes, at: 16, with: UInt32(6))) } == .badChecksum)
    #expect(errorCode { try decode(patched(bytes, at: 12, with: UInt32(4))) } == .badChecksum)
  }

  @Test func outOfRangeOffsetIsRejected() {
    let bytes = Self.footer(runs: 3, batches: 5).encoded(header: Self.header)
    for offset in [UInt64.max, UInt64(Layout.segmentBytesMax) + 1] {
      #expect(errorCode { try decode(patched(bytes, at: 24, with: offset)) } == .outOfRange)
      let at = bytes.count - 16
      let trailer = bytes.replacing(at: at, with: offset).updatingChecksum(
        at: at + 8, covering: at..<at + 8)
      #expect(errorCode { try trailerOffset(trailer) } == .outOfRange)
    }
  }

  @Test func emptyBatchInIndexIsRejected() {
    let bytes = Self.footer(runs: 3, batches: 5).encoded(header: Self.header)
    let index = 168 + 16 * 3
    let changed = bytes.replacing(at: index + 16 + 12, with: UInt32(0))
      .updatingChecksum(at: 20, covering: index..<index + 16 * 5)
    #expect(
      errorCode { try decode(changed.updatingChecksum(at: 8, covering: 12..<index)) }
        == .inconsistent
    )
  }

  @Test func truncatedOrZeroedFooterIsRejected() {
    let bytes = Self.footer(runs: 3, batches: 5).encoded(header: Self.header)
    for count in 0..<168 + 16 * 3 + 16 * 5 {
      #expect(errorCode { try decode(bytes[0..<count]) } == .truncated, "\(count) bytes")
    }
    for count in 0..<16 { #expect(errorCode { try trailerOffset(bytes[0..<count]) } == .truncated) }
    #expect(errorCode { try decode(Bytes([UInt8](repeating: 0, count: 4096))) } == .badMagic)
    #expect(errorCode { try trailerOffset(Bytes([UInt8](repeating: 0, count: 16))) } == .badMagic)
  }
}
