import LogBuffers
import LogFormat
import LogRecovery
import Testing

/// Checks encoding and decoding against fixed bytes in format version 2.
///
/// The bytes come from an independent implementation of `Docs/Internals/Format.md` in another
/// language, so these tests also verify that document. Never regenerate the bytes with the encoder
/// under test.
@Suite struct GoldenEncodingTests {
  private static let group = UID(high: 0x0123_4567_89AB_CDEF, low: 0xFEDC_BA98_7654_3210)
  private static let incarnation = UID(high: 0x0F1E_2D3C_4B5A_6978, low: 0x8796_A5B4_C3D2_E1F0)
  private static let salt: UInt64 = 0x5A17_5A17_0000_0001
  private static let time = LogTime(milliseconds: 1_800_000_000_000)
  private static let seed = FrameSeed(salt: salt)

  private static func header(
    _ purpose: SegmentPurpose, uid: UInt64, sequence: UInt64, firstIndex: LogIndex, term: Term
  ) -> SegmentHeader {
    SegmentHeader(
      purpose: purpose, group: group, uid: UID(high: uid, low: uid + 1),
      salt: salt + sequence - 12, sequence: sequence, firstIndex: firstIndex, previousTerm: term)
  }

  private static let sealed = header(.roll, uid: 0xA1, sequence: 12, firstIndex: 101, term: 5)
  private static let copiedForward = header(
    .copyForward, uid: 0xB1, sequence: 13, firstIndex: 151, term: 6)
  private static let active = header(.roll, uid: 0xC1, sequence: 14, firstIndex: 151, term: 6)

