package import LogIO
import SystemPackage

/// An error that ends a command with a message and an exit status.
package struct CommandFailure: Error {
  package let status: ExitStatus
  package let message: String
  /// Further lines to print below the message. Line breaks within a line are escaped.
  package let details: [String]

  package init(_ status: ExitStatus, _ message: String, details: [String] = []) {
    self.status = status
    self.message = message
    self.details = details
  }

  package init(_ error: StorageError) {
    self.init(
      error.isNotFound && !error.wasDeletedByWriter ? .noLog : .ioError, "\(error); \(error.advice)"
    )
  }
}

extension StorageError {
  /// Whether a path component is not a directory (`ENOTDIR`).
  package var isNotDirectory: Bool { errno == .notDirectory }

  /// A remedy to show to the user.
  package var advice: String {
    switch errno {
    case .permissionDenied, .notPermitted: "run the command as the user that owns the log"
    case .noSpace, .diskQuotaExceeded: "free some disk space and retry"
    case .ioError: "the device may be failing; copy the disk first, and check the kernel log"
    case _ where wasDeletedByWriter: "this is not a sign of damage"
    default: "check the path and the file system, then retry"
    }
  }
}
