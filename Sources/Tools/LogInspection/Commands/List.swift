import ArgumentParser
import LogRecovery
import RaftLogToolSupport

/// The `walinspect ls` command.
struct List: InspectCommand {
  static let format = "walinspect.ls/1"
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

  func inspect(_ report: Report) throws -> ExitStatus {
    if let archive = try ArchiveInspection(options) {
      try archive.list(to: report)
      return .clean
    }
    if let host = try HostInspection(options) {
      _ = try host.summarize(depth: deep ? .full : .batchIndexes, listsAll: true, to: report)
      return .clean
    }
    let inspection = try Inspection(options.path, depth: deep ? .full : .batchIndexes)
    let segments = try inspection.effective.summaries()
    let files = try inspection.auxiliaryFiles()
    inspection.warnIfReconstructed()
    let table = FileTable(segments, files, on: .output)
    try report.addText(table.headingLines)
    for segment in segments {
      try report.add("segment", fields: segment.write) { table.lines(for: segment) }
    }
    for file in files {
      try report.add(file.kind.rawValue, fields: file.write) { table.lines(for: file) }
    }
    try report.addText(table.legend + Self.scanCoverage(inspection.effective.unscannedSegmentCount))
    return .clean
  }

  /// Reports the number of segments that were not fully checked, if there are any.
  private static func scanCoverage(_ unread: Int) -> [String] {
    guard unread > 0 else { return [] }
    let text =
      TextFormat.count(unread, "segment", "segments")
      + " checked by header and footer only; use --deep for a full check"
    return Terminal.output.labeled("", text, style: .faint)
  }
}

extension SegmentSummary {
  fileprivate func write(to json: inout JSONWriter) {
    json.field("file", name)
    json.field("state", state.rawValue)
    json.indices(firstIndex, lastIndex)
    json.field("batches", batchCount)
    json.field("bytes", fileBytes)
    json.field("isScanned", isScanned)
    json.objects("extents", extentMap.extents) { json, extent in
      json.field("kind", extent.kind.rawValue)
      json.field("bytes", extent.bytes)
    }
  }
}

extension AuxiliaryFile {
  fileprivate func write(to json: inout JSONWriter) {
    json.field("file", name)
    json.field("bytes", bytes)
    json.field("note", note)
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
  private let extentKinds: Set<ExtentKind>
  /// The size of the segment with the longest bar.
  private let largestBytes: Int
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
    extentKinds = Set(segments.flatMap { $0.extentMap.extents.map(\.kind) })
    largestBytes = segments.map(\.extentMap.bytes).max() ?? 0
    let rows = [Self.heading] + segments.map(Self.row)
    let names = files.map { TextFormat.escaped($0.name).displayWidth }.filter {
      $0 <= Self.nameWidthMax
    }
    let sizes = files.map { TextFormat.bytes($0.bytes).count }
    let widths = (0..<Self.heading.count).map { column in
      let others = column == 0 ? names : column == 1 ? sizes : []
      let cells = rows.map { $0[column].displayWidth }
      return (cells + others).max() ?? 0
    }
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

  var headingLines: [String] {
    guard columnCount > 0 else { return [] }
    return [terminal.styled(text(Self.heading, .plain).withoutTrailingSpaces, .heading)]
  }

  var legend: [String] { extentKinds.isEmpty ? [] : ["", terminal.legend(extentKinds)] }

  // MARK: Segments

  func lines(for segment: SegmentSummary) -> [String] {
    let (row, tone) = (Self.row(segment), Self.tone(segment.state))
    let inlineWidth = terminal.width - Self.tableWidth(widths, columnCount) - 3
    if columnCount > 0, inlineWidth >= Self.barWidthMin {
      return [text(row, tone) + "  " + bar(segment.extentMap, widthMax: inlineWidth)]
    }
    let lines =
      columnCount == 0
      ? stacked(row[0], Self.describe(segment), tone) : [text(row, tone).withoutTrailingSpaces]
    let bar = bar(segment.extentMap, widthMax: terminal.width - 3)
    return bar.isEmpty ? lines : lines + ["  " + bar]
  }

  /// Formats a row and colors its state column.
  private func text(_ row: [String], _ tone: TextStyle) -> String {
    (0..<columnCount).map { column in
      let (cell, width) = (row[column], widths[column])
      let text = Self.numeric[column] ? cell.leftPadded(width) : cell.padded(width)
      return column == Self.stateColumn ? terminal.styled(text, tone) : text
    }.joined(separator: "  ")
  }

  private static func describe(_ segment: SegmentSummary) -> String {
    let batches = segment.batchCount.map { ", " + TextFormat.count($0, "batch", "batches") } ?? ""
    let entries = RangeFormat.entries(segment.firstIndex, segment.lastIndex)
    return "\(segment.fileBytes.map(TextFormat.bytes) ?? "no file"), \(segment.state.rawValue), "
      + entries + batches
  }

  /// Draws a bar in proportion to the file size. A nonempty file gets at least one cell.
  private func bar(_ map: ExtentMap, widthMax: Int) -> String {
    guard map.bytes > 0 else { return "" }
    let width = Double(map.bytes) / Double(largestBytes) * Double(widthMax)
    return terminal.bar(map.cells(max(1, Int(width.rounded()))))
  }

  // MARK: Other files

  func lines(for file: AuxiliaryFile) -> [String] {
    let name = TextFormat.escaped(file.name)
    let bytes = TextFormat.bytes(file.bytes)
    let note = file.note.isEmpty ? "" : ", " + TextFormat.escaped(file.note)
    let details = file.kind.rawValue + note
    let prefix = name.padded(widths[0]) + "  " + bytes.leftPadded(widths[1]) + "  "
    guard columnCount > 0, terminal.width - prefix.displayWidth >= Self.noteWidthMin else {
      return stacked(name, "\(bytes), \(details)", Self.tone(file.kind))
    }
    return terminal.labeled(prefix, details, style: Self.tone(file.kind))
  }

  /// Returns the file name on its own line, followed by indented details.
  private func stacked(_ name: String, _ details: String, _ tone: TextStyle) -> [String] {
    [name] + terminal.labeled("  ", details, style: tone)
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
