import CoreMetrics
import LogArchive
import LogFormat
import Logging
import RaftNode

/// Writes the log messages and metrics of `Archiver`. Only `uploaded` and `pruned` may be called
/// outside the event loop.
final class ArchiveReporter: @unchecked Sendable {
  /// The shortest time between two warnings about the same lasting condition.
  private static let warningInterval = Duration.seconds(60)

  private let logger: Logger
  /// The lag above which to warn. A store that hangs causes no error.
  private let lagMax: Duration
  private let unarchivedBytesMax: Int
  private let index: Gauge
  private let lagEntries: Gauge
  private let lagSeconds: Gauge
  private let isFailing: Gauge
  private let uploadedBytes: Counter
  private let gaps: Counter
  private var reportedOverruns = 0
  private var nextOverrunWarning = Duration.zero
  private var nextLagWarning = Duration.zero

  init(_ options: ReplicatedLogOptions, _ archive: ArchiveOptions) {
    var logger = options.logger
    logger[metadataKey: "node"] = "\(options.id)"
    logger[metadataKey: "archive"] = "\(archive.store.location)"
    self.logger = logger
    lagMax = archive.interval + Self.warningInterval
    unarchivedBytesMax = archive.unarchivedBytesMax
    let (node, factory) = ([("node", "\(options.id)")], options.metrics)
    index = Gauge(label: "raftlog.archive_index", dimensions: node, factory: factory)
    lagEntries = Gauge(label: "raftlog.archive_lag_entries", dimensions: node, factory: factory)
    lagSeconds = Gauge(label: "raftlog.archive_lag_seconds", dimensions: node, factory: factory)
    isFailing = Gauge(label: "raftlog.archive_failing", dimensions: node, factory: factory)
    uploadedBytes = Counter(label: "raftlog.archived_bytes", dimensions: node, factory: factory)
    gaps = Counter(label: "raftlog.archive_gaps", dimensions: node, factory: factory)
  }

  /// Exports the status, and warns about lag and about new values of `ArchiveHold.overruns`.
  func record(_ status: ArchiveStatus, overruns: Int, at now: Duration) {
    index.record(status.restorePoints?.upperBound ?? 0)
    lagEntries.record(status.lagEntries)
    lagSeconds.record(status.lag / .seconds(1))
    isFailing.record(status.error == nil ? 0 : 1)
    if status.lag > lagMax, now >= nextLagWarning {
      nextLagWarning = now + Self.warningInterval
      logger.warning(
        "archive is lagging",
        metadata: [
          "entries": "\(status.lagEntries)", "seconds": "\(status.lag.components.seconds)",
        ])
    }
    if overruns > reportedOverruns, now >= nextOverrunWarning {
      (reportedOverruns, nextOverrunWarning) = (overruns, now + Self.warningInterval)
      logger.warning(
        "compacting entries that may not be archived",
        metadata: [
          "limitBytes": "\(unarchivedBytesMax)",
          "action": "check the store, the limit for unarchived entries and the free disk space",
        ])
    }
  }

  func uploaded(bytes: Int) { uploadedBytes.increment(by: bytes) }

  func pruned(objects: Int, bytes: Int, before time: LogTime, firstPoint: LogIndex) {
    logger.notice(
      "pruned the archive",
      metadata: [
        "objects": "\(objects)", "bytes": "\(bytes)", "before": "\(time)",
        "first_restore_point": "\(firstPoint)",
      ])
  }

  func stopped(unarchived: ClosedRange<LogIndex>) {
    logger.warning(
      "stopping with entries that may not be archived",
      metadata: [
        "entries": "\(unarchived.lowerBound)-\(unarchived.upperBound)",
        "action": "run `raftlog backup` before deleting the last data directory",
      ])
  }

  func failed(_ reason: String) {
    logger.warning("archiving failed; retrying", metadata: ["error": "\(reason)"])
  }

  func recovered() { logger.notice("archiving resumed") }

  func gap(_ indices: ClosedRange<LogIndex>) {
    gaps.increment()
    logger.error(
      "archive has a gap; it continues from a snapshot",
      metadata: ["unrestorable": "\(indices.lowerBound)-\(indices.upperBound)"])
  }
}
