import LogArchive
import LogIO
import LogRecovery
import RaftLogToolSupport

extension ExitStatus {
  /// `diff` found a difference between the two logs.
  static let differs = ExitStatus(rawValue: 1)

  init(_ severity: Verdict.Severity) {
    self.init(rawValue: Int32(severity.rawValue))
  }

  /// Maps the error that ends a command to its exit status.
  init(_ code: LogError.Code) {
    switch code {
    case .lost: self = .lost
    case .unsupported, .foreign: self = .refused
    case .noLog, .notALogDirectory, .trimmed, .outOfRange: self = .noLog
    case .storage: self = .ioError
    default: self = .corrupt
    }
  }

  /// Maps the error with which a directory fails to open to its exit status.
  init(refusal: LogError) {
    switch refusal.code {
    case .lost: self = .lost
    case .unsupported, .foreign, .notALogDirectory: self = .refused
    case .storage: self = .ioError
    default: self = .corrupt
    }
  }

  /// The name printed for a verdict or severity, in both text and JSON output.
  var label: String {
    switch self {
    case .clean: "clean"
    case .recoverable: "recoverable"
    case .corrupt: "corrupt"
    case .lost: "lost"
    case .refused: "refused"
    case .ioError: "I/O error"
    case .locked: "locked"
    case .usage: "usage"
    default: "no log"
    }
  }

  /// The style in which `label` is printed.
  var tone: TextStyle { self == .clean ? .good : self == .recoverable ? .warning : .bad }
}

extension CommandFailure {
  /// Converts an error thrown by a command to an exit status and a message.
  init(_ error: any Error) {
    switch error {
    case let failure as CommandFailure: self = failure
    case let error as ArchiveError: self.init(ExitStatus(error.code), error.message)
    case let error as StorageError: self.init(error)
    case let error as LogError:
      // If the error has findings, report its own message, which is more informative than the
      // underlying storage error.
      if let storage = error.storageError, error.findings.isEmpty {
        self.init(storage)
      } else {
        self.init(ExitStatus(error.code), error.message)
      }
    default: self.init(.ioError, "\(error)")
    }
  }
}

extension Output {
  /// Prints a line to standard error, prefixed with the program name.
  static func printDiagnostic(_ message: String) { StandardError.line("walinspect: \(message)") }
}
