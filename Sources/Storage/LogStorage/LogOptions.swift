public import LogFormat
public import Logging

/// The options for opening a `SegmentedLog`.
///
/// With the defaults, every acknowledged append survives a power failure. The following example
/// trades durability for lower latency. A power failure can lose the entries that were appended in
/// roughly the last 100 ms:
///
/// ```swift
/// var options = LogOptions()
/// options.engine.syncMode = .interval(.milliseconds(100))
/// let log = try SegmentedLog.open("data", options: options)
/// ```
public struct LogOptions: Sendable {
  /// The sync mode, compression and size limits.
  public var engine = EngineOptions()
  /// Whether to create the log and its directory if they do not exist. The default is `true`.
  ///
  /// If this is `false`, opening a missing log fails with `LogError.Code.noLog`.
  public var createsIfMissing = true
  /// The expected group ID. An existing log must have this ID, and a new log is created with it.
  ///
  /// Opening a log with a different ID fails with `LogError.Code.foreign`. The default, `nil`,
  /// accepts any existing log and gives a new log a random ID.
  public var group: UID?
  /// The logger for recovery findings, tolerated I/O errors, and the error that poisons the log.
  ///
  /// Once the log is open, the handler runs on a separate thread, so it cannot block appends. The
  /// default, `nil`, disables logging.
  public var logger: Logger?

  /// Creates the default options.
  public init() {}
}
