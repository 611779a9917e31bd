package import LogBuffers

/// A single change to the `ManifestState`.
package enum ManifestChange: Hashable, Sendable {
  /// Sets the group ID and the incarnation, which identifies the data directory.
  case identity(group: UID, incarnation: UID)
  /// The directory was opened for writing.
  case opened(Boot)
  /// The log was closed cleanly. The last segment is durable through the frame with `ordinal`.
  case closed(UID, ordinal: UInt32)
  /// A segment was added at the end of the log.
  case added(SegmentRecord)
  /// Records where the log's entries end in a segment that no longer receives appends.
  case ended(UID, SegmentEnd, hasDiscardedTail: Bool)
  /// The segment's footer was written, and the file is now immutable.
  case sealed(UID, SegmentSeal)
  /// A segment was replaced by a new file with the same entries. A repacked file also has those of
  /// the preceding segments, which the same edit drops.
  case replaced(UID, by: SegmentRecord)
  /// Advances the first index of the log.
  case logStart(LogIndex, previousTerm: Term)
  /// The segment was removed from the log, and its file may be deleted.
  case dropped(UID)
  /// Lists the file of a dropped segment as awaiting deletion. A rewritten manifest uses this
  /// change instead of `dropped`, because it has no record of the segment for a UID to refer to.
  case droppedName(SegmentName)
  /// The file of a dropped segment was deleted.
  case deleted(SegmentName)
  /// Replaces the epochs of a standalone log.
  case epochs(EpochHistory)
  /// A standalone log has saved its first snapshot.
  case snapshotSaved
}

/// The header of a manifest file.
///
/// A manifest file consists of this header, a sequence of `ManifestEdit` records, and zero-filled
/// preallocated space that lets later edits succeed on a full disk. The log keeps two copies of the file.
///
///     offset size
///          0    8  magic "RLMANIF" 0x01
///          8    4  CRC32C of bytes 12 ..< 512
///         12    4  major, minor version (u16 each)
///         16   12  feature bits (u32 each)
///         28    4  zero
///         32   16  group ID
///         48   16  incarnation of the data directory
///         64    8  number of the first edit in this file
///         72       zero up to 512
package struct ManifestHeader: Hashable, Sendable {
  static let magic: UInt64 = 0x0146_494E_414D_4C52  // "RLMANIF\u{1}"

  /// The file names of the two copies.
  package static let names = ["MANIFEST-0", "MANIFEST-1"]
  /// The temporary name of a new manifest copy, which is renamed to one of `names` once complete.
  /// Recovery does not read a file with this name.
  package static let temporaryName = "MANIFEST.tmp"

  package var major: UInt16 = FormatVersion.major
  package var minor: UInt16 = FormatVersion.minor
  package var features = FeatureBits()
  package var group: UID
  package var incarnation: UID
  package var firstEditNumber: UInt64
  package private(set) var checksum: UInt32 = 0

  package init(group: UID, incarnation: UID, firstEditNumber: UInt64) {
    self.group = group
    self.incarnation = incarnation
    self.firstEditNumber = firstEditNumber
    checksum = encoded().checksum
  }

  func encoded() -> (bytes: Bytes, checksum: UInt32) {
    var writer = ByteWriter(magic: Self.magic, capacity: Layout.manifestHeader)
    writer.u16(major)
    writer.u16(minor)
    writer.u32(features.compatible)
    writer.u32(features.readOnlyCompatible)
    writer.u32(features.incompatible)
    writer.u32(0)
    writer.uid(group)
    writer.uid(incarnation)
    writer.u64(firstEditNumber)
    writer.fill(0, count: Layout.manifestHeader - writer.count)
    let checksum = writer.storeChecksum()
    return (writer.finish(), checksum)
  }

  package init(decoding bytes: RawSpan) throws(FormatError) {
    guard bytes.byteCount >= Layout.manifestHeader else {
      throw FormatError(
        .truncated,
        "manifest header has \(bytes.byteCount) bytes, expected \(Layout.manifestHeader)")
    }
    var reader = ByteReader(bytes)
    guard try reader.u64() == Self.magic else { throw FormatError(.badMagic, "not a manifest") }
    checksum = try reader.u32()
    guard CRC32C.checksum(bytes.extracting(12..<Layout.manifestHeader)) == checksum else {
      throw FormatError(.badChecksum, "manifest header checksum mismatch", at: 8)
    }
    major = try reader.u16()
    minor = try reader.u16()
    features.compatible = try reader.u32()
    features.readOnlyCompatible = try reader.u32()
    features.incompatible = try reader.u32()
    try reader.skip(4)
    group = try reader.uid()
    incarnation = try reader.uid()
    firstEditNumber = try reader.counter()
    guard features.access(major: major) != .unsupported else {
      throw FormatVersion.error(for: "manifest", major: major, features: features)
    }
  }
}

