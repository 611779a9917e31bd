/// The failure of a request to a `GroupHost`.
public struct GroupError: Error, Sendable, CustomStringConvertible {
  /// A category of failure. Future versions may add codes, so a `switch` needs a `default` case.
  public struct Code: Hashable, Sendable, CustomStringConvertible {
    /// The name of the code.
    public let description: String
    /// The name is not valid; see `GroupIdentity.name`.
    public static let invalidName = Code(description: "invalidName")
    /// No group has this name. It was never created, or has been deleted.
    public static let unknownGroup = Code(description: "unknownGroup")
    /// Another group has the name under which a log was to be imported.
    public static let groupExists = Code(description: "groupExists")
    /// The group has no replica on this host.
    public static let noReplica = Code(description: "noReplica")
    /// The replica on this host has failed or is disabled. Other hosts may still serve the group.
    public static let replicaFailed = Code(description: "replicaFailed")
    /// The request was refused, and nothing was changed.
    public static let invalidRequest = Code(description: "invalidRequest")
    /// The request has not finished in time, and may still take effect. It is safe to repeat.
    public static let unavailable = Code(description: "unavailable")
    /// The disks have no space for another group.
    public static let diskFull = Code(description: "diskFull")
    /// Some groups were not backed up; see `failures`.
    public static let incompleteBackup = Code(description: "incompleteBackup")
    /// The task was cancelled. The request may still take effect.
    public static let cancelled = Code(description: "cancelled")
    /// The host is not running. The request may still take effect.
    public static let stopped = Code(description: "stopped")
  }

  /// The category of the failure.
  public let code: Code
  /// A human-readable explanation, with a remedy if there is one. The wording may change.
  public let message: String
  /// The error of each group, by name, for `replicaFailed` and `incompleteBackup`.
  public let failures: [String: any Error]

  init(_ code: Code, _ message: String, failures: [String: any Error] = [:]) {
    (self.code, self.message, self.failures) = (code, message, failures)
  }

  /// The same text as `message`.
  public var description: String { message }

  static let stopped = GroupError(
    .stopped, "the host is not running; make requests inside withRunning")

  static func unknownGroup(_ name: String) -> GroupError {
    GroupError(.unknownGroup, "group \(name) does not exist or was deleted")
  }

  static func groupExists(_ name: String) -> GroupError {
    GroupError(
      .groupExists,
      "group \(name) exists; unless an interrupted import has created it, delete it or use another name"
    )
  }

  static func deletionPending(_ record: GroupRecord) -> GroupError {
    GroupError(
      .unavailable,
      "the deletion of group \(record.name) waits for hosts \(record.replicas.map(\.host)); start "
        + "them, remove them if they are lost, or disable the group if its state machine hangs")
  }
}
