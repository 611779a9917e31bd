import ArgumentParser
import RaftLogToolSupport

struct Column {
  enum Alignment {
    case left, right
  }

  let title: String
  let width: Int
  let alignment: Alignment

  init(_ title: String, _ width: Int, _ alignment: Alignment = .right) {
    self.title = title
    self.width = width
    self.alignment = alignment
  }

  func padded(_ text: String) -> String {
    let space = String(repeating: " ", count: max(0, width - text.count))
    return alignment == .left ? text + space : space + text
  }
}

/// A result that can be printed as a table row or as a JSON object.
protocol Reportable {
  static var columns: [Column] { get }
  var cells: [String] { get }
  func write(to line: inout JSONWriter)
}

/// Prints results as a table or as JSON Lines, flushing each row immediately.
///
/// If standard error is a terminal, a progress line is shown there and erased before each row.
struct Report {
  private let json: Bool
  /// The format name and version included in every JSON object.
  private let format: String
  /// The explanation of the columns, printed after the last table.
  private let legend: String
  private var isFirst = true

  init(json: Bool, format: String, legend: String) {
    (self.json, self.format, self.legend) = (json, format, legend)
  }

  /// Prints a table's heading row. Does nothing in JSON mode.
  mutating func beginTable(_ columns: [Column]) throws {
    guard !json else { return }
    if !isFirst { try StandardOutput.line("") }
    isFirst = false
    try printRow(columns.map { $0.padded($0.title) })
  }

  func row<Row: Reportable>(_ row: Row) throws {
    StandardError.progress("")
    if json {
      var line = JSONWriter(format: format)
      row.write(to: &line)
      try StandardOutput.line(line)
    } else {
      try printRow(zip(Row.columns, row.cells).map { $0.padded($1) })
    }
  }

  private func printRow(_ cells: [String]) throws {
    var line = cells.joined()
    while line.last == " " { line.removeLast() }
    try StandardOutput.line(line)
  }

  /// Prints the legend and the background load during the run. JSON output omits the legend.
  func finish(_ load: BackgroundLoad) throws {
    StandardError.progress("")
    if json {
      var line = JSONWriter(format: format)
      line.field("part", "host")
      line.field(load)
      try StandardOutput.line(line)
      return
    }
    try StandardOutput.line("\n" + legend)
    try StandardOutput.line(Self.describe(load))
  }

  func progress(_ text: String) { StandardError.progress(text) }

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

enum StandardOutput {
  /// Prints a line and flushes it.
  static func line(_ text: String) throws(OutputError) {
    var output = Output.standard
    try output.line(text)
    try output.flush()
  }

  static func line(_ json: consuming JSONWriter) throws(OutputError) {
    var output = Output.standard
    try output.line(json)
    try output.flush()
  }
}

extension JSONWriter {
  /// Writes the fields that describe the background load.
  mutating func field(_ load: BackgroundLoad) {
    field("background_cores", load.cpuCores, places: 3)
    field("stolen_cores", load.stolenCores, places: 3)
    field("background_written_bytes_per_second", load.writtenBytesPerSecond, places: 0)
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
