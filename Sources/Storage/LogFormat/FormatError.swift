/// An error that indicates malformed, corrupt or unsupported encoded data.
public struct FormatError: Error, Hashable, Sendable {
  /// The category of a format error. Future versions may add codes.
  public struct Code: Hashable, Sendable, CustomStringConvertible {
    /// The name of the code, such as `badChecksum`.
    public let description: String

    /// The input is too short for the structure being decoded.
    public static let truncated = Code(description: "truncated")
    /// The input does not have the expected magic number.
    public static let badMagic = Code(description: "badMagic")
    /// A stored checksum does not match the data.
    public static let badChecksum = Code(description: "badChecksum")
    /// A length, count or offset is outside the limits of the format.
    public static let outOfRange = Code(description: "outOfRange")
    /// The checksums are valid, but the fields contradict each other.
    public static let inconsistent = Code(description: "inconsistent")
    /// The data uses a format version or feature that this version of raftlog does not support.
    public static let unsupported = Code(description: "unsupported")
    /// The data has the group ID of a different log or cluster.
    public static let foreign = Code(description: "foreign")
  }

  /// The category of the error.
  public let code: Code
  /// A human-readable explanation.
  public let message: String
  /// The byte offset of the error, usually from the start of the structure being decoded. Most
  /// errors in a snapshot's blocks or footer give the file offset of that block or footer instead.
  public let offset: Int

  /// Creates an error. Omit the offset if the error applies to the entire structure.
  public init(_ code: Code, _ message: String, at offset: Int = 0) {
    self.code = code
    self.message = message
    self.offset = offset
  }
}

extension FormatError: CustomStringConvertible {
  /// The message followed by the offset.
  public var description: String { "\(message) (offset \(offset) in the structure)" }
}
