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
      path[scheme.upperBound...].contains(where: "@:?#".contains)
    {
      throw ValidationError(
        "PATH must be a URL without credentials, a port or a query; use AWS_ACCESS_KEY_ID, "
          + "AWS_SECRET_ACCESS_KEY and AWS_ENDPOINT_URL.")
    }
  }
}

/// A subcommand that writes to standard output and returns an exit status.
protocol InspectCommand: ParsableCommand {
  func inspect(_ output: inout Output) throws -> ExitStatus
}

extension InspectCommand {
  func run() throws {
    var output = Output.standard
    let status: ExitStatus
    do {
      status = try inspect(&output)
      try output.flush()
    } catch let error as OutputError where error.isBrokenPipe {
      Program.terminateOnBrokenPipe()
    } catch {
      let failure = CommandFailure(error)
      // Flush the output that the command produced before it failed. Ignore an error from the
      // flush, so that it does not mask the original failure.
      try? output.flush()
      Output.printDiagnostic(failure.message)
      throw ExitCode(failure.status)
    }
    if status != .clean { throw ExitCode(status) }
  }
}
