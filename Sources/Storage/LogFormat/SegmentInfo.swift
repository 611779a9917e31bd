/// The metadata of a sealed segment. Nodes exchange this metadata during a segment transfer.
public struct SegmentInfo: Hashable, Sendable {
  /// The segment's unique identifier.
  public var uid: UID
  /// The position of the entry that precedes the segment's first entry.
  public var previous: LogPosition
  /// The position of the segment's last entry.
  public var last: LogPosition
  /// The file size in bytes, including the footer.
  public var bytes: Int
  /// The CRC32C of all bytes before the footer.
  public var digest: UInt32

  /// Creates a description of a sealed segment.
  public init(uid: UID, previous: LogPosition, last: LogPosition, bytes: Int, digest: UInt32) {
    self.uid = uid
    self.previous = previous
    self.last = last
    self.bytes = bytes
    self.digest = digest
  }
}
