import ArgumentParser
import LogFormat
import LogRecovery
import RaftLogToolSupport

/// The `walinspect diff` command.
///
/// Two entries count as equal only if both were read and verified. Entries are streamed, so neither
/// log is loaded into memory.
struct Diff: InspectCommand {
  static let configuration = CommandConfiguration(
    abstract: "Compares the entries of two logs over their common index range.",
    discussion: """
      Verifies every payload, then compares entries by index, term, kind, length and checksum. An \
      entry that is corrupt or missing counts as a difference, even if both logs have the same \
      damage. Exit status: 0 the common range is equal; 1 the logs differ.
      """)

  @Argument(help: "The first log directory or segment file.", completion: .directory)
  var a: String

  @Argument(help: "The second log directory or segment file.", completion: .directory)
  var b: String

  @Flag(help: "Print one JSON object per line, each with a `format` field.")
  var json = false

  func inspect(_ output: inout Output) throws -> ExitStatus {
    var left = try FingerprintCursor(Inspection(a).requireReadable())
    var right = try FingerprintCursor(Inspection(b).requireReadable())
    let first = max(left.firstIndex, right.firstIndex)
    let last = min(left.lastIndex, right.lastIndex)
    var report = DiffReport(asJSON: json)
    if first <= last { try compare(&left, &right, first...last, &report, to: &output) }
    try report.finish(left, right, to: &output)
    return report.differences == 0 ? .clean : .differs
  }

  private func compare(
    _ left: inout FingerprintCursor, _ right: inout FingerprintCursor,
    _ range: ClosedRange<LogIndex>,
    _ report: inout DiffReport, to output: inout Output
  ) throws {
    let progress = ProgressLine("comparing")
    var index = range.lowerBound
    while true {
      let (a, b) = (try left.read(index), try right.read(index))
      var through = index
      switch (a, b) {
      case (.entry(let a), .entry(let b)):
        if a != b { try report.addMismatch(index, a, b, to: &output) }
      case (.unreadable(let end), .entry), (.entry, .unreadable(let end)):
        let isLeft = if case .unreadable = a { true } else { false }
        through = min(end, range.upperBound)
        try report.addUnreadable(index...through, isLeft ? ["A"] : ["B"], to: &output)
      case (.unreadable(let a), .unreadable(let b)):
        through = min(a, b, range.upperBound)
        try report.addUnreadable(index...through, ["A", "B"], to: &output)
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
  private let asJSON: Bool

  private static let reportsMax = 20
  private static let format = "walinspect.diff/1"

  init(asJSON: Bool) { self.asJSON = asJSON }

  /// Adds `count` entries to `differences`. Returns `true` if the caller should print this
  /// difference, or `false` if `reportsMax` differences have already been printed.
  private mutating func countDifference(_ count: UInt64) -> Bool {
    differences += count
    reportCount += 1
    return reportCount <= Self.reportsMax
  }

  mutating func addMismatch(
    _ index: LogIndex, _ a: EntryFingerprint, _ b: EntryFingerprint, to output: inout Output
  ) throws {
    guard countDifference(1) else { return }
    if asJSON {
      var json = JSONWriter(format: Self.format)
      json.field("type", "difference")
      json.field("index", index)
      json.object("a") { $0.fingerprint(a) }
      json.object("b") { $0.fingerprint(b) }
      try output.line(json)
    } else {
      try output.line("entry \(index): A has \(a.summary), B has \(b.summary)")
    }
  }

  mutating func addUnreadable(
    _ range: ClosedRange<LogIndex>, _ logs: [String], to output: inout Output
  ) throws {
    guard countDifference(range.upperBound - range.lowerBound + 1) else { return }
    if asJSON {
      var json = JSONWriter(format: Self.format)
      json.field("type", "unreadable")
      json.field("firstIndex", range.lowerBound)
      json.field("lastIndex", range.upperBound)
      json.strings("in", logs)
      try output.line(json)
    } else {
      try output.line(
        "\(RangeFormat.entries(range)): corrupt or missing in \(logs.joined(separator: " and "))")
    }
  }

  func finish(_ a: FingerprintCursor, _ b: FingerprintCursor, to output: inout Output) throws {
    let first = max(a.firstIndex, b.firstIndex)
    let last = min(a.lastIndex, b.lastIndex)
    if asJSON {
      var json = JSONWriter(format: Self.format)
      json.field("type", "summary")
      json.field("firstIndex", first <= last ? first : nil)
      json.field("lastIndex", first <= last ? last : nil)
      json.field("differences", differences)
      json.object("a") { $0.range(a) }
      json.object("b") { $0.range(b) }
      try output.line(json)
      return
    }
    if reportCount > Self.reportsMax { try output.line("... further differences omitted") }
    let ranges =
      "A holds \(TextFormat.indices(a.firstIndex, a.lastIndex)), "
      + "B holds \(TextFormat.indices(b.firstIndex, b.lastIndex))"
    guard first <= last else {
      try output.line("no common index range: \(ranges)")
      return
    }
    let result =
      differences == 0
      ? "equal" : TextFormat.count(differences, "entry differs", "entries differ")
    try output.line("compared \(TextFormat.indices(first, last)) (\(ranges)): \(result)")
  }
}

extension EntryFingerprint {
  fileprivate var summary: String {
    "term \(term), \(kind), \(TextFormat.count(length, "byte", "bytes")), crc \(Hex.string(checksum))"
  }
}

extension JSONWriter {
  fileprivate mutating func fingerprint(_ fingerprint: EntryFingerprint) {
    field("term", fingerprint.term)
    field("kind", fingerprint.kind.description)
    field("length", fingerprint.length)
    checksum("crc", fingerprint.checksum)
  }

  fileprivate mutating func range(_ cursor: FingerprintCursor) {
    field("firstIndex", cursor.firstIndex)
    field("lastIndex", cursor.lastIndex)
  }
}
