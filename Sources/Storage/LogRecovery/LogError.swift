public import LogFormat
public import LogIO

/// An error from opening, reading, modifying or repairing a log.
///
/// Use `code` to decide how to handle the error:
///
/// ```swift
/// do {
///   try await log.append(payload)
/// } catch let error as LogError where error.code == .diskFull {
///   // The log is still usable. Free some disk space before appending again.
/// }
/// ```
public struct LogError: Error, Sendable {
  /// The category of a `LogError`.
  ///
  /// Future versions may add codes, so a `switch` needs a `default` case.
  public struct Code: Hashable, Sendable, CustomStringConvertible {
    /// The name of the code, such as `diskFull`.
    public let description: String

    /// The log is already open, in this process or another.
    public static let locked = Code(description: "locked")
    /// The file system is out of space (`ENOSPC` or `EDQUOT`).
    ///
    /// Acknowledged entries are safe. Appends succeed again once space is available, without
    /// reopening the log.
    public static let diskFull = Code(description: "diskFull")
    /// The request needs more disk space than `EngineOptions.bytesMax` allows. Trim the log to
    /// free space.
    public static let quotaExceeded = Code(description: "quotaExceeded")
    /// A write or sync failed, or a required file was deleted or became inaccessible. The log
    /// rejects all further changes.
    ///
    /// The log never retries a failed sync, because the kernel may have discarded the data.
    /// Acknowledged entries remain readable. Close the log, fix the cause, and reopen it. Requests
    /// that were pending may or may not have taken effect.
    public static let poisoned = Code(description: "poisoned")
    /// A payload is larger than `EngineOptions.entryBytesMax`.
    public static let entryTooLarge = Code(description: "entryTooLarge")
    /// The requested entry was trimmed, or a snapshot covers the entry to truncate. See
    /// `LogError.firstIndex`.
    public static let trimmed = Code(description: "trimmed")
    /// An index or term is outside the valid range, such as a read position beyond the end of the
    /// log, or an append contains no entries.
    public static let outOfRange = Code(description: "outOfRange")
    /// The appended entries would not start at the index that the caller expects.
    public static let unexpectedIndex = Code(description: "unexpectedIndex")
    /// An entry has a lower term than the preceding entry, or a hard state has a lower term than
    /// the previous hard state.
    public static let termRegressed = Code(description: "termRegressed")
    /// The log is closed or closing.
    public static let closed = Code(description: "closed")
    /// The task was cancelled while waiting. A request that was already queued may still take
    /// effect.
    public static let cancelled = Code(description: "cancelled")
    /// An option is outside its valid range. The message names the option.
    public static let invalidOptions = Code(description: "invalidOptions")
    /// Recovery or a read detected corrupt data. For recovery, `LogError.findings` has the details.
    public static let corrupt = Code(description: "corrupt")
    /// A required segment or snapshot is missing, or neither copy of the manifest is usable.
    public static let lost = Code(description: "lost")
    /// The log was written in a newer format than this version supports.
    public static let unsupported = Code(description: "unsupported")
    /// A file has the wrong group ID, or the directory of a cluster node was opened as a standalone
    /// log.
    public static let foreign = Code(description: "foreign")
    /// No log exists at the path.
    public static let noLog = Code(description: "noLog")
    /// The directory contains unrelated files and no log.
    public static let notALogDirectory = Code(description: "notALogDirectory")
    /// The application's code failed to encode or decode an entry or a snapshot. See
    /// `LogError.index` and `LogError.underlyingError`.
    public static let codec = Code(description: "codec")
    /// A system call failed without poisoning the log. See `LogError.storageError`.
    public static let storage = Code(description: "storage")
  }

  /// Stores the error's fields on the heap, which keeps the `Result` of each append small. Errors
  /// are rare, so the cost of the allocation does not matter.
  private final class Content: Sendable {
    let code: Code
    let message: String
    let storageError: StorageError?
    let findings: [Finding]
    let index: LogIndex?
    let underlyingError: (any Error)?
    let mayHaveTakenEffect: Bool

