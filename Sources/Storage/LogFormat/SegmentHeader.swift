// SegmentHeader: the first page of a segment file.
//
//   offset size
//        0    8  magic "RLSEGMT" 0x01
//        8    4  CRC32C of bytes 12 ..< 4096
//       12    4  major, minor version (u16 each)
//       16   12  compatible, read-only-compatible, incompatible feature bits (u32 each)
//       28    1  purpose: 0 roll, 1 copy-forward, 3 rebuilt, 4 healed
//       29    3  zero
//       32   16  group
//       48   16  UID of this segment
//       64    8  salt of its frames' checksums
//       72    8  sequence: segments are numbered in the order they were made
//       80    8  first index: of the first entry it will hold
//       88    8  term of the entry before that one
//       96       zero up to 4096
//
// What must always hold: the checksum covers the whole page, zeros included. The previous index is
// first index - 1 by definition and is not stored.

package import LogBuffers

/// Why a segment was made. Only `roll` segments continue a log that no manifest vouches for.
package enum SegmentPurpose: UInt8, Sendable, CaseIterable {
  case roll = 0
  case copyForward = 1
  /// Another member has made it. The manifest says so, and never the file, which is what it was there.
  case shipped = 2
  case rebuilt = 3
  /// It was damaged, and has its place in the middle of the log.
  case healed = 4
}

/// The decoded header of a segment file.
package struct SegmentHeader: Hashable, Sendable {
  static let magic: UInt64 = 0x0154_4D47_4553_4C52  // "RLSEGMT\u{1}"

  package var major: UInt16 = FormatVersion.major
  package var minor: UInt16 = FormatVersion.minor
  package var features = FeatureBits()
  package var purpose: SegmentPurpose
  package var group: UID
  package var uid: UID
  package var salt: UInt64
  package var sequence: UInt64
  package var firstIndex: LogIndex
  /// The term of the entry before the first.
  package var previousTerm: Term
  /// This header's checksum: the chain of frames begins with it.
  package internal(set) var checksum: UInt32 = 0

  package init(
    purpose: SegmentPurpose, group: UID, uid: UID, salt: UInt64, sequence: UInt64,
    firstIndex: LogIndex, previousTerm: Term
  ) {
    self.purpose = purpose
    self.group = group
    self.uid = uid
    self.salt = salt
    self.sequence = sequence
    self.firstIndex = firstIndex
    self.previousTerm = previousTerm
    checksum = encodedChecksum()
  }

  /// True when a newer program wrote this, and this one may read the file but not write it.
  package var isReadOnly: Bool { features.access(major: major) == .readOnly }

  package var previousIndex: LogIndex { firstIndex - 1 }
  package var seed: FrameSeed { FrameSeed(salt: salt) }
  package var fileName: String {
    SegmentName(sequence: sequence, firstIndex: firstIndex).description
  }

  /// The header as the page that begins the file.
  package func encoded() -> Bytes {
    var writer = ByteWriter(capacity: Layout.segmentHeader)
    encode(into: &writer)
    writer.replace(at: 8, with: writer.crc32c(12..<Layout.segmentHeader))
    return writer.finish()
  }

  private func encodedChecksum() -> UInt32 {
    var writer = ByteWriter(capacity: Layout.segmentHeader)
    encode(into: &writer)
    return writer.crc32c(12..<Layout.segmentHeader)
  }

  private func encode(into writer: inout ByteWriter) {
    writer.u64(Self.magic)
    writer.u32(0)
    writer.u16(major)
    writer.u16(minor)
    writer.u32(features.compatible)
    writer.u32(features.readOnlyCompatible)
    writer.u32(features.incompatible)
    writer.u8(purpose.rawValue)
    writer.fill(0, count: 3)
    writer.uid(group)
    writer.uid(uid)
    writer.u64(salt)
    writer.u64(sequence)
    writer.u64(firstIndex)
    writer.u64(previousTerm)
    writer.fill(0, count: Layout.segmentHeader - writer.count)
  }

  /// Decodes and checks the header at the front of `bytes`.
  ///
  /// An unknown version is told from damage: magic and checksum stay where they are in all versions.
  package init(decoding bytes: RawSpan) throws(FormatError) {
    guard bytes.byteCount >= Layout.segmentHeader else {
      throw FormatError(.truncated, "a segment header needs \(Layout.segmentHeader) bytes")
    }
    let purposeByte: UInt8
    let zeros: Bool
    var reader = ByteReader(bytes)
    guard try reader.u64() == Self.magic else {
      throw FormatError(.badMagic, "not a segment file")
    }
    checksum = try reader.u32()
    let covered = bytes.extracting(12..<Layout.segmentHeader)
    guard CRC32C.checksum(covered) == checksum else {
      throw FormatError(.badChecksum, "the segment header's checksum is wrong", at: 8)
    }
    major = try reader.u16()
    minor = try reader.u16()
    features.compatible = try reader.u32()
    features.readOnlyCompatible = try reader.u32()
    features.incompatible = try reader.u32()
    purposeByte = try reader.u8()
    try reader.skip(3)
    group = try reader.uid()
    uid = try reader.uid()
    salt = try reader.u64()
    sequence = try reader.counter()
    firstIndex = try reader.counter()
    previousTerm = try reader.counter()
    zeros = bytes.extracting(reader.offset..<Layout.segmentHeader).isZero
    guard features.access(major: major) != .refuse else {
      throw FormatError(
        .unsupported, "format \(major).\(minor) with \(features), newer than this program", at: 12)
    }
    guard let purpose = SegmentPurpose(rawValue: purposeByte), firstIndex >= 1, zeros || minor > 0
    else {
      throw FormatError(.inconsistent, "the segment header's fields are out of range", at: 28)
    }
    self.purpose = purpose
  }
}

