import ArgumentParser
import LogFormat
import LogRecovery
import RaftLogToolSupport

/// The `walinspect follow` command, which tails a log that another process is writing.
struct Follow: InspectCommand {
  static let format = "walinspect.follow/1"
  static let configuration = CommandConfiguration(
    abstract: "Prints entries as they are appended, until interrupted.",
    discussion: """
      Entries are printed as soon as they are written, so they may not be synced yet. Without \
      --from, output starts after the current last entry. Redis commands and configuration \
      entries are decoded.
      """)

  @OptionGroup var options: CommonOptions
  @OptionGroup var keys: KeyFilter

  @Option(help: "The first index to print.")
  var from: UInt64?

  func validate() throws {
    if from == 0 { throw ValidationError("--from must be at least 1.") }
  }

  func inspect(_ report: Report) throws -> ExitStatus {
    let inspection = try Inspection(options.path)
    let view = try inspection.view()
    if let from, from < view.firstIndex {
      throw CommandFailure(
        .noLog,
        "\(options.path): entry \(from) was trimmed; the first index is \(view.firstIndex)")
    }
    for finding in inspection.findings where finding.severity >= .corrupt {
      Output.printDiagnostic(
        "\(options.path): \(finding); run `walinspect explain \(options.path)` for details")
    }
    inspection.scan.closeRetainedFiles()
    var stream = EntryPoller(
      inspection.directory, view: view, from: from, start: view.lastIndex + 1,
      onWarning: Output.printDiagnostic)
    try stream.run(
      afterPoll: { try report.flush() },
      onEntries: { entries in
        for entry in entries { try print(entry, to: report) }
        return true
      })
    return .clean
  }

  private func print(_ entry: Entry, to report: Report) throws {
    guard let decoded = keys.apply(to: DecodedPayload(entry.payload, kind: entry.kind)) else {
      return
    }
    try report.add { json in
      json.fields(of: entry)
      decoded.write(to: &json)
    } text: {
      let line = "\(entry.index) term \(entry.term) \(entry.kind) \(Hex.string(entry.checksum))"
      return [line + (decoded.text() ?? " \"\(TextFormat.escaped(entry.payload))\"")]
    }
  }
}