/// A numbered list of manifest changes that are applied atomically.
///
/// The first edit in a file contains the entire state. Edit numbers are consecutive within a file
/// and keep increasing across rewrites, so the copy with the higher last edit number is newer.
///
///     offset size
///          0    4  magic "RLE1"
///          4    4  CRC32C of bytes 8 ..< 24 + n
///          8    4  n: size of the changes
///         12    4  checksum of the previous edit, or of the header for the first edit
///         16    8  edit number
///         24    n  changes, each a u8 kind followed by its fields
///       24+n       0xA5 up to the next sector boundary
package struct ManifestEdit: Hashable, Sendable {
  static let magic: UInt32 = 0x3145_4C52  // "RLE1"
  static let fixedBytes = 24

  package var number: UInt64
  package var changes: [ManifestChange]

  package init(number: UInt64, changes: [ManifestChange]) {
    self.number = number
    self.changes = changes
  }

  /// Throws if `changes` exceed the size limit of an edit.
  ///
  /// The first edit of a manifest file lists all segments, so this limit also bounds the number of
  /// segments in a log. Each segment takes about 130 bytes of the edit, plus 16 per leader change,
  /// which allows about two million segments. That is 130 TB of log with 64 MiB segments, or 35 GB
  /// with the minimum segment size of 16 KiB.
  package static func requireEncodable(_ changes: [ManifestChange]) throws(FormatError) {
    let count = encodedSize(of: changes)
    guard count <= Layout.editBytesMax else {
      throw FormatError(
        .outOfRange,
        "manifest edit of \(count) bytes exceeds the limit of \(Layout.editBytesMax); "
          + "trim the log or use larger segments")
    }
  }

  private static func encodedSize(of changes: [ManifestChange]) -> Int {
    var writer = ByteWriter(capacity: Layout.sector)
    for change in changes { writer.change(change) }
    return writer.count
  }

  /// Returns the encoded edit, padded to a sector boundary, and its checksum.
  ///
  /// - Precondition: The changes pass `requireEncodable(_:)`.
  package func encoded(previousChecksum: UInt32) -> (bytes: Bytes, checksum: UInt32) {
    var writer = ByteWriter(capacity: Layout.sector)
    writer.u32(Self.magic)
    writer.u32(0)
    writer.u32(0)
    writer.u32(previousChecksum)
    writer.u64(number)
    for change in changes { writer.change(change) }
    let count = writer.count - Self.fixedBytes
    precondition(
      count <= Layout.editBytesMax,
      "manifest edit of \(count) bytes exceeds the size limit: the log has too many segments"
    )
    writer.replace(at: 8, with: UInt32(count))
    let checksum = writer.crc32c(8..<writer.count)
    writer.replace(at: 4, with: checksum)
    writer.pad(to: Layout.sector, with: Layout.padding)
    return (writer.finish(), checksum)
  }

  /// Decodes the edit at the start of `bytes`. The returned `extent` is its padded size in bytes.
  package static func decode(
    _ bytes: RawSpan
  ) throws(FormatError) -> (
    edit: ManifestEdit, previousChecksum: UInt32, checksum: UInt32, extent: Int
  ) {
    var reader = ByteReader(bytes)
    guard try reader.u32() == magic else {
      throw FormatError(.badMagic, "invalid manifest edit magic number")
    }
    let checksum = try reader.u32()
    let count = Int(try reader.u32())
    let previous = try reader.u32()
    let number = try reader.counter()
    guard count <= Layout.editBytesMax else {
      throw FormatError(
        .outOfRange, "manifest edit of \(count) bytes exceeds the limit of \(Layout.editBytesMax)",
        at: 8)
    }
    let end = fixedBytes + count
    guard bytes.byteCount >= end else {
      throw FormatError(.truncated, "manifest edit is truncated")
    }
    guard CRC32C.checksum(bytes.extracting(8..<end)) == checksum else {
      throw FormatError(.badChecksum, "manifest edit checksum mismatch", at: 4)
    }
    var changes: [ManifestChange] = []
    var fields = ByteReader(bytes.extracting(fixedBytes..<end))
    while fields.remaining > 0 { changes.append(try decodeChange(&fields)) }
    let extent = (end + Layout.sector - 1) / Layout.sector * Layout.sector
    return (ManifestEdit(number: number, changes: changes), previous, checksum, extent)
  }

  private static func decodeChange(
    _ reader: inout ByteReader
  ) throws(FormatError) -> ManifestChange {
    let kind = try reader.u8()
    switch kind {
    case 1: return .identity(group: try reader.uid(), incarnation: try reader.uid())
    case 2: return .opened(Boot(counter: try reader.counter(), random: try reader.u64()))
    case 3: return .closed(try reader.uid(), ordinal: try reader.u32())
    case 4: return .added(try reader.record())
    case 5:
      return .ended(try reader.uid(), try reader.end(), hasDiscardedTail: try reader.u8() != 0)
    case 6: return .sealed(try reader.uid(), try reader.seal())
    case 7: return .logStart(try reader.counter(), previousTerm: try reader.counter())
    case 8: return .dropped(try reader.uid())
    case 9: return .droppedName(try reader.name())
    case 10: return .deleted(try reader.name())
    case 11: return .replaced(try reader.uid(), by: try reader.record())
    case 12:
      let count = Int(try reader.u8())
      return .epochs(try EpochHistory(count: count, from: &reader))
    case 13: return .snapshotSaved
    default: throw FormatError(.unsupported, "unknown manifest change kind \(kind)")
    }
  }
}

