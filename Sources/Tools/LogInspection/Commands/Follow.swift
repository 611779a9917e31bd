import ArgumentParser
import LogFormat
import LogRecovery
import RaftLogToolSupport

/// The `walinspect follow` command, which tails a log that another process is writing.
struct Follow: InspectCommand {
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

  func inspect(_ output: inout Output) throws -> ExitStatus {
    let inspection = try Inspection(options.path)
    let view = try inspection.view()
    if let from, from < view.firstIndex {
      throw CommandFailure(
        .noLog,
        "\(options.path): entry \(from) was compacted; the first index is \(view.firstIndex)")
    }
    for finding in inspection.findings where finding.severity >= .corrupt {
      Output.printDiagnostic(
        "\(options.path): \(finding); run `walinspect explain \(options.path)` for details")
    }
    var stream = EntryPoller(
      inspection.directory, from: from ?? view.lastIndex + 1, last: view.lastIndex,
      onWarning: Output.printDiagnostic)
    try stream.run(
      afterPoll: { try output.flush() },
      onEntries: { entries in
        for entry in entries { try print(entry, to: &output) }
        return true
      })
    return .clean
  }

  private func print(_ entry: Entry, to output: inout Output) throws {
    guard let decoded = keys.apply(to: DecodedPayload(entry.payload, kind: entry.kind)) else {
      return
    }
    if options.json {
      var json = JSONWriter(format: "walinspect.follow/1", entry: entry)
      decoded.write(to: &json)
      try output.line(json)
    } else {
      try output.line(
        "\(entry.index) term \(entry.term) \(entry.kind) \(Hex.string(entry.checksum))"
          + (decoded.text() ?? " \"\(TextFormat.escaped(entry.payload))\""))
    }
  }
}
