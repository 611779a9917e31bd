import ArgumentParser
package import LogIO
import RaftLogToolSupport
import SystemPackage

/// The entry points of `walinspect`, which inspects a log directory or a single segment file
/// without running recovery.
///
/// Only `repair --apply` modifies the log or takes the directory lock. The only other command that
/// writes a file is `salvage --to`.
package enum InspectionProgram {
  /// Runs the command given by the process arguments. Exits the process if the status is nonzero.
  package static func main() {
    StandardStreams.prepare()
    Arguments.requireUTF8(for: "walinspect")
    Walinspect.main(nil)
  }

  /// The exit status and captured output of an in-process run.
  package struct RunResult: Sendable {
    package let status: Int32
    /// The bytes written to standard output.
    package let output: [UInt8]
    /// The bytes written to standard error.
    package let errors: [UInt8]
  }

  /// Runs one command on the calling thread and captures its output.
  ///
  /// The process's standard streams are not used. `follow` does not return unless it fails.
  ///
  /// - Parameters:
  ///   - arguments: The command line, without the program name.
  ///   - directories: Directories to use instead of the file system, keyed by path, or `nil` to use
  ///     the file system. Only these directories and the files directly in them are visible.
  ///     `salvage --to FILE` always writes to the real file system.
  package static func run(
    _ arguments: [String], in directories: [String: any StorageDirectory]? = nil
  ) -> RunResult {
    let environment = CommandEnvironment(directories: directories)
    let status = CommandEnvironment.$current.withValue(environment) { perform(arguments) }
    return RunResult(status: status, output: environment.output, errors: environment.errors)
  }

  /// Behaves like `Walinspect.main`, but returns the status instead of exiting.
  private static func perform(_ arguments: [String]) -> Int32 {
    do {
      var command = try Walinspect.parseAsRoot(arguments)
      try command.run()
      return ExitStatus.clean.rawValue
    } catch {
      let code = Walinspect.exitCode(for: error)
      let text = Walinspect.fullMessage(for: error, columns: Terminal.output.width)
      if !text.isEmpty {
        var output =
          code.isSuccess ? Output.standard : Output(.standardError, name: "standard error")
        // The output is captured in memory, so these writes cannot fail.
        try? output.line(text)
        try? output.flush()
      }
      return code.rawValue
    }
  }
}

/// The root command.
struct Walinspect: ParsableCommand {
  static let configuration = CommandConfiguration(
    commandName: "walinspect",
    abstract: "Inspects, verifies and repairs a write-ahead log.",
    discussion: """
      PATH is a log directory or a single segment file. `ls`, `verify` and `dump` also accept an \
      archive. Only `repair --apply` modifies the log or takes its lock; all other commands are \
      safe to run while the log is being written. With \
      --json, each output line is one JSON object with a `format` field.

      Exit status of `verify`: 0 clean; 1 recoverable; 2 corrupt; 3 a segment or the manifest is \
      lost; 4 unsupported format or wrong cluster; 5 I/O error. All commands: 64 usage error; 66 \
      no log at PATH.
      """,
    version: Program.version,
    subcommands: [
      List.self, Stat.self, Terms.self, Dump.self, Snapshots.self, Verify.self, Explain.self,
      Diff.self, Follow.self, Salvage.self, Repair.self,
    ])
}
