import CLogCRC32C
import LogBuffers
import TestSupport
import Testing

/// A CRC32C implementation that the host CPU supports.
struct CRC32CImplementation: Sendable, CustomTestStringConvertible {
  var rawValue: UInt32
  var testDescription: String

  private static let all: [(raftlog_crc32c_implementation, String)] = [
    (raftlog_crc32c_implementation_portable, "portable"),
    (raftlog_crc32c_implementation_sse42, "sse42"),
    (raftlog_crc32c_implementation_vpclmulqdq, "vpclmulqdq"),
    (raftlog_crc32c_implementation_arm64, "arm64"),
  ]

  static let available: [CRC32CImplementation] = all.filter { raftlog_crc32c_available($0.0) }
    .map { CRC32CImplementation(rawValue: $0.0.rawValue, testDescription: $0.1) }

  func extend(_ crc: UInt32, _ bytes: Bytes) -> UInt32 {
    unsafe bytes.span.withUnsafeBytes {
      unsafe raftlog_crc32c_extend_with(
        raftlog_crc32c_implementation(rawValue: rawValue), crc, $0.baseAddress, $0.count)
    }
  }
}

/// Tests that all CRC32C implementations agree, which matters because checksums are stored on disk.
struct CRC32CTests {
  /// The test vectors of RFC 3720, appendix B.4, and the standard check value for "123456789".
  private static let vectors: [(bytes: [UInt8], checksum: UInt32)] = [
    ([UInt8](repeating: 0, count: 32), 0x8A91_36AA),
    ([UInt8](repeating: 0xFF, count: 32), 0x62A8_AB43),
    ([UInt8](0..<32), 0x46DD_794E),
    ([UInt8]((0..<32).reversed()), 0x113F_DB5C),
    (
      [
        0x01, 0xC0, 0x00, 0x00, 0x00, 0x00, 0x00, 0x00, 0x00, 0x00, 0x00, 0x00, 0x00, 0x00, 0x00,
        0x00, 0x14, 0x00, 0x00, 0x00, 0x00, 0x00, 0x04, 0x00, 0x00, 0x00, 0x00, 0x14, 0x00, 0x00,
        0x00, 0x18, 0x28, 0x00, 0x00, 0x00, 0x00, 0x00, 0x00, 0x00, 0x02, 0x00, 0x00, 0x00, 0x00,
        0x00, 0x00, 0x00,
      ], 0xD996_3A56
    ),
    (Array("123456789".utf8), 0xE306_9283),
    ([], 0),
  ]

  @Test func portableAndSelectedImplementationsAreAvailable() {
    let available = CRC32CImplementation.available.map(\.rawValue)
    #expect(available.contains(raftlog_crc32c_implementation_portable.rawValue))
    #expect(available.contains(raftlog_crc32c_selected().rawValue))
    #expect(!raftlog_crc32c_available(raftlog_crc32c_implementation(rawValue: 99)))
  }

  @Test(arguments: CRC32CImplementation.available)
  func checksumMatchesTestVectors(_ implementation: CRC32CImplementation) {
    for vector in Self.vectors {
      #expect(implementation.extend(0, Bytes(vector.bytes)) == vector.checksum)
      #expect(ReferenceCRC.checksum(vector.bytes) == vector.checksum)
      #expect(CRC32C.checksum(Bytes(vector.bytes).span) == vector.checksum)
    }
  }

  @Test(arguments: CRC32CImplementation.available)
  func shortInputsMatchReferenceAtAllAlignments(_ implementation: CRC32CImplementation) {
    var generator = SeededGenerator(seed: 5)
    let source = generator.bytes(300)
    let expected = ReferenceCRC.prefixChecksums(source)
    var mismatches: [String] = []
    for misalignment in 0..<16 {
      let bytes = Bytes.misaligned(source, by: misalignment)
      for count in 0...300 where implementation.extend(0, bytes[0..<count]) != expected[count] {
        mismatches.append("\(count) bytes at \(misalignment)")
      }
    }
    #expect(mismatches == [])
  }

  /// Covers lengths at and around the thresholds at which the accelerated code switches loops.
  @Test(arguments: CRC32CImplementation.available)
  func longInputsMatchReferenceAroundLoopThresholds(_ implementation: CRC32CImplementation) {
    var generator = SeededGenerator(seed: 6)
    let source = generator.bytes(70_000)
    let expected = ReferenceCRC.prefixChecksums(source)
    let thresholds = [384, 512, 768, 1024, 1536, 2048, 3072, 4096, 6144, 8192, 12288, 24576, 65536]
    let deltas = [-9, -8, -1, 0, 1, 7, 8, 100]
    let counts = thresholds.flatMap { threshold in deltas.map { threshold + $0 } }
    var mismatches: [String] = []
    for misalignment in [0, 1, 8, 13] {
      let bytes = Bytes.misaligned(source, by: misalignment)
      for count in counts where implementation.extend(0, bytes[0..<count]) != expected[count] {
        mismatches.append("\(count) bytes at \(misalignment)")
      }
    }
    #expect(mismatches == [])
  }

  @Test(arguments: CRC32CImplementation.available)
  func extendingPrefixChecksumMatchesReference(_ implementation: CRC32CImplementation) {
    var generator = SeededGenerator(seed: 7)
    let source = generator.bytes(5000)
    let expected = ReferenceCRC.prefixChecksums(source)
    let bytes = Bytes(source)
    for _ in 0..<300 {
      let middle = Int(generator.next() % 5001)
      let end = middle + Int(generator.next() % UInt64(5001 - middle))
      let prefixChecksum = implementation.extend(0, bytes[0..<middle])
      #expect(prefixChecksum == expected[middle])
      #expect(implementation.extend(prefixChecksum, bytes[middle..<end]) == expected[end])
    }
  }

  @Test func extendingMatchesChecksumOfBothRanges() {
    var generator = SeededGenerator(seed: 8)
    let source = Bytes(generator.bytes(70_000))
    for _ in 0..<500 {
      let start = Int(generator.next() % 70_001)
      let middle = start + Int(generator.next() % UInt64(70_001 - start))
      // Limit the second range to 1 KiB in half of the iterations to cover short lengths.
      let lengthMax = generator.next() & 1 == 0 ? 70_000 - middle : min(1024, 70_000 - middle)
      let end = middle + Int(generator.next() % UInt64(lengthMax + 1))
      let a = CRC32C.checksum(source[start..<middle].span)
      let both = CRC32C.checksum(source[start..<end].span)
      #expect(CRC32C.extend(a, with: source[middle..<end].span) == both)
    }
  }

  @Test func extendingWithEmptyInputPreservesChecksum() {
    let crc = CRC32C.checksum(Bytes("anything").span)
    #expect(CRC32C.extend(crc, with: Bytes().span) == crc)
  }

}
