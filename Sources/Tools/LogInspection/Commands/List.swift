import ArgumentParser
import LogFormat
import LogRecovery
import RaftLogToolSupport

/// The `walinspect ls` command.
struct List: InspectCommand {
  static let configuration = CommandConfiguration(
    commandName: "ls",
    abstract: "Lists the files of a log, with a usage bar for each segment.",
    discussion: """
      Segments are listed in log order, followed by all other files. The length of a bar is \
      proportional to the file size. Without --deep, only the headers and footers of sealed \
      segments are checked. If the manifest is lost, segments are ordered by their headers.

      Segment states: active (receives appends), ended (complete, no footer yet), sealed \
      (complete, with a footer), cut (its tail was discarded, typically after a crash), corrupt, \
      unreadable (the file cannot be opened), missing.
      """)

  @OptionGroup var options: CommonOptions

  @Flag(help: "Check every byte, including the contents of sealed segments.")
  var deep = false

  func inspect(_ output: inout Output) throws -> ExitStatus {
    if let archive = try ArchiveInspection(options) {
      try archive.list(format: Self.format, to: &output)
      return .clean
    }
    let inspection = try Inspection(options.path, depth: deep ? .full : .batchIndexes)
    let segments = try inspection.effective.summaries()
    let files = try inspection.auxiliaryFiles()
    inspection.warnIfReconstructed()
    if options.json {
      for segment in segments { try output.line(Self.json(segment)) }
      for file in files { try output.line(Self.json(file)) }
    } else {
      try FileTable(segments, files, on: .output).print(to: &output)
      try Self.printScanCoverage(inspection.effective.unscannedSegmentCount, to: &output)
    }
    return .clean
  }

  /// Prints the number of segments that were not fully checked, if there are any.
  private static func printScanCoverage(_ unread: Int, to output: inout Output) throws {
    guard unread > 0 else { return }
    let terminal = Terminal.output
    let text =
      TextFormat.count(unread, "segment", "segments")
      + " checked by header and footer only; use --deep for a full check"
    for line in TextFormat.wrapped(text, width: terminal.width) {
      try output.line(terminal.styled(line, .faint))
    }
  }

  private static let format = "walinspect.ls/1"

  private static func json(_ segment: SegmentSummary) -> JSONWriter {
    var json = JSONWriter(format: format)
    json.field("type", "segment")
    json.field("file", segment.name)
    json.field("state", segment.state.rawValue)
    json.field("firstIndex", segment.firstIndex)
    json.field("lastIndex", segment.lastIndex)
    json.field("batches", segment.batchCount)
    json.field("bytes", segment.fileBytes)
    json.field("isScanned", segment.isScanned)
    json.objects("extents", segment.extentMap.extents) { json, extent in
      json.field("kind", extent.kind.name)
      json.field("bytes", extent.bytes)
    }
    return json
  }

  private static func json(_ file: AuxiliaryFile) -> JSONWriter {
    var json = JSONWriter(format: format)
    json.field("type", file.kind.rawValue)
    json.field("file", file.name)
    json.field("bytes", file.bytes)
    json.field("note", file.note)
    return json
  }
}

/// Lays out the text output of `ls` to fit the terminal width.
///
/// Each segment has a table row and a usage bar. The bar is printed to the right of the row if
/// there is enough space, and below the row otherwise. If the terminal is too narrow for the table,
/// a stacked layout is used instead: each file name is on its own line, with indented details
/// below.
private struct FileTable {
  private let terminal: Terminal
  private let segments: [SegmentSummary]
  private let files: [AuxiliaryFile]
  private let rows: [[String]]
  private let widths: [Int]
  /// The number of table columns that fit, or 0 to use the stacked layout.
  private let columnCount: Int

  private static let heading = ["FILE", "BYTES", "STATE", "ENTRIES", "BATCHES"]
  /// Whether each column is numeric and therefore right-aligned.
  private static let numeric = [false, true, false, false, true]
  private static let stateColumn = 2
  /// The number of columns to print if the terminal is too narrow for the full table. The omitted
  /// column is `BATCHES`.
  private static let columnsMin = 4
  private static let barWidthMin = 24
  /// The `FILE` column is sized to fit the longest file name. The name of an `AuxiliaryFile` is
  /// left out of that calculation if it is wider than this limit, so that it does not widen every
  /// row.
  private static let nameWidthMax = 40
  /// The minimum width for a note. If less space remains, the note is printed below the file name.
  private static let noteWidthMin = 16

  init(_ segments: [SegmentSummary], _ files: [AuxiliaryFile], on terminal: Terminal) {
    self.terminal = terminal
    self.segments = segments
    self.files = files
    let rows = segments.map(Self.row)
    let names = files.map { TextFormat.escaped($0.name).displayWidth }.filter {
      $0 <= Self.nameWidthMax
    }
    let sizes = files.map { TextFormat.bytes($0.bytes).count }
    let widths = (0..<Self.heading.count).map { column in
      let others = column == 0 ? names : column == 1 ? sizes : []
      let cells = ([Self.heading] + rows).map { $0[column].displayWidth }
      return (cells + others).max() ?? 0
    }
    self.rows = rows
    self.widths = widths
    let fitting = [Self.heading.count, Self.columnsMin].first {
      Self.tableWidth(widths, $0) <= terminal.width
    }
    columnCount = fitting ?? 0
  }

