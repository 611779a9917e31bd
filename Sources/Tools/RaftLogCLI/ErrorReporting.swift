import ArgumentParser
import LogArchive
import LogIO
import LogInspection
import LogRecovery
import LogStorage
import RaftLog
import RaftLogToolSupport

/// A subcommand that returns an exit status, and whose errors are printed to standard error.
protocol RaftlogCommand: ParsableCommand {
  func execute() throws -> ExitStatus
}

extension RaftlogCommand {
  func run() throws {
    try runCommand(execute) { for line in $0 { StandardError.line(line) } }
  }
}

/// Runs a command's body. Passes the lines of any error to `write`, and throws `ExitCode` if the
/// exit status is nonzero.
func runCommand(_ body: () throws -> ExitStatus, reportingWith write: ([String]) -> Void) throws {
  let status: ExitStatus
  do {
    status = try body()
  } catch {
    var lines: [String] = []
    status = report(error, &lines)
    write(lines)
  }
  if status != .clean { throw ExitCode(status) }
}

/// Describes `error` in `lines` and returns its exit status.
private func report(_ error: any Error, _ lines: inout [String]) -> ExitStatus {
  switch error {
  case let error as CommandFailure:
    lines.append("raftlog: \(error.message)")
    lines += error.details.map { "  \($0)" }
    return error.status
  case let error as OutputError:
    if error.isBrokenPipe { Program.terminateOnBrokenPipe() }
    lines.append("raftlog: \(error)")
    return .ioError
  case let error as LogError: return report(error, &lines)
  case let error as StorageError: return report(LogError(error), &lines)
  case let error as ArchiveError:
    lines.append("raftlog: \(error)")
    if let index = error.nearestIndex { lines.append("  to restore it, use --to-index \(index)") }
    return ExitStatus(error.code)
  case let error as NodeError:
    lines.append("raftlog: \(error)")
    return exitStatus(for: error.code)
  default:
    lines.append("raftlog: \(error)")
    return .ioError
  }
}

private func report(_ error: LogError, _ lines: inout [String]) -> ExitStatus {
  lines.append("raftlog: \(error.message)\(advice(for: error))")
  // Skip the most severe finding, which the message already contains.
  for finding in error.findings where !error.message.contains("\(finding)") {
    lines.append("  \(finding)")
  }
  if let storage = error.storageError, error.code == .storage {
    if storage.isNotFound || storage.isNotDirectory { return .noLog }
  }
  return exitStatus(for: error.code)
}

/// Returns a remedy to append to the error's message, or an empty string.
private func advice(for error: LogError) -> String {
  if error.code == .noLog { return "; set --data to the directory of an existing log" }
  if let storage = error.storageError, error.message == "\(storage)" {
    return "; \(storage.advice)"
  }
  return ""
}

private func exitStatus(for code: NodeError.Code) -> ExitStatus {
  switch code {
  case .invalidOptions: .usage
  case .bootstrapFailed: .refused
  case .inconsistent: .corrupt
  default: .ioError
  }
}

private func exitStatus(for code: LogError.Code) -> ExitStatus {
  switch code {
  case .corrupt: .corrupt
  case .lost: .lost
  case .unsupported, .foreign: .refused
  case .locked: .locked
  case .diskFull, .quotaExceeded: .diskFull
  case .entryTooLarge: .badInput
  case .trimmed, .outOfRange, .noLog: .noLog
  case .invalidOptions, .notALogDirectory: .usage
  default: .ioError
  }
}

extension SegmentedLog {
  /// Prints the findings of crash recovery. Creating a new log is not reported.
  func reportRecovery() {
    for finding in findings where finding.verdict != .uninitialized {
      StandardError.line("recovered: \(finding)")
    }
  }
}
