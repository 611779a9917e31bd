import ArgumentParser
import LogFormat
import LogIO
import LogRecovery
import RaftLogToolSupport
import SystemPackage

/// The `walinspect snapshots` command.
struct Snapshots: InspectCommand {
  static let configuration = CommandConfiguration(
    abstract: "Summarizes the snapshots in a data directory, newest first.",
    discussion: """
      Each snapshot is verified in full. The summary gives its position, size and members, and for \
      the Redis server also its keys, streams and sessions.
      """)

  @OptionGroup var options: CommonOptions

  private static let format = "walinspect.snapshots/1"

  func inspect(_ output: inout Output) throws -> ExitStatus {
    do throws(StorageError) {
      _ = try CommandEnvironment.directory(options.path)
    } catch {
      // `Inspection` reports all other errors.
      if error.errno == .notDirectory {
        throw CommandFailure(
          .noLog, "\(options.path) is not a directory; pass the directory that contains it")
      }
    }
    let inspection = try Inspection(options.path)
    let checks = inspection.snapshots(isDeep: true)
    if checks.isEmpty, !options.json { try output.line("no snapshots") }
    for (i, check) in checks.enumerated() {
      var summary: SnapshotSummary?
      var fault = check.finding?.detail
      do {
        if fault == nil { summary = try SnapshotSummary(check, in: inspection.directory) }
      } catch let error as StorageError where error.isNotFound {
        fault = "the file was deleted during the inspection"
      } catch let error as FormatError {
        fault = error.message
      }
      if options.json {
        try output.line(json(check, summary, fault))
      } else {
        if i > 0 { try output.line() }
        try print(check, summary, fault, to: &output)
      }
    }
    return .clean
  }

  private func json(_ check: SnapshotCheck, _ summary: SnapshotSummary?, _ fault: String?)
    -> JSONWriter
  {
    var json = JSONWriter(format: Self.format)
    json.field("file", check.name.description)
    json.field("index", check.name.index)
    json.field("term", check.name.term)
    json.field("bytes", check.bytes)
    json.field("error", fault)
    summary?.write(to: &json)
    return json
  }

  private func print(
    _ check: SnapshotCheck, _ summary: SnapshotSummary?, _ fault: String?, to output: inout Output
  ) throws {
    let terminal = Terminal.output
    var fields = [
      ("position", ["entry \(check.name.index), term \(check.name.term)"]),
      ("size", [TextFormat.bytes(check.bytes)]),
    ]
    if let summary { fields += summary.fields }
    if let fault { fields.append(("unusable", [terminal.styled(TextFormat.escaped(fault), .bad)])) }
    try output.line(terminal.styled(check.name.description, .heading))
    for (name, lines) in fields {
      for (i, line) in lines.enumerated() {
        try output.line("  " + (i == 0 ? name : "").padded(10) + line)
      }
    }
  }
}
