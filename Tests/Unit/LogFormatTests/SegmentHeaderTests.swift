import LogBuffers
import LogFormat
import TestSupport
import Testing

struct SegmentHeaderTests {
  private func decode(_ bytes: Bytes) throws -> SegmentHeader {
    try SegmentHeader(decoding: bytes.span)
  }

  /// Overwrites a field of the sample header and recomputes the checksum.
  private func patched<T: FixedWidthInteger & BitwiseCopyable>(
    at offset: Int, with value: T
  ) -> Bytes {
    Sample.header().encoded().replacing(at: offset, with: value)
      .updatingChecksum(at: 8, covering: 12..<Layout.segmentHeader)
  }

  @Test(arguments: SegmentPurpose.allCases)
  func headerRoundTrips(_ purpose: SegmentPurpose) throws {
    let header = Sample.header(purpose: purpose)
    let bytes = header.encoded()
    #expect(bytes.count == Layout.segmentHeader)
    let decoded = try decode(bytes)
    #expect(decoded == header)
    #expect(decoded.encoded() == bytes)
    #expect(decoded.checksum == bytes.u32(at: 8))
    #expect(decoded.purpose == purpose && decoded.salt == Sample.salt)
    #expect(decoded.previousIndex == 100 && decoded.previousTerm == 5)
    #expect(decoded.fileName == "0000000012-00000000000000000101.wal")
  }

  @Test func bitFlipsInHeaderAreDetected() {
    let undetected = Sample.header().encoded().undetectedFlips { bytes in
      errorCode { try decode(bytes) } != nil
    }
    #expect(undetected == [])
  }

  @Test func truncatedHeaderIsRejected() {
    let bytes = Sample.header().encoded()
    for count in [0, 8, 95, 4095] {
      #expect(errorCode { try decode(bytes[0..<count]) } == .truncated)
    }
  }

  @Test func outOfRangeFieldsAreRejected() {
    #expect(errorCode { try decode(patched(at: 28, with: UInt8(6))) } == .inconsistent)
    #expect(errorCode { try decode(patched(at: 80, with: UInt64(0))) } == .inconsistent)
    // The first index must not exceed `Layout.indexMax`, so that index arithmetic cannot overflow.
    #expect(errorCode { try decode(patched(at: 80, with: Layout.indexMax + 1)) } != nil)
    #expect(errorCode { try decode(patched(at: 80, with: UInt64.max)) } != nil)
    #expect(errorCode { try decode(patched(at: 96, with: UInt8(1))) } == .inconsistent)
    #expect(errorCode { try decode(patched(at: 4095, with: UInt8(1))) } == .inconsistent)
  }

  // MARK: Versions

  @Test(arguments: [0, 1, 3, UInt16.max] as [UInt16])
  func unknownMajorVersionIsUnsupported(_ major: UInt16) {
    #expect(errorCode { try decode(patched(at: 12, with: major)) } == .unsupported)
  }

  @Test(arguments: 0..<32)
  func unknownIncompatibleBitIsUnsupported(_ bit: Int) {
    #expect(errorCode { try decode(patched(at: 24, with: UInt32(1) << bit)) } == .unsupported)
  }

  @Test(arguments: 0..<32)
  func unknownReadOnlyBitAllowsOnlyReading(_ bit: Int) throws {
    let header = try decode(patched(at: 20, with: UInt32(1) << bit))
    #expect(header.features.access(major: header.major) == .readOnly)
  }

  @Test(arguments: 0..<32)
  func unknownCompatibleBitAllowsReadingAndWriting(_ bit: Int) throws {
    let header = try decode(patched(at: 16, with: UInt32(1) << bit))
    #expect(header.features.access(major: header.major) == .readWrite)
    #expect(header.features.compatible == UInt32(1) << bit)
  }

  /// A header with a later minor version is accepted, even if it uses bytes that are reserved in
  /// this version.
  @Test func laterMinorVersionIsAccepted() throws {
    let bytes = patched(at: 14, with: UInt16(3)).replacing(at: 200, with: UInt8(1))
      .updatingChecksum(at: 8, covering: 12..<Layout.segmentHeader)
    let header = try decode(bytes)
    #expect(header.minor == 3 && header.features.access(major: header.major) == .readWrite)
  }

  /// Corruption must not be mistaken for a newer format version.
  @Test func bitFlipInVersionIsReportedAsCorruption() {
    let bytes = Sample.header().encoded()
    for offset in 12..<28 {
      #expect(errorCode { try decode(bytes.flipped(at: offset)) } == .badChecksum)
    }
    #expect(errorCode { try decode(bytes.flipped(at: 0)) } == .badMagic)
  }

  // MARK: Names

  @Test func segmentNamesRoundTripAndSortNumerically() {
    let numbers: [UInt64] = [0, 1, 9, 10, 4_294_967_295, 9_999_999_999]
    var names: [String] = []
    for sequence in numbers {
      for firstIndex in [1, 10, Layout.indexMax] {
        let name = SegmentName(sequence: sequence, firstIndex: firstIndex)
        #expect(SegmentName(name.description) == name)
        names.append(name.description)
      }
    }
    #expect(names == names.sorted())
    #expect(Set(names).count == 18)
    // A sequence number wider than the zero padding still parses, although it sorts incorrectly.
    let largest = SegmentName(sequence: Layout.sequenceMax, firstIndex: Layout.indexMax)
    #expect(SegmentName(largest.description) == largest)
    // A sequence number above the limit does not parse. Otherwise a stray file could exhaust the
    // sequence numbers.
    let larger = SegmentName(sequence: Layout.sequenceMax + 1, firstIndex: 1)
    #expect(SegmentName(larger.description) == nil)
  }

  @Test(arguments: [
    "", ".wal", "-.wal", "1-1.wal", "0000000001-00000000000000000001",
    "0000000001-00000000000000000001.WAL", "0000000001-00000000000000000001.wal.tmp",
    "+000000001-00000000000000000001.wal", "0000000001-+0000000000000000001.wal",
    "000000001-00000000000000000001.wal", "00000000001-00000000000000000001.wal",
    "0000000001-00000000000000000001-1.wal", " 0000000001-00000000000000000001.wal",
    "0000000001-99999999999999999999.wal", "000000000a-00000000000000000001.wal",
    "0000000001--0000000000000000001.wal", "spare-1", "MANIFEST-0",
  ])
  func malformedSegmentNameIsRejected(_ text: String) {
    #expect(SegmentName(text) == nil)
  }

  @Test func firstSegmentNameParses() {
    #expect(
      SegmentName("0000000001-00000000000000000001.wal")
        == SegmentName(sequence: 1, firstIndex: 1))
  }
}
