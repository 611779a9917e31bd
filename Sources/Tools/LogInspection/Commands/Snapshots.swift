import ArgumentParser
import LogFormat
import LogIO
import LogRecovery
import RaftLogToolSupport
import SystemPackage

/// The `walinspect snapshots` command.
struct Snapshots: InspectCommand {
  static let format = "walinspect.snapshots/1"
  static let configuration = CommandConfiguration(
    abstract: "Summarizes the snapshots in a data directory, newest first.",
    discussion: """
      Each snapshot is verified in full. The summary gives its position, size and members, and for \
      the Redis server also its keys, streams and sessions.
      """)

  @OptionGroup var options: CommonOptions

  func inspect(_ report: Report) throws -> ExitStatus {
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
    if checks.isEmpty { try report.addText(["no snapshots"]) }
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
      if i > 0 { try report.addText([""]) }
      try report.add { json in
        json.field("file", check.name.description)
        json.field("index", check.name.index)
        json.field("term", check.name.term)
        json.field("bytes", check.bytes)
        json.field("error", fault)
        summary?.write(to: &json)
      } text: {
        text(check, summary, fault)
      }
    }
    return .clean
  }

  private func text(_ check: SnapshotCheck, _ summary: SnapshotSummary?, _ fault: String?)
    -> [String]
  {
    let terminal = Terminal.output
    var fields = [
      ("position", ["entry \(check.name.index), term \(check.name.term)"]),
      ("size", [TextFormat.bytes(check.bytes)]),
    ]
    if let summary { fields += summary.fields }
    if let fault { fields.append(("unusable", [terminal.styled(TextFormat.escaped(fault), .bad)])) }
    let rows = fields.flatMap { name, lines in
      lines.enumerated().map { i, line in "  " + (i == 0 ? name : "").padded(10) + line }
    }
    return [terminal.styled(check.name.description, .heading)] + rows
  }
}