  /// Parses whitespace-separated hex. The token `00..4096` repeats `00` up to offset 4096.
  private func parseHex(_ text: String) throws -> Bytes {
    var bytes: [UInt8] = []
    for token in text.split(whereSeparator: \.isWhitespace) {
      if let dots = token.firstIndex(of: ".") {
        let end = try #require(Int(token[dots...].drop { $0 == "." }))
        let value = try #require(UInt8(token[..<dots], radix: 16))
        bytes += [UInt8](repeating: value, count: end - bytes.count)
        continue
      }
      var digits = token
      while !digits.isEmpty {
        bytes.append(try #require(UInt8(digits.prefix(2), radix: 16)))
        digits = digits.dropFirst(2)
      }
    }
    return Bytes(bytes)
  }

  /// Formats 16 bytes per row, so that a failed comparison shows the offset of the difference.
  private func hexDump(_ bytes: Bytes) -> [String] {
    stride(from: 0, to: bytes.count, by: 16).map { start in
      let row = bytes[start..<min(start + 16, bytes.count)].array
      return "\(start): " + row.map { Hex.string($0) }.joined(separator: " ")
    }
  }

  // MARK: Segments

  @Test func segmentHeaderMatchesGoldenBytes() throws {
    let golden = try parseHex(
      """
      524c5345 474d5401 7facd7bd 02000000 00000000 00000000 00000000 01000000 efcdab89
      67452301 10325476 98badcfe b1000000 00000000 b2000000 00000000 02000000 175a175a
      0d000000 00000000 97000000 00000000 06 00..4096
      """)
    #expect(hexDump(Self.copiedForward.encoded()) == hexDump(golden))
    #expect(try SegmentHeader(decoding: golden.span) == Self.copiedForward)
  }

  private static let entries = [
    Entry(index: 41, term: 7, time: time, kind: .data, payload: Bytes("hello")),
    Entry(index: 42, term: 7, time: time, kind: .noop, payload: Bytes()),
    Entry(
      index: 43, term: 8, time: time + .milliseconds(1), kind: .configuration, payload: [13, 10, 0]),
    Entry(
      index: 44, term: 8, time: time + .seconds(70), kind: EntryKind(rawValue: 200),
      payload: Bytes([UInt8](repeating: 0, count: 1000))),
  ]

  /// Covers an uncompressed batch. Every field of its frame header, except the reserved fields, has
  /// a nonzero value.
  @Test func batchMatchesGoldenBytes() throws {
    let golden = try parseHex(
      """
      524c4631 3691aadf 01010000 78040000 03000000 02000000 09000000 00000000 01efcdab
      97e5315d 01000000 01000000 29000000 00000000 00000000 00000000 97e5315d 00000000
      efcdab89 67452301 10325476 98badcfe 29000000 00000000 07000000 00000000 04000000
      f0030000 f0030000 612ed900 8ccf8afa 70110100 00505c18 a3010000 68656c6c 6f0d0a
      00..1144 01000000 05000000 4cbb719a 00000000 02000000 00000000 00000000 00000000
      03010000 03000000 8d58fbd9 01000000 c8010000 e8030000 57da4dd8 70110100 a5..4096
      """)
    var builder = BatchBuilder(group: Self.group, firstIndex: 41)
    for entry in Self.entries { builder.append(entry) }
    let frame = Frame(
      kind: .batch, ordinal: 3, durableOrdinal: 2, manifestEdit: 9, previousChecksum: 0xABCD_EF01,
      skip: 1, truncateAfter: 41)
    let written = builder.finish(.none).framed(frame, seed: Self.seed)
    #expect(hexDump(written.bytes) == hexDump(golden))

    let decoded = try Frame(decoding: golden.span, seed: Self.seed)
    #expect(decoded == written.frame)
    #expect(decoded.blankSectors == 1)
    let batch = try Batch(golden[Layout.frameHeader..<Layout.frameHeader + decoded.bodyBytes])
    try batch.verify()
    #expect(try batch.entries() == Self.entries)
  }

  @Test func syncMarkerMatchesGoldenBytes() throws {
    let golden = try parseHex(
      """
      524c4631 c553e9db 02000000 00000000 04000000 03000000 09000000 00000000 02efcdab
      00..64 a5..4096
      """)
    let frame = Frame(
      kind: .marker, ordinal: 4, durableOrdinal: 3, manifestEdit: 9, previousChecksum: 0xABCD_EF02)
    let written = frame.encoded(seed: Self.seed)
    #expect(hexDump(written.bytes) == hexDump(golden))
    #expect(try Frame(decoding: golden.span, seed: Self.seed) == written.frame)
  }

  @Test func truncationFrameMatchesGoldenBytes() throws {
    let golden = try parseHex(
      """
      524c4631 f69a2e99 03010000 00000000 05000000 03000000 0a000000 00000000 03efcdab
      00000000 00000000 00000000 2a000000 00000000 00000000 00000000 a5..4096
      """)
    let frame = Frame(
      kind: .truncation, ordinal: 5, durableOrdinal: 3, manifestEdit: 10,
      previousChecksum: 0xABCD_EF03, truncateAfter: 42)
    let written = frame.encoded(seed: Self.seed)
    #expect(hexDump(written.bytes) == hexDump(golden))
    #expect(try Frame(decoding: golden.span, seed: Self.seed) == written.frame)
  }

  /// Checks that an LZ4 batch decodes correctly. Encoding is not tested, because the compressed
  /// bytes may differ between liblz4 versions.
  @Test func compressedBatchDecodesFromGoldenBytes() throws {
    let golden = try parseHex(
      """
      2e4ba933 01000000 efcdab89 67452301 10325476 98badcfe 32000000 00000000 09000000
      00000000 02000000 19000000 0d000000 b9a6e01f ad6140ef 02000000 00505c18 a3010000
      4c616263 64040050 65666768 69010000 00140000 00b3806b c0000000 00010000 00050000
      007a9034 5f020000 00
      """)
    let batch = try Batch(golden)
    try batch.verify()
    #expect(batch.header.codec == .lz4)
    #expect(
      try batch.entries() == [
        Entry(index: 50, term: 9, time: Self.time, payload: Bytes("abcdabcdabcdabcdabcd")),
        Entry(index: 51, term: 9, time: Self.time + .milliseconds(2), payload: Bytes("efghi")),
      ])
  }

