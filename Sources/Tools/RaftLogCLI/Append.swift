import ArgumentParser
import LogFormat
import LogIO
import LogStorage
import RaftLogToolSupport

/// The `raftlog append` command.
struct Append: RaftlogCommand {
  static let configuration = CommandConfiguration(
    abstract: "Appends each line of standard input as an entry.",
    discussion: """
      Creates the log if it does not exist. Lines are separated by LF; all other bytes, including \
      CR and NUL, are data. Empty lines and a final line without LF also become entries.

      Every entry whose index is printed by --acks survives a crash. On SIGINT, SIGTERM or SIGHUP, \
      the command appends the complete lines that it has read and closes the log.
      """)

  @OptionGroup var data: DataOptions

  @Flag(help: "Print the index of each entry once it is durable.")
  var acks = false

  @Option(help: "The compression codec for batches.")
  var codec: CodecChoice = .auto

  @Option(
    help: """
      When to sync: before every append completes (always), every 50 ms (interval), or only when a \
      segment ends and at exit (never).
      """)
  var sync: SyncChoice = .always

  @Option(help: "The target size of a segment, in bytes. The first segments are smaller.")
  var segmentBytes = EngineOptions().segmentBytes

  @Option(help: "The maximum length of a line, in bytes.")
  var maxEntryBytes = EngineOptions().entryBytesMax

  @Option(help: "The padding that is tolerated before small batches are repacked, in bytes.")
  var maxPaddingBytes = EngineOptions().paddingBytesMax

  func validate() throws {
    guard maxPaddingBytes >= 0 else {
      throw ValidationError("--max-padding-bytes must not be negative, but is \(maxPaddingBytes).")
    }
    let allowed = EngineOptions.segmentBytesMin...Layout.segmentBytesMax
    guard allowed.contains(segmentBytes) else {
      throw ValidationError(
        "--segment-bytes must be \(allowed.lowerBound) to \(allowed.upperBound), "
          + "not \(segmentBytes).")
    }
    guard maxEntryBytes >= 1, maxEntryBytes <= Layout.entryBytesMax else {
      throw ValidationError(
        "--max-entry-bytes must be 1 to \(Layout.entryBytesMax), not \(maxEntryBytes).")
    }
  }

  func execute() throws -> ExitStatus {
    let input = try StandardInput()
    let interruption = InterruptHandler(stopping: input)
    let log = try open()
    log.reportRecovery()
    var session = AppendSession(log, input, acks: acks, limit: maxEntryBytes)
    try session.run()
    if let signal = interruption.signal {
      StandardError.line(
        "raftlog: interrupted by signal \(signal); all complete lines read so far were appended")
      Program.terminate(signal: signal)
    }
    return .clean
  }

  private func open() throws -> SegmentedLog {
    var options = LogOptions()
    options.engine.compression = codec.compression
    options.engine.syncMode = sync.mode
    options.engine.segmentBytes = segmentBytes
    options.engine.entryBytesMax = maxEntryBytes
    options.engine.paddingBytesMax = maxPaddingBytes
    do {
      return try SegmentedLog.open(data.path, options: options)
    } catch {
      guard error.storageError?.isNotDirectory == true else { throw error }
      throw CommandFailure(.usage, "\(error.message); --data must be a directory")
    }
  }
}

/// The values of `--sync`.
enum SyncChoice: String, ExpressibleByArgument, CaseIterable {
  case always, interval, never

  var mode: SyncMode {
    switch self {
    case .always: .always
    case .interval: .interval(.milliseconds(50))
    case .never: .never
    }
  }
}