/// The contents of a new manifest file: a header, one edit with the entire state, and zeros.
package struct ManifestImage: Sendable {
  package let bytes: Bytes
  /// The checksum of the first edit, which the next edit stores as its previous checksum.
  package let checksum: UInt32
  /// The file offset at which to write the next edit.
  package let end: Int

  /// Encodes `state` as edit `number`, followed by at least `preallocation` zero bytes.
  package init(state: ManifestState, number: UInt64, preallocation: Int) {
    let header = ManifestHeader(
      group: state.group, incarnation: state.incarnation, firstEditNumber: number)
    let edit = ManifestEdit(number: number, changes: state.changes)
      .encoded(previousChecksum: header.checksum)
    let used = Layout.manifestHeader + edit.bytes.count
    var writer = ByteWriter(capacity: Layout.roundUpToPage(used + preallocation))
    let encodedHeader = header.encoded().bytes
    writer.bytes(encodedHeader.span)
    writer.bytes(edit.bytes.span)
    writer.fill(0, count: Layout.roundUpToPage(used + preallocation) - used)
    bytes = writer.finish()
    checksum = edit.checksum
    end = used
  }
}

extension ByteWriter {
  fileprivate mutating func change(_ change: ManifestChange) {
    switch change {
    case .identity(let group, let incarnation):
      u8(1)
      uid(group)
      uid(incarnation)
    case .opened(let boot):
      u8(2)
      u64(boot.counter)
      u64(boot.random)
    case .closed(let uid, let ordinal):
      u8(3)
      self.uid(uid)
      u32(ordinal)
    case .added(let record):
      u8(4)
      self.record(record)
    case .ended(let uid, let end, let hasDiscardedTail):
      u8(5)
      self.uid(uid)
      self.end(end)
      u8(hasDiscardedTail ? 1 : 0)
    case .sealed(let uid, let seal):
      u8(6)
      self.uid(uid)
      self.seal(seal)
    case .logStart(let index, let previousTerm):
      u8(7)
      u64(index)
      u64(previousTerm)
    case .dropped(let uid):
      u8(8)
      self.uid(uid)
    case .droppedName(let name):
      u8(9)
      self.name(name)
    case .deleted(let name):
      u8(10)
      self.name(name)
    case .replaced(let uid, let record):
      u8(11)
      self.uid(uid)
      self.record(record)
    case .epochs(let history):
      u8(12)
      u8(UInt8(history.epochs.count))
      history.write(to: &self)
    case .snapshotSaved: u8(13)
    }
  }

  private mutating func name(_ name: SegmentName) {
    u64(name.sequence)
    u64(name.firstIndex)
  }

  private mutating func seal(_ seal: SegmentSeal) {
    u64(UInt64(seal.size))
    u32(seal.digest)
  }

