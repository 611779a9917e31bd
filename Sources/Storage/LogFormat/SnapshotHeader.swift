public import LogBuffers

/// The name of a snapshot file: `snapshot-<index>-<term>`.
package struct SnapshotName: Hashable, Sendable, Comparable, CustomStringConvertible {
  package var index: LogIndex
  package var term: Term

  package init(index: LogIndex, term: Term) {
    self.index = index
    self.term = term
  }

  /// Parses a file name. Returns `nil` unless it is a snapshot name in canonical form.
  package init?(_ text: String) {
    // This runs for every file in the directory, so check the prefix before splitting.
    guard text.hasPrefix("snapshot-") else { return nil }
    let parts = text.split(separator: "-", omittingEmptySubsequences: false)
    guard parts.count == 3, let index = LogIndex(parts[1]),
      let term = Term(parts[2])
    else { return nil }
    self.init(index: index, term: term)
    guard description == text else { return nil }
  }

  package var description: String { "snapshot-\(index)-\(term)" }

  package static func < (a: SnapshotName, b: SnapshotName) -> Bool {
    (a.index, a.term) < (b.index, b.term)
  }
}

/// The header of a snapshot file.
///
/// A snapshot file is an immutable copy of the state machine at a log index. It consists of this
/// header, the state in blocks, and a footer, all protected by checksums. Nodes transfer the file
/// unmodified. The index and term in the header must match those in the file name.
///
///     offset size
///          0    8  magic "RLSNAP\0" 0x01
///          8    4  CRC32C of bytes 12 ..< 104 + n + 16 e
///         12    4  major, minor version (u16 each)
///         16   16  group ID
///         32   16  UID of this snapshot
///         48    8  last included index, or 0 for a new cluster's initial snapshot
///         56    8  last included term
///         64    8  index of the configuration entry
///         72    4  n: size of the configuration
///         76    4  e: number of epochs
///         80    8  number of retained entries: last included index - boundary index
///         88    8  term of the boundary, or 0 if no entries are retained
///         96    8  time of the last entry
///        104    n  encoded configuration
///      104+n 16 e  epochs
public struct SnapshotHeader: Hashable, Sendable {
  static let magic: UInt64 = 0x0100_5041_4E53_4C52  // "RLSNAP\0\u{1}"
  static let fixedBytes = 104
  /// The maximum size of the encoded configuration: 2 MiB.
  public static let configurationBytesMax = 2 << 20

  /// The group ID of the cluster that the snapshot belongs to.
  public var group: UID
  /// The snapshot's unique identifier.
  public var uid: UID
  package var name: SnapshotName
  /// The last entry that the snapshot includes. Replay continues with the next index.
  public var position: LogPosition { LogPosition(term: name.term, index: name.index) }
  /// The last entry that the log need not keep. It precedes `position` if the state machine
  /// retains entries, and equals it otherwise.
  public var boundary: LogPosition
  /// The time of the last entry, or the epoch if no entry had a time yet.
  public var time: LogTime
  /// The index of the log entry that contained `configuration`.
  public var configurationIndex: LogIndex
  /// The encoded cluster configuration as of the last included index. The storage layer does not
  /// interpret it.
  public var configuration: Bytes
  /// The recent epochs of the included entries.
  package var epochs = EpochHistory()

  package init(
    group: UID, uid: UID, name: SnapshotName, configurationIndex: LogIndex, configuration: Bytes,
    boundary: LogPosition? = nil, time: LogTime = .epoch
  ) {
    self.time = time
    self.boundary = boundary ?? LogPosition(term: name.term, index: name.index)
    self.group = group
    self.uid = uid
    self.name = name
    self.configurationIndex = configurationIndex
    self.configuration = configuration
  }

  /// The encoded size of the header in bytes, which is also the file offset of the first block.
  public var bytes: Int {
    Self.fixedBytes + configuration.count + epochs.epochs.count * EpochHistory.epochBytes
  }
  /// The maximum encoded size of a header in bytes.
  public static let bytesMax =
    fixedBytes + configurationBytesMax + EpochHistory.countMax * EpochHistory.epochBytes

  /// The header in its on-disk format.
  ///
  /// - Precondition: The configuration is no larger than `configurationBytesMax`.
  public var encoded: Bytes {
    precondition(
      configuration.count <= Self.configurationBytesMax, "configuration exceeds the size limit")
    var writer = ByteWriter(magic: Self.magic, capacity: bytes)
    writer.u16(FormatVersion.major)
    let retained = name.index - boundary.index
    writer.u16(FormatVersion.minor)
    writer.uid(group)
    writer.uid(uid)
    writer.u64(name.index)
    writer.u64(name.term)
    writer.u64(configurationIndex)
    writer.u32(UInt32(configuration.count))
    writer.u32(UInt32(epochs.epochs.count))
    writer.u64(retained)
    writer.u64(retained == 0 ? 0 : boundary.term)
    writer.u64(time.milliseconds)
    writer.bytes(configuration.span)
    epochs.write(to: &writer)
    writer.storeChecksum()
    return writer.finish()
  }

  /// Decodes and validates the header at the start of `bytes`.
  ///
  /// - Throws: `FormatError` if the header is truncated, corrupt or of an unsupported version.
  public init(decoding bytes: RawSpan) throws(FormatError) {
    var reader = ByteReader(bytes)
    guard try reader.u64() == Self.magic else {
      throw FormatError(.badMagic, "not a snapshot")
    }
    let checksum = try reader.u32()
    let major = try reader.u16()
    try reader.skip(2)
    group = try reader.uid()
    uid = try reader.uid()
    name = SnapshotName(index: try reader.counter(), term: try reader.counter())
    configurationIndex = try reader.counter()
    let length = Int(try reader.u32())
    let epochCount = Int(try reader.u32())
    let (retained, boundaryTerm) = (try reader.u64(), try reader.u64())
    time = LogTime(milliseconds: try reader.counter())
    guard length <= Self.configurationBytesMax else {
      throw FormatError(
        .outOfRange,
        "configuration of \(length) bytes exceeds the limit of \(Self.configurationBytesMax)",
        at: 72)
    }
    configuration = Bytes(copying: try reader.span(length))
    epochs = try EpochHistory(count: epochCount, from: &reader)
    guard CRC32C.checksum(bytes.extracting(12..<reader.offset)) == checksum else {
      throw FormatError(.badChecksum, "snapshot header checksum mismatch", at: 8)
    }
    guard major == FormatVersion.major else {
      throw FormatVersion.error(for: "snapshot", major: major)
    }
    guard configurationIndex <= name.index else {
      throw FormatError(
        .inconsistent,
        "configuration index \(configurationIndex) is after snapshot index \(name.index)", at: 64)
    }
    guard retained <= name.index, boundaryTerm <= (retained == name.index ? 0 : name.term) else {
      throw FormatError(
        .inconsistent, "\(name) cannot retain \(retained) entries after term \(boundaryTerm)",
        at: 80)
    }
    boundary = LogPosition(
      term: retained == 0 ? name.term : boundaryTerm, index: name.index - retained)
  }
}
