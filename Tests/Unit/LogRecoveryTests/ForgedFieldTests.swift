import LogBuffers
import LogFormat
import LogIO
import LogRecovery
import SimulatedIO
import TestSupport
import Testing

/// Tests implausible field values that have valid checksums. Such values must not cause an overflow
/// or a large allocation.
@Suite struct ForgedFieldTests {
  /// The scan rejects a frame whose ordinal exceeds the number of frames that fit in the file.
  ///
  /// The next frame is corrupt but has a valid body. Deriving its ordinal from the forged ordinal
  /// could overflow.
  @Test(arguments: [.max - 1, .max - 2, 1 << 31, 1000] as [UInt32])
  func ordinalBeyondFileCapacityIsOutOfOrder(_ ordinal: UInt32) throws {
    var segment = try SegmentFixture()
    let first = try segment.appendEntry()
    let forged = try segment.appendBatch([.filler(90, 1)], ordinal: ordinal)
    let lost = try segment.appendBatch([.filler(90, 2)], ordinal: 3)
    try segment.flipBit(at: first.offset + 17)
    try segment.flipBit(at: lost.offset + 17)
    let scan = try segment.scan()
    #expect(scan.breaks.contains { $0.offset == first.offset })
    #expect(
      scan.batches.isEmpty && !scan.batchesAfterBreak.contains { $0.offset == forged.offset })
    // The forged frame is also rejected if it directly follows the valid prefix.
    try segment.restore(first)
    let chained = try segment.scan()
    #expect(chained.end.ordinal == 1)
    #expect(chained.breaks.first?.shape == .outOfOrder)
  }

  /// A footer whose counts do not match its length is rejected after reading one page. Here, a
  /// valid trailer points to a footer near the start of a large file.
  @Test(arguments: [0, 1, 1 << 20, .max] as [UInt32])
  func footerWithInconsistentLengthIsRejectedAfterOnePage(_ count: UInt32) throws {
    let disk = SimulatedDisk()
    let segment = try SegmentFixture(on: disk)
    let size = 512 << 10
    let file = try disk.open(segment.name, .update)
    try file.extendWithZeros(to: size)
    var footerPrefix = ByteWriter(capacity: 24)
    footerPrefix.u64(0x0152_544F_4F46_4C52)
    footerPrefix.u32(0)
    footerPrefix.u32(count)
    footerPrefix.u32(count)
    footerPrefix.u32(0)
    try file.write(footerPrefix.finish(), at: Layout.segmentHeader)
    var offset = ByteWriter(capacity: 8)
    offset.u64(UInt64(Layout.segmentHeader))
    let checksum = offset.finish().checksum
    var trailer = ByteWriter(capacity: 16)
    trailer.u64(UInt64(Layout.segmentHeader))
    trailer.u32(checksum)
    trailer.u32(0x3154_4C52)
    try file.write(trailer.finish(), at: size - 16)
    let counting = CountingDirectory(disk)
    for batchIndex in [true, false] {
      #expect(throws: FormatError.self) {
        try SegmentFooter.read(
          try counting.open(segment.name, .read), size: size, header: segment.header,
          batchIndex: batchIndex)
      }
    }
    #expect(counting.bytesRead[segment.name] == 2 * (16 + Layout.page))
  }

  @Test func footerLargerThanOnePageRoundTrips() throws {
    var segment = try SegmentFixture(capacity: 1 << 20)
    for term in 1...200 { try segment.appendBatch([.filler(1)], term: Term(term)) }
    let scan = try segment.scan()
    let footer = scan.footer.encoded(header: segment.header)
    let size = scan.end.offset + footer.count
    #expect(footer.count > Layout.page)
    try segment.disk.write(footer, to: segment.name, at: scan.end.offset)
    try segment.truncateFile(to: size)
    let read = try SegmentFooter.read(
      try segment.disk.open(segment.name, .read), size: size, header: segment.header)
    #expect(read == scan.footer)
  }
}
