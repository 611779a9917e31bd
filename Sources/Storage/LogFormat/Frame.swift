package import LogBuffers

/// The type of a frame.
package struct FrameKind: RawRepresentable, Hashable, Sendable {
  package var rawValue: UInt8
  package init(rawValue: UInt8) { self.rawValue = rawValue }

  /// A batch of entries.
  package static let batch = FrameKind(rawValue: 1)
  /// A sync marker, which has no body and only records that earlier frames are durable.
  package static let marker = FrameKind(rawValue: 2)
  /// A log truncation without replacement entries.
  package static let truncation = FrameKind(rawValue: 3)

  /// Whether a reader that does not recognize this kind may skip the frame.
  package var isIgnorable: Bool { rawValue & 0x80 != 0 }
  package var isKnown: Bool { self == .batch || self == .marker || self == .truncation }
}

/// The CRC32C of a segment's salt, which is the initial value for each frame checksum.
package struct FrameSeed: Hashable, Sendable {
  let crc: UInt32

  package init(salt: UInt64) {
    var writer = ByteWriter(capacity: 8)
    writer.u64(salt)
    crc = CRC32C.checksum(writer.span)
  }
}

/// The fields of a frame's 64-byte header.
///
/// A frame stores one batch, sync marker or truncation in a segment file. It consists of this
/// header, a body if it stores a batch, and padding to the next page boundary. The header is
/// specific to its segment, so replication sends only the batch.
///
///     offset size
///          0    4  magic "RLF1"
///          4    4  CRC32C of the segment's salt followed by bytes 8 ..< 64
///          8    1  kind: 1 batch, 2 sync marker, 3 truncation; top bit set if ignorable
///          9    1  flags: bit 0 is set if truncateAfter is present
///         10    2  zero
///         12    4  bodyBytes
///         16    4  ordinal
///         20    4  durableOrdinal
///         24    8  manifestEdit
///         32    4  previousChecksum
///         36    4  bodyChecksum
///         40    4  blankSectors
///         44    4  skip
///         48    8  truncateAfter
///         56    8  zero
///
/// An unknown flag or a nonzero reserved byte indicates a newer format version.
///
/// The salt ensures that a frame from another file, or stale data in reused disk blocks, fails the
/// checksum. Each frame also stores its predecessor's checksum, so a reader can detect a missing,
/// reordered or replaced frame. The header is verified independently of the body, so recovery can
/// use the header even if the body is torn.
package struct Frame: Hashable, Sendable {
  static let magic: UInt32 = 0x3146_4C52  // "RLF1"

  package var kind: FrameKind
  /// The size of the body that follows the header, or 0 if there is none.
  package var bodyBytes: Int
  /// The frame's sequence number within its segment, starting at 1.
  package var ordinal: UInt32
  /// All frames through this ordinal were synced before this frame was written.
  package var durableOrdinal: UInt32
  /// The number of the last edit that was durable in both manifest copies when the frame was
  /// written, or 0 if recovery or repair wrote the frame while copying another segment.
  package var manifestEdit: UInt64
  /// The checksum of the previous frame, or of the segment header for the first frame.
  package var previousChecksum: UInt32
  /// The checksum of the batch header, or 0 if there is no body.
  package var bodyChecksum: UInt32
  /// The number of the frame's sectors that were written with at most one bit set.
  ///
  /// If recovery finds more all-zero sectors than this, it concludes that some sectors never
  /// reached the disk (a torn write). The count includes sectors with exactly one set bit, because
  /// a single bit flip could turn such a sector into zeros. That corruption would otherwise be
  /// mistaken for a torn write.
  package var blankSectors: Int
  /// The number of leading entries in the batch that are not part of this segment. Readers ignore
  /// them.
  package var skip: Int
  /// If set, all entries after this index are removed before the batch is appended.
  package var truncateAfter: LogIndex?
  /// The frame's checksum, computed over its header. Set when the header is encoded or decoded.
  package internal(set) var checksum: UInt32 = 0

  package init(
    kind: FrameKind, bodyBytes: Int = 0, ordinal: UInt32, durableOrdinal: UInt32,
    manifestEdit: UInt64, previousChecksum: UInt32, bodyChecksum: UInt32 = 0, blankSectors: Int = 0,
    skip: Int = 0, truncateAfter: LogIndex? = nil
  ) {
    self.kind = kind
    self.bodyBytes = bodyBytes
    self.ordinal = ordinal
    self.durableOrdinal = durableOrdinal
    self.manifestEdit = manifestEdit
    self.previousChecksum = previousChecksum
    self.bodyChecksum = bodyChecksum
    self.blankSectors = blankSectors
    self.skip = skip
    self.truncateAfter = truncateAfter
  }

  /// The distance in bytes from the start of this frame to the start of the next.
  package var extent: Int { Layout.roundUpToPage(Layout.frameHeader + bodyBytes) }

  /// Decodes and validates the frame header at the start of `bytes`.
  package init(decoding bytes: RawSpan, seed: FrameSeed) throws(FormatError) {
    var reader = ByteReader(bytes)
    let magic = try reader.u32()
    checksum = try reader.u32()
    kind = FrameKind(rawValue: try reader.u8())
    let flags = try reader.u8()
    let reservedA = try reader.u16()
    bodyBytes = Int(try reader.u32())
    ordinal = try reader.u32()
    durableOrdinal = try reader.u32()
    manifestEdit = try reader.counter()
    previousChecksum = try reader.u32()
    bodyChecksum = try reader.u32()
    blankSectors = Int(try reader.u32())
    skip = Int(try reader.u32())
    let truncation = try reader.counter()
    truncateAfter = flags & 1 != 0 ? truncation : nil
    let reservedB = try reader.u64()
    guard magic == Self.magic else { throw FormatError(.badMagic, "invalid frame magic number") }
    guard CRC32C.extend(seed.crc, with: bytes.extracting(8..<Layout.frameHeader)) == checksum else {
      throw FormatError(.badChecksum, "frame header checksum mismatch", at: 4)
    }
    // The checksum is valid, so an unknown flag or a nonzero reserved byte was written by a newer
    // version. Skip this check for unknown frame kinds, which may use these fields differently.
    guard !kind.isKnown || (flags & ~1 == 0 && reservedA == 0 && reservedB == 0) else {
      throw FormatError(.unsupported, "frame has unknown flags or nonzero reserved bytes", at: 9)
    }
    guard bodyBytes <= Layout.bodyBytesMax, ordinal >= 1, ordinal < .max, durableOrdinal < ordinal,
      (kind == .batch) == (bodyBytes > 0) || !kind.isKnown,
      kind != .truncation || truncateAfter != nil
    else { throw FormatError(.inconsistent, "frame header fields are inconsistent") }
  }

  /// Writes the header into the 64 bytes at `offset` and returns its checksum.
  func encode(into writer: inout ByteWriter, at offset: Int, seed: FrameSeed) -> UInt32 {
    writer.replace(at: offset, with: Self.magic)
    writer.replace(at: offset + 8, with: kind.rawValue)
    writer.replace(at: offset + 9, with: UInt8(truncateAfter == nil ? 0 : 1))
    writer.replace(at: offset + 10, with: UInt16(0))
    writer.replace(at: offset + 12, with: UInt32(bodyBytes))
    writer.replace(at: offset + 16, with: ordinal)
    writer.replace(at: offset + 20, with: durableOrdinal)
    writer.replace(at: offset + 24, with: manifestEdit)
    writer.replace(at: offset + 32, with: previousChecksum)
    writer.replace(at: offset + 36, with: bodyChecksum)
    writer.replace(at: offset + 40, with: UInt32(blankSectors))
    writer.replace(at: offset + 44, with: UInt32(skip))
    writer.replace(at: offset + 48, with: truncateAfter ?? 0)
    writer.replace(at: offset + 56, with: UInt64(0))
    let checksum = writer.crc32c(offset + 8..<offset + Layout.frameHeader, extending: seed.crc)
    writer.replace(at: offset + 4, with: checksum)
    return checksum
  }

  /// Encodes a frame that has no body as one padded page. The returned frame has its checksum set.
  package consuming func encoded(seed: FrameSeed) -> (bytes: Bytes, frame: Frame) {
    precondition(bodyBytes == 0, "use FramedBatch to encode a frame that has a body")
    var writer = ByteWriter(capacity: Layout.page)
    writer.fill(0, count: Layout.frameHeader)
    writer.pad(to: Layout.page, with: Layout.padding)
    blankSectors = 0
    checksum = encode(into: &writer, at: 0, seed: seed)
    return (writer.finish(), self)
  }
}

extension FramedBatch {
  /// Completes the frame by writing its header before the batch and padding to a page boundary.
  ///
  /// - Returns: The encoded bytes, and `frame` with its body size, blank sector count and checksums
  ///   filled in.
  package consuming func framed(_ frame: Frame, seed: FrameSeed) -> (bytes: Bytes, frame: Frame) {
    var frame = frame
    frame.bodyBytes = bodyBytes
    frame.bodyChecksum = bodyChecksum
    writer.pad(to: Layout.page, with: Layout.padding)
    // Skip the first sector. It will contain the magic number, so it is never blank.
    frame.blankSectors = writer.span
      .extracting(Layout.sector..<writer.count)
      .countBlocks(ofSize: Layout.sector, withAtMostBits: 1)
    frame.checksum = frame.encode(into: &writer, at: 0, seed: seed)
    return (writer.finish(), frame)
  }
}
