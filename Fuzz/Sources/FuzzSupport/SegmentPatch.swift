import LogFormat

/// Locates the structures in a segment file and fixes their checksums after a mutation.
package struct SegmentPatch {
  private static let frameMagic: UInt32 = 0x3146_4C52
  private static let footerMagic: UInt64 = 0x0152_544F_4F46_4C52
  private static let footerFixedBytes = 168
  private static let headerCopy = 8..<96
  private static let trailerBytes = 16

  private struct FrameLocation {
    var offset: Int
    /// The byte range of the frame body, clamped to the end of the file.
    var body: Range<Int>
  }

  private var frames: [FrameLocation] = []
  private var footer: Int?

  /// Locates the frames and the footer by searching for their magic numbers at page boundaries.
  package init(_ bytes: [UInt8]) {
    var offset = Layout.segmentHeader
    while offset + Layout.frameHeader <= bytes.count {
      if bytes.u32(at: offset) == Self.frameMagic {
        let body = offset + Layout.frameHeader
        let size = min(Int(bytes.u32(at: offset + 12)), bytes.count - body)
        frames.append(FrameLocation(offset: offset, body: body..<body + size))
        offset += Layout.roundUpToPage(Layout.frameHeader + size)
      } else if bytes.u64(at: offset) == Self.footerMagic {
        footer = offset
        return
      } else {
        offset += Layout.page
      }
    }
  }

  /// Returns the byte ranges of the segment header, frame headers, footer and trailer.
  package func metadataRanges(_ bytes: [UInt8]) -> [Range<Int>] {
    var parts = [0..<min(96, bytes.count)]
    parts += frames.map { $0.offset..<$0.offset + Layout.frameHeader }
    if let footer {
      let runs = Int(bytes.u32(at: footer + 12))
      let batches = Int(bytes.u32(at: footer + 16))
      let end = min(footer + Self.footerFixedBytes + 16 * (runs + batches), bytes.count)
      parts.append(footer..<max(footer, end))
      parts.append(max(footer, bytes.count - Self.trailerBytes)..<bytes.count)
    }
    return parts.filter { !$0.isEmpty }
  }

  /// Returns the byte ranges of the header, payload and entry table of every batch.
  package func batchRanges(_ bytes: [UInt8]) -> [Range<Int>] {
    frames.flatMap { BatchPatch.parts(bytes, in: $0.body) }
  }

  package func fixUp(_ bytes: inout [UInt8], _ fixups: Fixups) {
    guard bytes.count >= Layout.segmentHeader else { return }
    if fixups.contains(.header) {
      bytes.set(bytes.crc32c(12..<Layout.segmentHeader), at: 8)
    }
    // Frame checksums are seeded with the checksum of the segment's salt.
    let seed = bytes.crc32c(64..<72)
    var previous = bytes.u32(at: 8)
    for (i, frame) in frames.enumerated() {
      fixUp(frame, number: UInt32(i + 1), previous: previous, seed: seed, &bytes, fixups)
      previous = bytes.u32(at: frame.offset + 4)
    }
    if let footer { fixUpFooter(at: footer, &bytes, fixups) }
  }

  private func fixUp(
    _ frame: FrameLocation, number: UInt32, previous: UInt32, seed: UInt32, _ bytes: inout [UInt8],
    _ fixups: Fixups
  ) {
    if fixups.contains(.body), frame.body.count >= Layout.bodyHeader {
      BatchPatch.fixUp(&bytes, in: frame.body, fixups)
      if fixups.contains(.lengths) {
        let size = BatchPatch.size(bytes, in: frame.body)
        bytes.set(UInt32(min(size, frame.body.count)), at: frame.offset + 12)
      }
      bytes.set(bytes.u32(at: frame.body.lowerBound), at: frame.offset + 36)
    }
    if fixups.contains(.numbers) { bytes.set(number, at: frame.offset + 16) }
    if fixups.contains(.chain) { bytes.set(previous, at: frame.offset + 32) }
    if fixups.contains(.frame) {
      let covered = frame.offset + 8..<frame.offset + Layout.frameHeader
      bytes.set(bytes.crc32c(covered, extending: seed), at: frame.offset + 4)
    }
  }

  private func fixUpFooter(at footer: Int, _ bytes: inout [UInt8], _ fixups: Fixups) {
    if fixups.contains(.digest) { bytes.set(bytes.crc32c(0..<footer), at: footer + 56) }
    let runs = Int(bytes.u32(at: footer + 12))
    let index = footer + Self.footerFixedBytes + 16 * runs
    let end = index + 16 * Int(bytes.u32(at: footer + 16))
    if fixups.contains(.footer), end <= bytes.count {
      if fixups.contains(.lengths) { bytes.set(UInt64(footer), at: footer + 24) }
      bytes.replaceSubrange(footer + 64..<footer + 152, with: Array(bytes[Self.headerCopy]))
      bytes.set(bytes.crc32c(index..<end), at: footer + 20)
      bytes.set(bytes.crc32c(footer + 12..<index), at: footer + 8)
    }
    let trailer = bytes.count - Self.trailerBytes
    if fixups.contains(.trailer), trailer >= footer {
      if fixups.contains(.lengths) { bytes.set(UInt64(footer), at: trailer) }
      bytes.set(bytes.crc32c(trailer..<trailer + 8), at: trailer + 8)
    }
  }
}
