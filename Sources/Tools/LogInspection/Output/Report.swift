import ArgumentParser
import LogFormat
import RaftLogToolSupport

/// The standard output of a command: a stream of records, printed as text or as JSON.
///
/// A command computes each result once and passes both of its forms to `add`, so the choice of form
/// cannot affect what the command reads or concludes. Records are not retained.
final class Report {
  private var output = Output.standard
  /// The `format` field of each JSON object, or `nil` to print text.
  private let format: String?

  private init(format: String?) { self.format = format }

  /// Runs the body of a command, and converts its status or error to the exit code.
  static func run(format: String, isJSON: Bool, _ body: (Report) throws -> ExitStatus) throws {
    let report = Report(format: isJSON ? format : nil)
    let status: ExitStatus
    do {
      let reads = ReadLedger()
      status = try ReadLedger.$current.withValue(reads) { try body(report) }
      try report.flush()
      try reads.requireConsistency()
    } catch let error as OutputError where error.isBrokenPipe {
      Program.terminateOnBrokenPipe()
    } catch {
      let failure = CommandFailure(error)
      // Flush the output that the command produced before it failed. Ignore an error from the
      // flush, so that it does not mask the original failure.
      try? report.flush()
      Output.printDiagnostic(failure.message)
      throw ExitCode(failure.status)
    }
    if status != .clean { throw ExitCode(status) }
  }

  /// Prints one record. Only the form that is printed is rendered.
  ///
  /// - Parameters:
  ///   - type: The `type` field, for a command that prints several types of record.
  ///   - fields: Writes the other fields of the JSON object.
  ///   - text: Returns the lines of text.
  func add(_ type: String? = nil, fields: (inout JSONWriter) -> Void, text: () -> [String]) throws {
    guard let format else { return try addText(text()) }
    var json = JSONWriter(format: format)
    if let type { json.field("type", type) }
    fields(&json)
    try output.line(json)
  }

  /// Prints lines that have no counterpart in JSON, such as headings.
  func addText(_ lines: [String]) throws {
    guard format == nil else { return }
    for line in lines { try output.line(line) }
  }

  func flush() throws { try output.flush() }
}

extension JSONWriter {
  /// Writes the bounds of an inclusive index range. An unknown bound is null.
  mutating func indices(_ first: LogIndex?, _ last: LogIndex?) {
    field("firstIndex", first)
    field("lastIndex", last)
  }
}

extension Terminal {
  /// Returns `label` followed by `text`, which is wrapped with a hanging indent.
  func labeled(
    _ label: String, _ text: String, style: TextStyle = .plain, labelStyle: TextStyle = .plain
  ) -> [String] {
    let indent = label.displayWidth
    return TextFormat.wrapped(text, width: width - indent).enumerated().map { i, line in
      styled((i == 0 ? label : "").padded(indent), labelStyle) + styled(line, style)
    }
  }
}
