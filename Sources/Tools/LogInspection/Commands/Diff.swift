import ArgumentParser
import LogBuffers
import LogFormat
import LogRecovery
import RaftLogToolSupport

/// The `walinspect diff` command.
///
/// Two entries count as equal only if both were read and verified. Entries are streamed, so neither
/// log is loaded into memory.
struct Diff: ParsableCommand {
  static let configuration = CommandConfiguration(
    abstract: "Compares the entries of two logs over their common index range.",
    discussion: """
      Verifies every payload, then compares entries by index, term, kind and payload. An \
      entry that is corrupt or missing counts as a difference, even if both logs have the same \
      damage. Exit status: 0 the common range is equal; 1 the logs differ; 2 the entries are equal, \
      but some may be stale; 66 the logs have no index in common, and are not both empty.
      """)

  @Argument(help: "The first log directory or segment file.", completion: .directory)
  var a: String

  @Argument(help: "The second log directory or segment file.", completion: .directory)
  var b: String

  @Flag(help: "Print one JSON object per line, each with a `format` field.")
  var json = false

  func run() throws { try Report.run(format: "walinspect.diff/1", isJSON: json, inspect) }

  private func inspect(_ report: Report) throws -> ExitStatus {
    let logs = try [a, b].map { try Inspection($0) }
    var left = try EntryCursor(logs[0].requireReadable())
    var right = try EntryCursor(logs[1].requireReadable())
    let first = max(left.firstIndex, right.firstIndex)
    let last = min(left.lastIndex, right.lastIndex)
    let common = first <= last ? first...last : nil
    var diff = DiffReport(report)
    if let common { try compare(&left, &right, common, &diff) }
    if diff.differences == 0 { try logs.forEach { try requireCurrent(common, in: $0) } }
    try diff.finish(left, right, common)
    try report.flush()
    for log in logs where diff.differences > 0 {
      for doubt in try log.doubts(about: common ?? 1...LogIndex.max) {
        Output.printDiagnostic("note: \(log.path): \(doubt)")
      }
    }
    let areEmpty = left.firstIndex > left.lastIndex && right.firstIndex > right.lastIndex
    guard common != nil || areEmpty else { return .noLog }
    return diff.differences == 0 ? .clean : .differs
  }

  /// Equal copies prove nothing if a lost frame may have replaced them.
  private func requireCurrent(_ range: ClosedRange<LogIndex>?, in log: Inspection) throws {
    guard let doubt = try log.doubts(about: range ?? 1...LogIndex.max).first else { return }
    throw CommandFailure(.corrupt, "\(log.path): the readable entries are equal, but \(doubt)")
  }

  private func compare(
    _ left: inout EntryCursor, _ right: inout EntryCursor,
    _ range: ClosedRange<LogIndex>, _ diff: inout DiffReport
  ) throws {
    let progress = ProgressLine("comparing")
    var index = range.lowerBound
    while true {
      let (a, b) = (try left.read(index), try right.read(index))
      var through = index
      switch (a, b) {
      case (.entry(let a), .entry(let b)):
        // Records that end with their own CRC32C all have the same checksum.
        if BatchRow(a) != BatchRow(b) || a.payload != b.payload {
          try diff.addMismatch(
            index, BatchRow(a), BatchRow(b), isSamePayload: a.payload == b.payload)
        }
      case (.unreadable(let end), .entry), (.entry, .unreadable(let end)):
        let isLeft = if case .unreadable = a { true } else { false }
        through = min(end, range.upperBound)
        try diff.addUnreadable(index...through, isLeft ? ["A"] : ["B"])
      case (.unreadable(let a), .unreadable(let b)):
        through = min(a, b, range.upperBound)
        try diff.addUnreadable(index...through, ["A", "B"])
      }
      if index & 0xFFF == 0 {
        progress.show(Int(clamping: index - range.lowerBound), of: Int(clamping: range.count))
      }
      if through >= range.upperBound { return }
      index = through + 1
    }
  }
}

/// Counts all differences and prints the first `reportsMax` of them.
private struct DiffReport {
  /// The number of entries that differ or are unreadable in either log.
  private(set) var differences: UInt64 = 0
  private var reportCount = 0
  private let report: Report

  private static let reportsMax = 20

  init(_ report: Report) { self.report = report }

  /// Adds `count` entries to `differences`. Returns `true` if the caller should print this
  /// difference, or `false` if `reportsMax` differences have already been printed.
  private mutating func countDifference(_ count: UInt64) -> Bool {
    differences += count
    reportCount += 1
    return reportCount <= Self.reportsMax
  }

  mutating func addMismatch(_ index: LogIndex, _ a: BatchRow, _ b: BatchRow, isSamePayload: Bool)
    throws
  {
    guard countDifference(1) else { return }
    try report.add("difference") { json in
      json.field("index", index)
      json.object("a", a.write)
      json.object("b", b.write)
    } text: {
      let note = a.checksum == b.checksum && !isSamePayload ? ", and another payload" : ""
      return ["entry \(index): A has \(a.summary), B has \(b.summary)\(note)"]
    }
  }

  mutating func addUnreadable(_ range: ClosedRange<LogIndex>, _ logs: [String]) throws {
    guard countDifference(range.upperBound - range.lowerBound + 1) else { return }
    try report.add("unreadable") { json in
      json.indices(range.lowerBound, range.upperBound)
      json.strings("in", logs)
    } text: {
      ["\(RangeFormat.entries(range)): corrupt or missing in \(logs.joined(separator: " and "))"]
    }
  }

  /// Prints the summary. `common` is the range that was compared, if any.
  func finish(_ a: EntryCursor, _ b: EntryCursor, _ common: ClosedRange<LogIndex>?)
    throws
  {
    if reportCount > Self.reportsMax { try report.addText(["... further differences omitted"]) }
    try report.add("summary") { json in
      json.indices(common?.lowerBound, common?.upperBound)
      json.field("differences", differences)
      json.object("a") { $0.indices(a.firstIndex, a.lastIndex) }
      json.object("b") { $0.indices(b.firstIndex, b.lastIndex) }
    } text: {
      let ranges =
        "A holds \(TextFormat.indices(a.firstIndex, a.lastIndex)), "
        + "B holds \(TextFormat.indices(b.firstIndex, b.lastIndex))"
      guard let common else { return ["no common index range: \(ranges)"] }
      let compared = TextFormat.indices(common.lowerBound, common.upperBound)
      let count = TextFormat.count(differences, "entry differs", "entries differ")
      return ["compared \(compared) (\(ranges)): \(differences == 0 ? "equal" : count)"]
    }
  }
}

extension BatchRow {
  fileprivate var summary: String {
    "term \(term), \(time), \(kind), \(TextFormat.count(length, "byte", "bytes")), "
      + "crc \(Hex.string(checksum))"
  }
}
