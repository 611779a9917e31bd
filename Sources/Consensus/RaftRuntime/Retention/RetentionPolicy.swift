/// The limits beyond which a `ReplicatedLog` trims its oldest entries. An entry is trimmed when it
/// exceeds either limit.
public struct RetentionPolicy: Hashable, Sendable {
  /// The amount of log to keep in bytes, or `nil` for no limit. An entry counts as its uncompressed
  /// payload plus 24 bytes.
  public let bytes: Int?
  /// How long to keep an entry, or `nil` for no limit.
  public let age: Duration?
}