  @Test func segmentFooterMatchesGoldenBytes() throws {
    let golden = try parseHex(
      """
      524c464f 4f545201 a0e1f3a8 02000000 02000000 37ab939b 00400000 00000000 03000000
      03eeffc0 96000000 00000000 06000000 00000000 01576ed1 00000000 86ab7df5 02000000
      00000000 00000000 00000000 00000000 efcdab89 67452301 10325476 98badcfe a1000000
      00000000 a2000000 00000000 01000000 175a175a 0c000000 00000000 65000000 00000000
      05000000 00000000 00000000 00000000 00000000 00000000 65000000 00000000 05000000
      00000000 82000000 00000000 06000000 00000000 01000000 01000000 00000000 1d000000
      03000000 03000000 1d000000 15 00..4081 40000000 000000f0 b59ff652 4c5431
      """)
    let footer = SegmentFooter(
      offset: 16_384, lastOrdinal: 3, lastChecksum: 0xC0FF_EE03, lastIndex: 150, lastTerm: 6,
      digest: 0xD16E_5701, termRuns: Self.end.termRuns,
      batches: [
        BatchLocation(offset: 4096, ordinal: 1, firstIndex: 101, lastIndex: 129),
        BatchLocation(offset: 12_288, ordinal: 3, firstIndex: 130, lastIndex: 150),
      ])
    #expect(hexDump(footer.encoded(header: Self.sealed)) == hexDump(golden))
    #expect(try SegmentFooter.offset(trailer: golden.span) == 16_384)
    #expect(try SegmentFooter(decoding: golden.span, header: Self.sealed) == footer)
  }

  // MARK: Manifest

  private static let end = SegmentEnd(
    ordinal: 3, offset: 16_384, index: 150, term: 6, checksum: 0xC0FF_EE03,
    termRuns: [TermRun(firstIndex: 101, term: 5), TermRun(firstIndex: 130, term: 6)],
    statistics: statistics)
  private static var statistics: SegmentStatistics {
    var statistics = SegmentStatistics()
    for last in [time + .seconds(5), time] {
      statistics.add(entries: 25, bytes: 900, frameBytes: 1500, lastTime: last)
    }
    return statistics
  }
  private static let emptyEnd = SegmentEnd(
    ordinal: 0, offset: 4096, index: 150, term: 6, checksum: copiedForward.checksum, termRuns: [])
  private static let seal = SegmentSeal(size: 20_480, digest: 0xD16E_5701)

  /// A manifest with a sealed segment, a segment with a discarded tail, and an active segment.
  private static var state: ManifestState {
    var state = ManifestState(group: group, incarnation: incarnation)
    state.firstIndex = 120
    state.previousTerm = 5
    state.boots = [Boot(counter: 41, random: 0xB007), Boot(counter: 42, random: 0xB008)]
    var first = SegmentRecord(header: sealed, capacity: 1 << 20, durableThrough: 3)
    first.end = end
    first.seal = seal
    var second = SegmentRecord(header: copiedForward, capacity: 28_672, durableThrough: 1)
    second.end = emptyEnd
    second.hasDiscardedTail = true
    state.segments = [first, second]
    state.segments.append(SegmentRecord(header: active, capacity: 65_536, durableThrough: 2))
    state.dropped = [SegmentName(sequence: 11, firstIndex: 90)]
    state.isClosed = true
    return state
  }