/// The name of a segment file: `<sequence>-<firstIndex>.wal`, both decimal and zero-filled, so that
/// a directory listing is in order.
package struct SegmentName: Hashable, Sendable, CustomStringConvertible {
  package var sequence: UInt64
  package var firstIndex: LogIndex

  package init(sequence: UInt64, firstIndex: LogIndex) {
    self.sequence = sequence
    self.firstIndex = firstIndex
  }

  package var description: String {
    let widths = (max(10, Self.digits(of: sequence)), max(20, Self.digits(of: firstIndex)))
    let suffix = ".wal".utf8
    let count = widths.0 + 1 + widths.1 + suffix.count
    // Every file that is looked at is named: the digits go where they belong, from the last one on.
    return unsafe String(unsafeUninitializedCapacity: count) { text in
      unsafe Self.write(sequence, to: text, 0..<widths.0)
      unsafe text[widths.0] = UInt8(ascii: "-")
      unsafe Self.write(firstIndex, to: text, (widths.0 + 1)..<(count - suffix.count))
      _ = unsafe text[(count - suffix.count)...].initialize(fromContentsOf: suffix)
      return count
    }
  }

  /// The name that `text` spells, or nil.
  package init?(_ text: String) {
    guard text.hasSuffix(".wal") else { return nil }
    let parts = text.dropLast(4).split(separator: "-", omittingEmptySubsequences: false)
    guard parts.count == 2, let sequence = UInt64(parts[0]), let firstIndex = UInt64(parts[1]),
      sequence <= Layout.sequenceMax, firstIndex <= Layout.indexMax
    else { return nil }
    self.init(sequence: sequence, firstIndex: firstIndex)
    guard description == text else { return nil }
  }

  private static func digits(of value: UInt64) -> Int {
    var (count, rest) = (1, value / 10)
    while rest > 0 {
      count += 1
      rest /= 10
    }
    return count
  }

  /// Writes a number, with zeros in front.
  private static func write(
    _ value: UInt64, to text: UnsafeMutableBufferPointer<UInt8>, _ place: Range<Int>
  ) {
    var rest = value
    for i in place.reversed() {
      unsafe text[i] = UInt8(ascii: "0") + UInt8(rest % 10)
      rest /= 10
    }
  }
}
