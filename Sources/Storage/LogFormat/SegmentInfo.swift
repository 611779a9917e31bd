// SegmentInfo: a sealed segment, as members tell each other of it.

/// A file that never changes again, and the entries of the log in it.
public struct SegmentInfo: Hashable, Sendable {
  public var uid: UID
  /// The entry before its first.
  public var previous: LogPosition
  public var last: LogPosition
  /// Bytes of the whole file.
  public var bytes: Int
  /// CRC32C of the file up to its footer.
  public var digest: UInt32

  public init(uid: UID, previous: LogPosition, last: LogPosition, bytes: Int, digest: UInt32) {
    self.uid = uid
    self.previous = previous
    self.last = last
    self.bytes = bytes
    self.digest = digest
  }
}
