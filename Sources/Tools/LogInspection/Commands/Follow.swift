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
      --from, output starts after the current last entry.
      """)

  @OptionGroup var subject: SubjectOptions

  @Option(help: "The first index to print.")
  var from: UInt64?

  func validate() throws {
    if from == 0 { throw ValidationError("--from must be at least 1.") }
  }

  func inspect(_ output: inout Output) throws -> ExitStatus {
    let inspection = try Inspection(subject.path)
    let view = try inspection.view()
    if let from, from < view.firstIndex {
      throw Failure(
        .noLog,
        "\(subject.path): entry \(from) was compacted; the first index is \(view.firstIndex)")
    }
    for finding in inspection.findings where finding.severity >= .damaged {
      Output.complain(
        "\(subject.path): \(finding); run `walinspect explain \(subject.path)` for details")
    }
    var stream = EntryStream(
      inspection.directory, from: from ?? view.lastIndex + 1, last: view.lastIndex,
      tell: Output.complain)
    try stream.run(
      settled: { try output.flush() },
      pass: { entries in
        for entry in entries { try print(entry, to: &output) }
        return true
      })
    return .clean
  }

  private func print(_ entry: Entry, to output: inout Output) throws {
    if subject.json {
      try output.line(JSONWriter(format: "walinspect.follow/1", entry: entry))
    } else {
      try output.line(
        "\(entry.index) term \(entry.term) \(entry.kind) \(Hex.string(entry.checksum)) "
          + "\"\(TextFormat.escaped(entry.payload))\"")
    }
  }
}
