import ArgumentParser
import RaftLogToolSupport

/// Prints results as tables or as JSON Lines, flushing each row immediately.
///
/// The progress line is erased before each row.
final class Report {
  private let json: Bool
  /// The format name and version included in every JSON object.
  private let format: String
  /// The column titles of the current table.
  private var titles: [String] = []

  init(json: Bool, format: String) { (self.json, self.format) = (json, format) }

  /// Prints a result. A row whose columns differ from those of the last row starts a new table.
  func row(_ cells: [Cell]) throws {
    StandardError.progress("")
    if json {
      var line = JSONWriter(format: format)
      for cell in cells { cell.write(&line) }
      return try StandardOutput.line(line)
    }
    if cells.map(\.title) != titles {
      if !titles.isEmpty { try StandardOutput.line("") }
      titles = cells.map(\.title)
      try printLine(cells.map { $0.padded($0.title) })
    }
    try printLine(cells.map { $0.padded($0.text) })
  }

  private func printLine(_ cells: [String]) throws {
    try StandardOutput.line(cells.joined(separator: " ").withoutTrailingSpaces)
  }

  /// Prints an explanation of the columns and the background load during the run. JSON output omits
  /// the explanation.
  func finish(legend: String, _ load: BackgroundLoad) throws {
    StandardError.progress("")
    guard json else { return try StandardOutput.line("\n\(legend)\n\(Self.describe(load))") }
    var line = JSONWriter(format: format)
    line.field("part", "host")
    line.field("background_cores", load.cpuCores, places: 3)
    line.field("stolen_cores", load.stolenCores, places: 3)
    line.field("background_written_bytes_per_second", load.writtenBytesPerSecond, places: 0)
    try StandardOutput.line(line)
  }

  private static func describe(_ load: BackgroundLoad) -> String {
    guard let cores = load.cpuCores, let stolen = load.stolenCores else {
      return "Background load is not available on this platform."
    }
    let cpu =
      "Background CPU load: \(TextFormat.decimal(cores, 2)) cores (other processes and the "
      + "kernel), \(TextFormat.decimal(stolen, 2)) cores of steal time."
    guard let written = load.writtenBytesPerSecond else { return cpu }
    return cpu + "\nBackground writes to this disk: \(TextFormat.decimal(written / 1e6, 1)) MB/s."
  }
}

extension StandardOutput {
  fileprivate static func line(_ json: consuming JSONWriter) throws(OutputError) {
    var output = Output.standard
    try output.line(json)
    try output.flush()
  }
}

/// Runs `body`. If it throws, prints the error to standard error and throws `ExitCode.failure`.
func reportingErrors(_ body: () throws -> Void) throws {
  do {
    try body()
  } catch {
    Interruption.blockIfInProgress()
    StandardError.progress("")
    // If the reader closed the output pipe, exit without a message.
    if let error = error as? OutputError, error.isBrokenPipe { Program.terminateOnBrokenPipe() }
    StandardError.line("logbench: \(error)")
    for line in (error as? BudgetError)?.violations ?? [] { StandardError.line("  \(line)") }
    throw ExitCode.failure
  }
}