    init(
      _ code: Code, _ message: String, _ storageError: StorageError?, _ findings: [Finding],
      index: LogIndex? = nil, underlyingError: (any Error)? = nil, mayHaveTakenEffect: Bool = false
    ) {
      self.code = code
      self.message = message
      self.storageError = storageError
      self.findings = findings
      self.index = index
      self.underlyingError = underlyingError
      self.mayHaveTakenEffect = mayHaveTakenEffect
    }
  }

  private var content: Content

  /// The category of the error.
  public var code: Code { content.code }
  /// A human-readable description of the problem and, if there is one, the remedy.
  ///
  /// The wording may change between versions. Do not parse it.
  public var message: String { content.message }
  /// The failed system call that caused the error, if any.
  public var storageError: StorageError? { content.storageError }
  /// The recovery findings that caused the error, if any.
  public var findings: [Finding] { content.findings }
  /// For `trimmed`, the first index that can still be read or, for a truncation, deleted.
  public var firstIndex: LogIndex? { code == .trimmed ? content.index : nil }
  /// For `codec`, the index of the entry or snapshot. An entry that failed to encode has none.
  public var index: LogIndex? { code == .codec ? content.index : nil }
  /// For `codec`, the error that the application's code threw.
  public var underlyingError: (any Error)? { content.underlyingError }
  /// Whether all or part of a change may be in the log despite the error, or may still reach it.
  ///
  /// If this is `false`, the change had no effect, and repeating it cannot duplicate an entry.
  public var mayHaveTakenEffect: Bool { content.mayHaveTakenEffect }

  /// This error with `mayHaveTakenEffect` set.
  package var withUnknownOutcome: LogError {
    var error = self
    error.content = Content(
      code, message, storageError, findings, index: content.index,
      underlyingError: underlyingError, mayHaveTakenEffect: true)
    return error
  }

  /// Creates an error from a code, a human-readable message and optional details.
  public init(
    _ code: Code, _ message: String, storageError: StorageError? = nil, findings: [Finding] = []
  ) {
    content = Content(code, message, storageError, findings)
  }

  /// Creates a `trimmed` error.
  package init(trimmed message: String, firstIndex: LogIndex) {
    content = Content(.trimmed, message, nil, [], index: firstIndex)
  }

  /// Creates a `codec` error.
  package init(codec error: any Error, _ message: String, index: LogIndex? = nil) {
    content = Content(.codec, "\(message): \(error)", nil, [], index: index, underlyingError: error)
  }

  /// Converts a failed system call to an error with the code `locked`, `diskFull` or `storage`.
  public init(_ error: StorageError) {
    if error.isLocked {
      self.init(
        .locked,
        "\(error.path) is locked: the log is open in this or another process; close it, or use "
          + "a read-only tool such as walinspect", storageError: error)
    } else if error.isOutOfSpace {
      self.init(.diskFull, "\(error)", storageError: error)
    } else {
      self.init(.storage, "\(error)", storageError: error)
    }
  }

  /// Converts an error from any of the storage modules.
  package init(wrapping error: any Error) {
    switch error {
    case let error as LogError: self = error
    case let error as StorageError: self.init(error)
    case let error as FormatError: self.init(.corrupt, error.message)
    default: preconditionFailure("unexpected error type: \(error)")
    }
  }

  /// Runs `body` and converts its error with `init(wrapping:)`.
  package static func wrapping<Value>(_ body: () throws -> Value) throws(LogError) -> Value {
    do {
      return try body()
    } catch {
      throw LogError(wrapping: error)
    }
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
        + "run `walinspect explain \(path)` for details",
      storageError: mostSevere.failure?.error, findings: findings)
  }

  /// Whether a retry may succeed. This is `true` if a system call failed for a reason that is not
  /// specific to the file, such as a shortage of file descriptors or memory.
  ///
  /// A poisoned log must be reopened before retrying.
  public var isTransient: Bool { storageError.map { !$0.isFileSpecific } ?? false }
}

extension LogError: CustomStringConvertible {
  /// The same text as `message`.
  public var description: String { message }
}
