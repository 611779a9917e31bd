import ArgumentParser
import CLogDispatchFix
import RaftLogToolSupport

/// The `raftlog` executable.
///
/// Commands run synchronously on the main thread and may block it, so tasks must never depend on
/// that thread. For example, `append` must keep printing acknowledgements while the main thread
/// waits for input, even on a single CPU.
@main
struct Raftlog: ParsableCommand {
  static let configuration = CommandConfiguration(
    commandName: "raftlog",
    abstract: "A write-ahead log with Raft replication.",
    discussion: """
      Exit status:
         0  success
         1  `status` found a node that is unreachable or not ready
         2  corrupt data
         3  a segment, the manifest or an archived object is lost
         4  unsupported format, or the directory belongs to another cluster
         5  I/O error, no leader, or a required node is unreachable
         6  the log is locked by another process
         7  disk full, or quota exceeded
        64  invalid usage
        65  invalid input, or rejected membership change
        66  no such log or index
      """,
    version: Program.version,
    subcommands: [
      Append.self, Read.self, Trim.self, Truncate.self, Serve.self, StatusCommand.self,
      Members.self,
      BackupCommand.self, RestoreCommand.self, RecoverQuorum.self, Scrub.self,
      Demo.self,
    ])

  static func main() {
    StandardStreams.prepare()
    Arguments.requireUTF8(for: "raftlog")
    if CommandLine.arguments.dropFirst().first == "compact" {
      exit(withError: ValidationError("Unknown subcommand 'compact'. Did you mean 'trim'?"))
    }
    main(nil)
  }
}

/// The `--data` option of commands that access a log directly.
struct DataOptions: ParsableArguments {
  @Option(
    name: .customLong("data"), help: .init("The data directory.", valueName: "directory"),
    completion: .directory)
  var path: String

  func validate() throws {
    if path.isEmpty { throw ValidationError("--data must not be empty.") }
  }
}