  @Test func manifestMatchesGoldenBytes() throws {
    let golden = try parseHex(
      """
      524c4d41 4e494601 8783bd66 02000000 00000000 00000000 00000000 00000000 efcdab89
      67452301 10325476 98badcfe 78695a4b 3c2d1e0f f0e1d2c3 b4a59687 1e 00..512
      524c4531 4a2ba2e1 f9010000 8783bd66 1e000000 00000000 01efcdab 89674523 01103254
      7698badc fe78695a 4b3c2d1e 0ff0e1d2 c3b4a596 87022900 00000000 000007b0 00000000
      0000022a 00000000 00000008 b0000000 00000007 78000000 00000000 05000000 00000000
      04a10000 00000000 00a20000 00000000 000c0000 00000000 00010000 00175a17 5a650000
      00000000 00050000 00000000 0086ab7d f5000000 10000000 00000300 00000303 00000000
      40000000 00000096 00000000 00000006 00000000 00000003 eeffc000 505c18a3 01000088
      635c18a3 01000000 32000000 00000000 08070000 00000000 02000000 65000000 00000000
      05000000 00000000 82000000 00000000 06000000 00000000 00500000 00000000 01576ed1
      04b10000 00000000 00b20000 00000000 000d0000 00000000 00020000 00175a17 5a970000
      00000000 00060000 00000000 007facd7 bd010070 00000000 00000100 00000500 00000000
      10000000 00000096 00000000 00000006 00000000 0000007f acd7bd00 00000000 00000000
      00000000 00000001 00000000 00000000 00000000 00000000 00000000 04c10000 00000000
      00c20000 00000000 000e0000 00000000 00030000 00175a17 5a970000 00000000 00060000
      00000000 007eac72 97000000 01000000 00000200 00000009 0b000000 00000000 5a000000
      00000000 03c10000 00000000 00c20000 00000000 00020000 00 a5..1536 00..4096
      """)
    let image = ManifestImage(state: Self.state, number: 30, preallocation: 0)
    #expect(hexDump(image.bytes) == hexDump(golden))
    let scan = try ManifestCopy.scan(golden)
    #expect(scan.state == Self.state)
    #expect(scan.lastEditNumber == 30 && scan.isClean && scan.isWritable)
  }

  /// Checks the encoding of the manifest changes that the previous test does not cover.
  @Test func manifestEditMatchesGoldenBytes() throws {
    let golden = try parseHex(
      """
      524c4531 f56f6aa9 30010000 0df0feca 1f000000 00000000 05a10000 00000000 00a20000
      00000000 00030000 00004000 00000000 00960000 00000000 00060000 00000000 0003eeff
      c000505c 18a30100 0088635c 18a30100 00003200 00000000 00000807 00000000 00000200
      00006500 00000000 00000500 00000000 00008200 00000000 00000600 00000000 00000005
      b1000000 00000000 b2000000 00000000 00000000 00100000 00000000 96000000 00000000
      06000000 00000000 7facd7bd 00000000 00000000 00000000 00000000 01000000 00000000
      00000000 00000000 00000000 000106a1 00000000 000000a2 00000000 00000000 50000000
      00000001 576ed108 a1000000 00000000 a2000000 00000000 0a0b0000 00000000 005a0000
      00000000 000c02e1 00000000 00000001 00000000 000000e2 00000000 0000008c 00000000
      0000000d a5..512
      """)
    var epochs = EpochHistory()
    epochs.begin(0xE1, at: 1)
    epochs.begin(0xE2, at: 140)
    let edit = ManifestEdit(
      number: 31,
      changes: [
        .ended(Self.sealed.uid, Self.end, hasDiscardedTail: false),
        .ended(Self.copiedForward.uid, Self.emptyEnd, hasDiscardedTail: true),
        .sealed(Self.sealed.uid, Self.seal),
        .dropped(Self.sealed.uid),
        .deleted(SegmentName(sequence: 11, firstIndex: 90)),
        .epochs(epochs), .snapshotSaved,
      ])
    #expect(hexDump(edit.encoded(previousChecksum: 0xCAFE_F00D).bytes) == hexDump(golden))
    let decoded = try ManifestEdit.decode(golden.span)
    #expect(decoded.edit == edit)
    #expect(decoded.previousChecksum == 0xCAFE_F00D)
  }

