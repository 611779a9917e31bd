import LogIO
import LogRecovery

extension LogError {
  /// The error for a task that was cancelled before its request was accepted.
  static var cancelledEarly: LogError {
    LogError(.cancelled, "the task was cancelled; the log was not modified")
  }

  /// Classifies the error of a disk job as `diskFull` or `poisoned`.
  ///
  /// A failed sync always poisons the log, even with `ENOSPC`: the kernel may have marked the pages
  /// clean, so a retry could succeed without writing them.
  init(writing error: StorageError) {
    if error.isOutOfSpace && !error.isSyncFailure {
      let remedy = error.isOutOfInodes ? "retry then" : "free disk space and retry"
      self.init(
        .diskFull, "\(error); the request failed, but earlier entries are intact; \(remedy)",
        storageError: error)
    } else {
      self.init(poisoning: error)
    }
  }

  /// Creates a non-fatal error for a new file that could not be created or renamed.
  ///
  /// `name` is the file's intended final name. The file was not part of the log yet.
  init(creatingFile error: StorageError, name: String) {
    let directory = error.path.split(separator: "/", omittingEmptySubsequences: false).dropLast()
    let path = (directory + [name[...]]).joined(separator: "/")
    self.init(
      .storage,
      "\(error); the request failed because \(path) could not be created, but earlier entries are "
        + "intact; move any conflicting file or fix the directory permissions, then retry",
      storageError: error)
  }

  /// Creates a `poisoned` error for a failed write or sync, or for an inaccessible required file.
  init(poisoning error: StorageError) {
    if error.hadNoEffect {
      self.init(
        .poisoned,
        "\(error); the log is poisoned because it requires this file; check for a conflicting "
          + "file or wrong permissions, then reopen the log", storageError: error)
      return
    }
    self.init(
      .poisoned,
      "\(error); the log is poisoned because its state on disk is unknown; check the device, "
        + "then reopen the log", storageError: error)
  }
}
