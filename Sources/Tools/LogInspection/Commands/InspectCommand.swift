import ArgumentParser
import RaftLogToolSupport

/// The arguments shared by all commands that operate on one log.
struct CommonOptions: ParsableArguments {
  @Argument(
    help:
      "A log directory or a single segment file. `ls`, `verify` and `dump` also accept an archive.",
    completion: .file())
  var path: String

  @Flag(help: "Print one JSON object per line, each with a `format` field.")
  var json = false

  func validate() throws {
    if path.isEmpty {
      throw ValidationError("PATH is empty; specify a log directory or a segment file.")
    }
    // Messages quote the path.
    if let scheme = path.firstRange(of: "://"), !path.hasPrefix("file:///"),
      path[scheme.upperBound...].contains(where: ":?#".contains)
        || path[scheme.upperBound...].prefix(while: { $0 != "/" }).contains("@")
    {
      throw ValidationError(
        "PATH must be a URL without credentials, a port or a query; use AWS_ACCESS_KEY_ID, "
          + "AWS_SECRET_ACCESS_KEY and AWS_ENDPOINT_URL.")
    }
  }
}

/// A subcommand that reports on one log and returns an exit status.
protocol InspectCommand: ParsableCommand {
  /// The name and version of the schema of the command's JSON output.
  static var format: String { get }
  var options: CommonOptions { get }
  func inspect(_ report: Report) throws -> ExitStatus
}

extension InspectCommand {
  func run() throws { try Report.run(format: Self.format, isJSON: options.json, inspect) }
}