  /// Returns the display width of the first `count` columns, including separators.
  private static func tableWidth(_ widths: [Int], _ count: Int) -> Int {
    widths.prefix(count).reduce(0, +) + 2 * (count - 1)
  }

  private static func row(_ segment: SegmentSummary) -> [String] {
    [
      TextFormat.escaped(segment.name),
      segment.fileBytes.map(TextFormat.bytes) ?? "-",
      segment.state.rawValue,
      TextFormat.indices(segment.firstIndex, segment.lastIndex),
      segment.batchCount.map { TextFormat.count($0) } ?? "?",
    ]
  }

  func print(to output: inout Output) throws {
    let inlineWidth =
      columnCount == 0 ? 0 : terminal.width - Self.tableWidth(widths, columnCount) - 3
    let isBarInline = inlineWidth >= Self.barWidthMin
    let barWidthMax = isBarInline ? inlineWidth : terminal.width - 3
    let largest = segments.map(\.extentMap.bytes).max() ?? 0
    if columnCount > 0 {
      let heading = (0..<columnCount).map { cell(Self.heading, $0) }
      let line = heading.joined(separator: "  ").withoutTrailingSpaces
      try output.line(terminal.styled(line, .heading))
    }
    for (row, segment) in zip(rows, segments) {
      let width = Self.barWidth(segment.extentMap.bytes, of: largest, widthMax: barWidthMax)
      let bar = terminal.bar(segment.extentMap.cells(width))
      if columnCount == 0 {
        try printStacked(row[0], Self.describe(segment), Self.tone(segment.state), to: &output)
      } else {
        let text = text(row, Self.tone(segment.state))
        try output.line(isBarInline ? text + "  " + bar : text.withoutTrailingSpaces)
      }
      if !isBarInline, !bar.isEmpty { try output.line("  " + bar) }
    }
    for file in files { try print(file, to: &output) }
    let kinds = Set(segments.flatMap { $0.extentMap.extents.map(\.kind) })
    if !kinds.isEmpty {
      try output.line()
      try output.line(terminal.legend(kinds))
    }
  }

  // MARK: Segments

  private func cell(_ row: [String], _ column: Int) -> String {
    Self.numeric[column]
      ? row[column].leftPadded(widths[column]) : row[column].padded(widths[column])
  }

  /// Formats a row and colors its state column.
  private func text(_ row: [String], _ tone: TextStyle) -> String {
    (0..<columnCount).map { column in
      let text = cell(row, column)
      return column == Self.stateColumn ? terminal.styled(text, tone) : text
    }.joined(separator: "  ")
  }

  private static func describe(_ segment: SegmentSummary) -> String {
    let batches = segment.batchCount.map { ", " + TextFormat.count($0, "batch", "batches") } ?? ""
    let entries = RangeFormat.entries(segment.firstIndex, segment.lastIndex)
    return "\(segment.fileBytes.map(TextFormat.bytes) ?? "no file"), \(segment.state.rawValue), "
      + entries + batches
  }

  /// Scales a file size to a bar width. A nonempty file gets at least one cell.
  private static func barWidth(_ bytes: Int, of largest: Int, widthMax: Int) -> Int {
    guard bytes > 0, largest > 0 else { return 0 }
    return max(1, Int((Double(bytes) / Double(largest) * Double(widthMax)).rounded()))
  }

  // MARK: Other files

  private func print(_ file: AuxiliaryFile, to output: inout Output) throws {
    let name = TextFormat.escaped(file.name)
    let bytes = TextFormat.bytes(file.bytes)
    let note = file.note.isEmpty ? "" : ", " + TextFormat.escaped(file.note)
    let details = file.kind.rawValue + note
    let prefix = name.padded(widths[0]) + "  " + bytes.leftPadded(widths[1]) + "  "
    let noteWidth = terminal.width - prefix.displayWidth
    guard columnCount > 0, noteWidth >= Self.noteWidthMin else {
      try printStacked(name, "\(bytes), \(details)", Self.tone(file.kind), to: &output)
      return
    }
    for (i, line) in TextFormat.wrapped(details, width: noteWidth).enumerated() {
      let margin = i == 0 ? prefix : String(repeating: " ", count: prefix.displayWidth)
      try output.line(margin + terminal.styled(line, Self.tone(file.kind)))
    }
  }

  /// Prints the file name on its own line, followed by indented details.
  private func printStacked(
    _ name: String, _ details: String, _ tone: TextStyle, to output: inout Output
  ) throws {
    try output.line(name)
    for line in TextFormat.wrapped(details, width: terminal.width - 2) {
      try output.line("  " + terminal.styled(line, tone))
    }
  }

  private static func tone(_ state: SegmentSummary.State) -> TextStyle {
    switch state {
    case .active, .sealed, .ended: .plain
    case .cut: .warning
    case .corrupt, .unreadable, .missing: .bad
    }
  }

  private static func tone(_ kind: AuxiliaryFile.Kind) -> TextStyle {
    switch kind {
    case .manifest, .vote, .watermark, .lock, .reserve, .preallocated, .leftover, .snapshot,
      .unrecognized:
      .faint
    case .unknown, .quarantine: .warning
    }
  }
}
