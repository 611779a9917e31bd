import LogStorage
import Logging
import RaftLogToolSupport

#if canImport(FoundationEssentials)
  import FoundationEssentials
#else
  import Foundation
#endif

/// The level and format of the messages that `raftlog serve` writes to standard error.
///
/// In both formats, a message is one line and is written with one system call, without stdio. A
/// thread that is blocked in stdio would hold a lock that `exit` needs.
struct ServeLog {
  enum Format: String {
    case text, json
  }

  var level = Logger.Level.info
  var format = Format.text

  /// Returns a logger that queues its messages, so that it never waits for standard error.
  func makeLogger() -> Logger { LogMessageQueue(blockingLogger).wrap(blockingLogger) }

  private var blockingLogger: Logger {
    var logger = Logger(label: "raftlog") { label -> any LogHandler in
      switch format {
      case .text: StreamLogHandler(label: label, stream: LineStream())
      case .json: JSONHandler()
      }
    }
    logger.logLevel = level
    return logger
  }

  /// Writes the error with which the process exits. Gives up if standard error is blocked.
  func writeFatalError(_ lines: [String]) {
    let plain = Logger(label: "raftlog") { _ in FatalErrorHandler() }
    let destination = format == .json ? blockingLogger : plain
    let queue = LogMessageQueue(destination)
    for line in lines {
      queue.wrap(destination).critical("exiting", metadata: ["error": "\(line)"])
    }
    queue.flushBlocking()
  }
}

extension ServeLog {
  init(_ sources: SettingsReader) throws {
    let names = Logger.Level.allCases.map(\.rawValue).joined(separator: ", ")
    let level = try sources.value("log-level", "level", expected: "one of \(names)") {
      Logger.Level(rawValue: $0.lowercased())
    }
    let format = try sources.value("log-format", "format", expected: "text or json") {
      Format(rawValue: $0.lowercased())
    }
    self.init(level: level ?? .info, format: format ?? .text)
  }
}

/// Receives one line at a time from `StreamLogHandler`, and escapes its control characters.
private struct LineStream: TextOutputStream {
  func write(_ line: String) { StandardError.line(String(line.unicodeScalars.dropLast())) }
}

/// A handler that stores its level and metadata.
private protocol StoringLogHandler: LogHandler {}

extension StoringLogHandler {
  subscript(metadataKey key: String) -> Logger.Metadata.Value? {
    get { metadata[key] }
    set { metadata[key] = newValue }
  }
}

private struct JSONHandler: StoringLogHandler {
  private static let ownFields = ["format", "time", "level", "message"]

  var logLevel = Logger.Level.info
  var metadata = Logger.Metadata()

  func log(event: LogEvent) {
    var json = JSONWriter(format: "raftlog.log/1")
    json.field("time", Date.ISO8601FormatStyle(includingFractionalSeconds: true).format(Date()))
    json.field("level", event.level.rawValue)
    json.field("message", "\(event.message)")
    let values = metadata.merging(event.metadata ?? [:]) { $1 }
    for (key, value) in values.sorted(by: { $0.key < $1.key }) {
      json.field(Self.ownFields.contains(key) ? "metadata.\(key)" : key, "\(value)")
    }
    StandardError.line(json)
  }
}

/// Writes a fatal error in the same form as the other commands.
private struct FatalErrorHandler: StoringLogHandler {
  var logLevel = Logger.Level.info
  var metadata = Logger.Metadata()

  func log(event: LogEvent) { StandardError.line("\(event.metadata?["error"] ?? "")") }
}
