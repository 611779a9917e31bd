package import LogBuffers

/// The reason a segment was created.
///
/// If recovery finds a segment that the manifest does not list, it can accept that segment as a
/// continuation of the log only if the purpose is `roll`.
package enum SegmentPurpose: UInt8, Sendable, CaseIterable {
  /// Created for normal appends, as the first segment or by rolling over from the previous one.
  case roll = 0
  /// Created by recovery to hold entries copied from the tail of the previously active segment.
  case copyForward = 1
  /// Received from another node. Used only in the manifest; the file keeps its original header.
  case transferred = 2
  /// Created by an offline repair.
  case rebuilt = 3
  /// Created by a running node to replace a corrupt segment in the middle of the log.
  case repaired = 4
  /// Created by a running log to replace sparse segments in the middle of the log.
  case repacked = 5

  /// Whether the segment takes the place of earlier ones without ending the log.
  package var isReplacement: Bool { self == .repaired || self == .repacked }
}

/// The first page of a segment file.
///
///     offset size
///          0    8  magic "RLSEGMT" 0x01
///          8    4  CRC32C of bytes 12 ..< 4096, including the zero padding
///         12    4  major, minor version (u16 each)
///         16   12  compatible, read-only-compatible, incompatible feature bits (u32 each)
///         28    1  purpose: 0 roll, 1 copy-forward, 3 rebuilt, 4 repaired, 5 repacked
///         29    3  zero
///         32   16  group ID
///         48   16  UID of this segment
///         64    8  salt for the frame checksums
///         72    8  sequence number, assigned in order of creation
///         80    8  index of the segment's first entry
///         88    8  term of the preceding entry
///         96       zero up to 4096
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
  /// The term of the entry at `firstIndex - 1`.
  package var previousTerm: Term
  /// The checksum of the header, which the first frame stores as its previous checksum.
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
    checksum = encode().checksum
  }

  /// Whether the segment uses a newer format feature that this version can read but not write.
  package var isReadOnly: Bool { features.access(major: major) == .readOnly }

  package var previousIndex: LogIndex { firstIndex - 1 }
  package var seed: FrameSeed { FrameSeed(salt: salt) }
  package var fileName: String {
    SegmentName(sequence: sequence, firstIndex: firstIndex).description
  }

  /// Encodes the header as one page.
  package func encoded() -> Bytes { encode().bytes }

  private func encode() -> (bytes: Bytes, checksum: UInt32) {
    var writer = ByteWriter(magic: Self.magic, capacity: Layout.segmentHeader)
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
    let checksum = writer.storeChecksum()
    return (writer.finish(), checksum)
  }

  /// Decodes and validates the header at the start of `bytes`.
  ///
  /// The magic number and checksum have the same offsets in every format version, so an unsupported
  /// version can be distinguished from corruption.
  package init(decoding bytes: RawSpan) throws(FormatError) {
    guard bytes.byteCount >= Layout.segmentHeader else {
      throw FormatError(
        .truncated, "segment header has \(bytes.byteCount) bytes, expected \(Layout.segmentHeader)")
    }
    let purposeByte: UInt8
    let isPaddingZero: Bool
    var reader = ByteReader(bytes)
    guard try reader.u64() == Self.magic else {
      throw FormatError(.badMagic, "not a segment file")
    }
    checksum = try reader.u32()
    let covered = bytes.extracting(12..<Layout.segmentHeader)
    guard CRC32C.checksum(covered) == checksum else {
      throw FormatError(.badChecksum, "segment header checksum mismatch", at: 8)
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
    isPaddingZero = bytes.extracting(reader.offset..<Layout.segmentHeader).isZero
    guard features.access(major: major) != .unsupported else {
      throw FormatVersion.error(for: "segment", major: major, features: features)
    }
    guard let purpose = SegmentPurpose(rawValue: purposeByte), firstIndex >= 1,
      isPaddingZero || minor > 0
    else {
      throw FormatError(.inconsistent, "segment header fields are out of range", at: 28)
    }
    self.purpose = purpose
  }
}

/// The name of a segment file: `<sequence>-<firstIndex>.wal`.
///
/// Both numbers are zero-padded decimals, so the names sort in order of creation.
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
    // Directory scans format a name for every segment, so avoid intermediate strings.
    return unsafe String(unsafeUninitializedCapacity: count) { text in
      unsafe Self.write(sequence, to: text, 0..<widths.0)
      unsafe text[widths.0] = UInt8(ascii: "-")
      unsafe Self.write(firstIndex, to: text, (widths.0 + 1)..<(count - suffix.count))
      _ = unsafe text[(count - suffix.count)...].initialize(fromContentsOf: suffix)
      return count
    }
  }

  /// Parses a file name. Returns `nil` unless it is a segment name in canonical form.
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

  /// Writes `value` to `range` of `text` as a zero-padded decimal number.
  private static func write(
    _ value: UInt64, to text: UnsafeMutableBufferPointer<UInt8>, _ range: Range<Int>
  ) {
    var rest = value
    for i in range.reversed() {
      unsafe text[i] = UInt8(ascii: "0") + UInt8(rest % 10)
      rest /= 10
    }
  }
}
