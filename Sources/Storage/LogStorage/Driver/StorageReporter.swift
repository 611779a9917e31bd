import LogFormat
package import LogIO
import LogRecovery
package import Logging

/// Logs storage events in the same way for the standalone log and for replicated nodes.
///
/// The reporter is a required argument of `LogOpener.open`, so that callers cannot forget to log
/// the findings of recovery.
package struct StorageReporter: Sendable {
  private var logger: Logger?
  private var queue: LogMessageQueue?

  package init(_ logger: Logger?) { self.logger = logger }

  /// Discards all events. For simulations and tests.
  package static var silent: StorageReporter { StorageReporter(nil) }

  /// Returns a reporter that never waits for the log handler, for use on the disk threads.
  func queued() -> StorageReporter {
    guard let logger else { return self }
    let queue = LogMessageQueue(logger)
    var reporter = StorageReporter(queue.wrap(logger))
    reporter.queue = queue
    return reporter
  }

  /// Waits a limited time for the queued messages to be written.
  func flush() { queue?.flushBlocking() }

  /// Logs a condition that recovery has found, at a level that reflects its severity.
  func report(_ finding: Finding) {
    let level: Logger.Level =
      switch finding.severity {
      case .clean: .info
      // Expected after a crash. No acknowledged data is affected.
      case .recoverable: .notice
      case .corrupt, .lost, .refused, .inputOutput: .error
      }
    logger?.log(
      level: level, "recovery finding",
      metadata: [
        "verdict": "\(finding.verdict.rawValue)", "file": "\(finding.file)",
        "finding": "\(finding)", "action": "\(finding.action)",
      ])
  }

  /// Logs an I/O error that the engine has tolerated (`LogEngine.drainWarnings`).
  package func report(warning error: StorageError) {
    logger?.warning(
      "background file operation failed", metadata: ["path": "\(error.path)", "error": "\(error)"])
  }

  /// Logs that a standalone log has lost entries that its snapshot covers.
  func report(resetTo snapshot: SnapshotName) {
    logger?.warning(
      "log ends before its snapshot; continuing after the snapshot",
      metadata: ["file": "\(snapshot)"])
  }

  /// Logs the error that poisoned the log.
  func report(poison error: LogError) {
    logger?.error("storage failed; log is poisoned", metadata: ["error": "\(error)"])
  }
}
