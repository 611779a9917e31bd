public import LogFormat

/// A failure to read, write or restore an archive.
public struct ArchiveError: Error, Sendable, CustomStringConvertible {
  /// The kind of failure.
  public enum Code: Hashable, Sendable {
    /// The URL or a setting of the archive is invalid, or its bucket does not exist.
    case invalidLocation
    /// The store rejected the credentials, or they lack a permission.
    case accessDenied
    /// A request to the store failed.
    case unreachable
    /// The archive belongs to another cluster or log, or to several.
    case foreign
    /// The archive has several histories of one cluster or log. See `ArchiveHistory`.
    case forked
    /// A backup lacks writes that may have been acknowledged. It has stored the others.
    case incomplete
    /// The archive has no objects.
    case empty
    /// A required object does not exist.
    case missing
    /// An object failed verification.
    case corrupt
    /// An object was written in another format.
    case unsupported
    /// The requested point is before or after the archived history.
    case notRestorable
    /// The directory for the new log is not empty.
    case invalidTarget
  }

  /// The kind of failure.
  public let code: Code
  /// The condition and its remedy.
  public let message: String
  /// The object that is missing or corrupt, if it is in the catalog.
  public let object: ArchiveObject?
  /// The restore point that is nearest to the requested one, if a restore failed and there is one.
  public let nearestIndex: LogIndex?
  /// Whether the store reported a lack of space.
  package var isOutOfSpace = false

  package init(
    _ code: Code, _ message: String, object: ArchiveObject? = nil, nearestIndex: LogIndex? = nil
  ) {
    (self.code, self.message, self.object, self.nearestIndex) = (
      code, message, object, nearestIndex
    )
  }

  /// The same text as `message`.
  public var description: String { message }
}
