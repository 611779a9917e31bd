package import LogBuffers

/// Records, outside the active segment, how much of that segment has been synced.
///
/// Without this record, a segment whose tail was zeroed would look like an intact, shorter log. A
/// record is written after the sync that it describes, so the log may extend beyond it.
///
/// The file has two slots of one page each, which are written alternately. A slot has this layout:
///
///     offset size
///          0    8  magic "RLWMARK" 0x01
///          8    4  CRC32C of bytes 12 ..< 512
///         12    4  major, minor version (u16 each)
///         16    8  generation
///         24   16  incarnation of the data directory
///         40   16  segment UID
///         56    4  frame ordinal
///         60    4  member count
///         64   16  last entry: term, index
///         80   16  commit hint: term, index
///         96    8  manifest edit number
///        104    1  1 if the member was reported to be removed
///        105       zero up to 4096
package struct WatermarkRecord: Hashable, Sendable {
  static let magic: UInt64 = 0x014B_5241_4D57_4C52  // "RLWMARK\u{1}"

  package static let fileName = "watermark"
  /// The name under which a replacement file is written before it is renamed.
  package static let temporaryName = "watermark.tmp"
  package static let fileBytes = 2 * Layout.page

  /// A counter that increases with each write. Its lowest bit selects the slot.
  package var generation: UInt64 = 0
  package var incarnation: UID
  /// The segment that was active when the record was written.
  package var segment = UID(high: 0, low: 0)
  /// The ordinal through which the frames of `segment` are durable.
  package var ordinal: UInt32 = 0
  /// The log's last entry as of the frame with `ordinal`.
  package var last = LogPosition()
  /// The last entry that was both committed and locally durable. Zero in a standalone log.
  package var commit = LogPosition()
  /// The size of the cluster, or 0 if the directory was not known to belong to a member.
  ///
  /// A node that has lost its configuration uses this to decide whether it has peers to wait for.
  package var memberCount: UInt32 = 0
  /// The last edit that was durable in both manifest copies.
  package var manifestEdit: UInt64 = 0
  /// Whether a peer has reported this member's removal since a leader last contacted it.
  package var isRemoved = false

  /// Creates a record that claims nothing.
  package init(incarnation: UID) { self.incarnation = incarnation }

  /// The file offset of the slot for this generation.
  package var offset: Int { Int(generation & 1) * Layout.page }

  /// Returns the first sector of the slot. The other sectors never change.
  package func encoded() -> Bytes {
    var writer = ByteWriter(magic: Self.magic, capacity: Layout.sector)
    writer.u16(FormatVersion.major)
    writer.u16(FormatVersion.minor)
    writer.u64(generation)
    writer.uid(incarnation)
    writer.uid(segment)
    writer.u32(ordinal)
    writer.u32(memberCount)
    writer.u64(last.term)
    writer.u64(last.index)
    writer.u64(commit.term)
    writer.u64(commit.index)
    writer.u64(manifestEdit)
    writer.u8(isRemoved ? 1 : 0)
    writer.fill(0, count: Layout.sector - writer.count)
    writer.storeChecksum()
    return writer.finish()
  }

  /// Returns a complete file with this record in both slots.
  package func encodedFile() -> Bytes {
    let sector = encoded()
    var writer = ByteWriter(capacity: Self.fileBytes)
    for _ in 0..<2 {
      writer.bytes(sector.span)
      writer.fill(0, count: Layout.page - Layout.sector)
    }
    return writer.finish()
  }

  /// Decodes the record at the start of `bytes`.
  package init(decoding bytes: RawSpan) throws(FormatError) {
    guard bytes.byteCount >= Layout.sector else {
      throw FormatError(.truncated, "watermark record is incomplete")
    }
    var reader = ByteReader(bytes)
    guard try reader.u64() == Self.magic else {
      throw FormatError(.badMagic, "not a watermark record")
    }
    guard try reader.u32() == CRC32C.checksum(bytes.extracting(12..<Layout.sector)) else {
      throw FormatError(.badChecksum, "watermark checksum mismatch", at: 8)
    }
    let major = try reader.u16()
    guard major == FormatVersion.major else {
      throw FormatVersion.error(for: "watermark", major: major)
    }
    try reader.skip(2)
    generation = try reader.counter()
    incarnation = try reader.uid()
    segment = try reader.uid()
    ordinal = try reader.u32()
    memberCount = try reader.u32()
    last = LogPosition(term: try reader.counter(), index: try reader.counter())
    commit = LogPosition(term: try reader.counter(), index: try reader.counter())
    manifestEdit = try reader.counter()
    isRemoved = try reader.u8() != 0
  }
}
