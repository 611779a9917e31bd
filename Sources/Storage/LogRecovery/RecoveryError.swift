import LogFormat
public import LogIO

/// An error that prevents a log from being opened, read or repaired.
public struct RecoveryError: Error, Sendable {
  /// The kind of failure. Future versions may add codes.
  public struct Code: Hashable, Sendable, CustomStringConvertible {
    /// The name of the code, such as `corrupt`.
    public let description: String

    /// Data that may have been acknowledged is corrupt or inconsistent.
    public static let corrupt = Code(description: "corrupt")
    /// A file that the log needs is missing.
    public static let lost = Code(description: "lost")
    /// A file uses a format version or feature that this version of raftlog does not support.
    public static let unsupported = Code(description: "unsupported")
    /// A file belongs to another cluster.
    public static let foreign = Code(description: "foreign")
    /// The directory contains no log.
    public static let noLog = Code(description: "noLog")
    /// The directory contains unrecognized files and no log, so a log cannot be created in it.
    public static let notALogDirectory = Code(description: "notALogDirectory")
    /// The requested entry was removed by compaction.
    public static let trimmed = Code(description: "trimmed")
    /// The device or the file system reported an I/O error.
    public static let storage = Code(description: "storage")
  }

  /// The kind of failure.
  public let code: Code
  /// A human-readable description of the failure, with its location and any remedy.
  public let message: String
  /// The findings associated with the error. May be empty, because not all errors come from a
  /// finding.
  public let findings: [Finding]
  /// The failed system call that caused the error, if any.
  public let storageError: StorageError?

  /// Creates an error with a code, a message and optional causes.
  public init(
    _ code: Code, _ message: String, findings: [Finding] = [], storageError: StorageError? = nil
  ) {
    self.code = code
    self.message = message
    self.findings = findings
    self.storageError = storageError
  }

  /// Wraps an I/O error, using the code `storage`.
  public init(_ error: StorageError) {
    self.init(.storage, "\(error)", storageError: error)
  }

  /// Creates the error for a cluster member that has lost its hard state.
  package init(
    voteLostIn diagnosis: Diagnosis,
    because reason: String = "the two vote files are unusable or contradict each other"
  ) {
    self.init(
      .corrupt,
      "\(diagnosis.evidence.path) was not modified: its vote is lost because \(reason); opening "
        + "it could let this member vote twice in a term and lose committed entries; replace this "
        + "member by joining a new node and using `raftlog members replace` or "
        + "ClusterNode.add(_:at:replacing:), or, if it is the cluster's only member, run `raftlog recover-quorum`",
      findings: diagnosis.findings)
  }

  /// Creates an error that describes the most severe of `findings`, which must not be empty.
  package init(blockedBy findings: [Finding], path: String) {
    let mostSevere = findings.max { $0.severity < $1.severity }!
    let code: Code =
      switch mostSevere.verdict {
      // A read error takes precedence over the verdict, because the data may still be intact.
      case _ where mostSevere.failure != nil: .storage
      case .unsupported: .unsupported
      case .foreign: .foreign
      case .lostFile, .manifestLost: .lost
      default: .corrupt
      }
    let more = findings.count > 1 ? " (and \(findings.count - 1) more)" : ""
    self.init(
      code,
      "cannot open \(path): \(mostSevere)\(more); \(mostSevere.verdict.action); "
        + "run `walinspect explain \(path)` for details", findings: findings,
      storageError: mostSevere.failure?.error)
  }
}

extension RecoveryError: CustomStringConvertible {
  /// The error's message.
  public var description: String { message }
}