  private mutating func end(_ end: SegmentEnd) {
    u32(end.ordinal)
    u64(UInt64(end.offset))
    u64(end.index)
    u64(end.term)
    u32(end.checksum)
    u64(end.statistics.lastTime.milliseconds)
    u64(end.statistics.latestTime.milliseconds)
    let padding = end.statistics.paddingBytes
    u8((end.statistics.isOrdered ? 1 : 0) | (padding > 0 ? 2 : 0))
    u64(end.statistics.entryCount)
    u64(end.statistics.payloadBytes)
    u32(UInt32(end.termRuns.count))
    for run in end.termRuns {
      u64(run.firstIndex)
      u64(run.term)
    }
    if padding > 0 { u64(UInt64(padding)) }
  }

  private mutating func record(_ record: SegmentRecord) {
    uid(record.uid)
    u64(record.sequence)
    u64(record.salt)
    u64(record.firstIndex)
    u64(record.previousTerm)
    u32(record.headerChecksum)
    u8(record.purpose.rawValue)
    u64(UInt64(record.capacity))
    u32(record.durableThrough)
    u8(
      (record.end == nil ? 0 : 1) | (record.seal == nil ? 0 : 2) | (record.hasDiscardedTail ? 4 : 0)
    )
    if let origin = record.origin {
      u64(origin.sequence)
      u8(origin.purpose.rawValue)
    }
    if let end = record.end { self.end(end) }
    if let seal = record.seal { self.seal(seal) }
  }
}

extension ByteReader {
  @_lifetime(self: copy self)
  fileprivate mutating func name() throws(FormatError) -> SegmentName {
    SegmentName(sequence: try counter(), firstIndex: try counter())
  }

  @_lifetime(self: copy self)
  private mutating func size() throws(FormatError) -> Int {
    let value = try u64()
    guard value <= UInt64(Layout.segmentBytesMax) * 2 else {
      throw FormatError(.outOfRange, "segment size or offset of \(value) bytes is out of range")
    }
    return Int(value)
  }

  @_lifetime(self: copy self)
  fileprivate mutating func seal() throws(FormatError) -> SegmentSeal {
    SegmentSeal(size: try size(), digest: try u32())
  }

  @_lifetime(self: copy self)
  fileprivate mutating func end() throws(FormatError) -> SegmentEnd {
    var end = SegmentEnd(
      ordinal: try u32(), offset: try size(), index: try counter(), term: try counter(),
      checksum: try u32(), termRuns: [])
    end.statistics.lastTime = LogTime(milliseconds: try counter())
    end.statistics.latestTime = LogTime(milliseconds: try counter())
    let flags = try u8()
    end.statistics.isOrdered = flags & 1 != 0
    end.statistics.entryCount = try counter()
    end.statistics.payloadBytes = try counter()
    for _ in 0..<(try u32()) {
      end.termRuns.append(TermRun(firstIndex: try counter(), term: try counter()))
    }
    if flags & 2 != 0 { end.statistics.paddingBytes = try size() }
    return end
  }

  @_lifetime(self: copy self)
  private mutating func segmentOrigin() throws(FormatError) -> SegmentOrigin {
    let sequence = try counter()
    guard let purpose = SegmentPurpose(rawValue: try u8()), purpose != .transferred else {
      throw FormatError(.inconsistent, "transferred segment has an invalid original purpose")
    }
    return SegmentOrigin(sequence: sequence, purpose: purpose)
  }

  @_lifetime(self: copy self)
  fileprivate mutating func record() throws(FormatError) -> SegmentRecord {
    let uid = try self.uid()
    let sequence = try counter()
    let salt = try u64()
    let firstIndex = try counter()
    let previousTerm = try counter()
    let headerChecksum = try u32()
    let purposeByte = try u8()
    let capacity = try size()
    let durableThrough = try u32()
    let flags = try u8()
    guard let purpose = SegmentPurpose(rawValue: purposeByte), firstIndex >= 1, flags < 8,
      sequence <= Layout.sequenceMax
    else {
      throw FormatError(.inconsistent, "segment record fields are out of range")
    }
    let origin = try purpose == .transferred ? segmentOrigin() : nil
    return try SegmentRecord(
      uid: uid, sequence: sequence, salt: salt, firstIndex: firstIndex, previousTerm: previousTerm,
      headerChecksum: headerChecksum, purpose: purpose, origin: origin, capacity: capacity,
      durableThrough: durableThrough,
      end: flags & 1 != 0 ? end() : nil, seal: flags & 2 != 0 ? seal() : nil,
      hasDiscardedTail: flags & 4 != 0)
  }
}