  // MARK: Hard state

  @Test func watermarkMatchesGoldenBytes() throws {
    let golden = try parseHex(
      """
      524c574d 41524b01 60297423 02000000 09000000 00000000 01000000 00000000 02000000
      00000000 03000000 00000000 04000000 00000000 11000000 03000000 06000000 00000000
      96000000 00000000 05000000 00000000 8c000000 00000000 1f 00..512
      """)
    var record = WatermarkRecord(incarnation: UID(high: 1, low: 2))
    (record.generation, record.segment, record.ordinal) = (9, UID(high: 3, low: 4), 17)
    (record.last, record.commit) = (
      LogPosition(term: 6, index: 150), LogPosition(term: 5, index: 140)
    )
    (record.memberCount, record.manifestEdit) = (3, 31)
    #expect(hexDump(record.encoded()) == hexDump(golden))
    #expect(try WatermarkRecord(decoding: golden.span) == record)
  }

  @Test func memberVoteFileMatchesGoldenBytes() throws {
    let golden = try parseHex(
      """
      524c564f 54450001 2d8ee412 02000000 0c000000 00000000 07000000 00000000 03000000
      00000000 01000000 00000000 01000000 00000000 02000000 00000000 03000000 00000000
      04000000 00000000 02010000 00000000 07000000 00000000 06000000 00000000 96000000
      00000000 1f 00..512
      """)
    let vote = VoteFile(
      generation: 12, state: HardState(term: 7, vote: 3), incarnation: UID(high: 1, low: 2),
      group: UID(high: 3, low: 4),
      lossRecord: LossRecord(term: 7, upperBound: LogPosition(term: 6, index: 150)),
      isClusterMember: true, manifestEdit: 31)
    #expect(hexDump(vote.encoded()) == hexDump(golden))
    #expect(try VoteFile(decoding: golden.span) == vote)
  }

  @Test func voteFileMatchesGoldenBytes() throws {
    let golden = try parseHex(
      """
      524c564f 54450001 6b7f73be 02000000 0c000000 00000000 07000000 00000000 03000000
      00000000 01000000 00000000 78695a4b 3c2d1e0f f0e1d2c3 b4a59687 efcdab89 67452301
      10325476 98badcfe 00..512
      """)
    let file = VoteFile(
      generation: 12, state: HardState(term: 7, vote: 3), incarnation: Self.incarnation,
      group: Self.group)
    #expect(hexDump(file.encoded()) == hexDump(golden))
    #expect(try VoteFile(decoding: golden.span) == file)
  }

  @Test func soleVotersFileMatchesGoldenBytes() throws {
    let golden = try parseHex(
      """
      524c564f 54450001 69ec2482 02000000 0d000000 00000000 08000000 00000000 00000000
      00000000 00000000 00000000 78695a4b 3c2d1e0f f0e1d2c3 b4a59687 efcdab89 67452301
      10325476 98badcfe 000101 00..512
      """)
    var file = VoteFile(
      generation: 13, state: HardState(term: 8), incarnation: Self.incarnation, group: Self.group,
      isClusterMember: true)
    file.isSoleVoter = true
    #expect(hexDump(file.encoded()) == hexDump(golden))
    #expect(try VoteFile(decoding: golden.span) == file)
  }

  @Test func voteFileWithoutVoteMatchesGoldenBytes() throws {
    let golden = try parseHex(
      """
      524c564f 54450001 8ebfcbfe 02000000 0d000000 00000000 08000000 00000000 00000000
      00000000 00000000 00000000 78695a4b 3c2d1e0f f0e1d2c3 b4a59687 efcdab89 67452301
      10325476 98badcfe 00..512
      """)
    let file = VoteFile(
      generation: 13, state: HardState(term: 8), incarnation: Self.incarnation, group: Self.group)
    #expect(hexDump(file.encoded()) == hexDump(golden))
    #expect(try VoteFile(decoding: golden.span) == file)
  }
}
