import ArgumentParser
import LogFormat
import LogRecovery
import RaftLogToolSupport

/// The `walinspect stat` command.
struct Stat: InspectCommand {
  static let format = "walinspect.stat/1"
  static let configuration = CommandConfiguration(
    abstract: "Summarizes a log's identity, entries, terms, disk usage and health.",
    discussion: """
      Without --deep, only the headers and footers of sealed segments are checked. If the manifest \
      is lost, segments are ordered by their headers.
      """)

  @OptionGroup var options: CommonOptions

  @Flag(help: "Check every byte, including the contents of sealed segments.")
  var deep = false

  func inspect(_ report: Report) throws -> ExitStatus {
    let assessment = try Assessment(options.path, depth: deep ? .full : .batchIndexes)
    let summary = try LogSummary(assessment)
    assessment.inspection.warnIfReconstructed()
    try report.add(fields: summary.write) { summary.text(on: .output) }
    return .clean
  }
}

/// The data that `stat` prints.
private struct LogSummary {
  private let assessment: Assessment
  private let inspection: Inspection
  /// The source of segment data. Differs from `inspection` only if the log was reconstructed from
  /// segment headers.
  private let log: Inspection
  private let segments: [SegmentSummary]
  private let terms: [TermSpan]
  /// The extents of all segments in log order, followed by the preallocated segments.
  private let extentMap: ExtentMap
  /// Disk usage in bytes, by category.
  private let diskUsage: [(String, Int)]
  private let lastIndex: LogIndex

  init(_ assessment: Assessment) throws {
    self.assessment = assessment
    inspection = assessment.inspection
    log = inspection.effective
    segments = try log.summaries()
    let files = try inspection.auxiliaryFiles()
    terms = TermSpan.spans(of: segments, from: log.firstIndex)
    lastIndex = segments.last?.lastIndex ?? 0
    var extentMap = ExtentMap()
    for segment in segments { extentMap.append(segment.extentMap) }
    var bytes = ExtentKind.allCases.filter { $0 != .missing }.map {
      ($0.rawValue, extentMap.bytes(of: $0))
    }
    for kind in AuxiliaryFile.Kind.allCases {
      bytes.append((kind.rawValue, files.reduce(0) { $0 + ($1.kind == kind ? $1.bytes : 0) }))
    }
    self.diskUsage = bytes
    for file in files where file.kind == .preallocated { extentMap.append(.free, file.bytes) }
    self.extentMap = extentMap
  }

  /// Whether a manifest is available. It may have been read from disk or synthesized from segment
  /// headers.
  private var hasManifest: Bool { log.manifest != nil }
  /// Whether the log was reconstructed from segment headers.
  private var isReconstructed: Bool { inspection.manifest == nil && hasManifest }
  private var firstIndex: LogIndex { log.firstIndex }
  private var entryCount: LogIndex { lastIndex < firstIndex ? 0 : lastIndex - firstIndex + 1 }

  /// Whether the log was closed cleanly, or `nil` if a writer has it open or the manifest is lost.
  private var isClosed: Bool? { inspection.isLive ? nil : inspection.manifest?.isClosed }

  private var stateCounts: [(String, Int)] {
    let order: [SegmentSummary.State] = [
      .sealed, .ended, .cut, .active, .corrupt, .unreadable, .missing,
    ]
    return order.map { state in
      (state.rawValue, segments.count { $0.state == state })
    }
  }

  /// The space that repacking could free.
  private var paddingBytes: Int {
    log.segments.reduce(0) { bytes, segment in
      let (record, end) = (segment.record, segment.record.end ?? segment.scan?.end)
      let density = end.map { SegmentDensity(from: record.firstIndex, to: $0, seal: record.seal) }
      return bytes + ((record.density ?? density)?.paddingBytes ?? 0)
    }
  }

  private var repackedCount: Int { log.segments.count { $0.record.purpose == .repacked } }

  // MARK: JSON output

  func write(to json: inout JSONWriter) {
    json.field("path", inspection.path)
    json.field("isDetachedSegment", inspection.isDetached)
    json.field(
      "isManifestLost", inspection.manifest == nil && !inspection.diagnosis.isUninitialized)
    json.field("group", log.manifest?.group.description)
    json.field("clusterName", inspection.evidence.newestVote?.clusterName?.description)
    json.field(
      "incarnation", inspection.isDetached ? nil : inspection.manifest?.incarnation.description)
    json.indices(hasManifest ? firstIndex : nil, hasManifest ? lastIndex : nil)
    json.field("entries", hasManifest ? entryCount : nil)
    json.objects("terms", terms) { $1.write(to: &$0) }
    addDirectoryFields(&json)
    json.field("segments", segments.count)
    json.object("segmentStates") { json in
      for (name, count) in stateCounts { json.field(name, count) }
    }
    json.object("bytes") { json in
      for (name, count) in diskUsage { json.field(name, count) }
    }
    json.field("paddingBytes", paddingBytes)
    json.field("repackedSegments", repackedCount)
    json.field("isLive", inspection.isLive)
    json.field("checked", isFullyChecked ? "everything" : "footers")
    json.field("segmentsNotRead", log.unscannedSegmentCount)
    json.field("verdict", assessment.status.label)
    json.field("findings", assessment.findings.count)
  }

  /// Adds the boot history, hard state and manifest status to `json`. Adds nothing if a single
  /// segment file is being inspected.
  private func addDirectoryFields(_ json: inout JSONWriter) {
    guard !inspection.isDetached else { return }
    let manifest = inspection.manifest
    json.objects("boots", manifest?.boots ?? []) { json, boot in
      json.field("counter", boot.counter)
      json.field("random", Hex.string(boot.random))
    }
    json.objects("epochs", inspection.evidence.epochs.epochs) { json, epoch in
      json.field("id", Hex.string(epoch.id))
      json.field("firstIndex", epoch.firstIndex)
    }
    if let vote = inspection.evidence.newestVote {
      json.object("hardState") { json in
        json.field("term", vote.state.term)
        json.field("vote", vote.state.vote)
        json.field("generation", vote.generation)
        json.field("hasLossRecord", vote.lossRecord != nil)
      }
    }
    if let record = inspection.evidence.watermark.record {
      json.object("watermark") { json in
        json.field("syncedThrough", record.last.index)
        json.field("commitHint", record.commit.index)
      }
    }
    json.field("manifestEdit", inspection.evidence.manifest?.lastEditNumber)
    if let isClosed { json.field("isClosed", isClosed) }
  }

  // MARK: Text output

  func text(on terminal: Terminal) -> [String] {
    let lines = lines
    let indent = (lines.map(\.name.count).max() ?? 0) + 2
    return lines.flatMap {
      terminal.labeled($0.name.padded(indent), $0.value, style: $0.tone, labelStyle: .heading)
    } + usageBar(on: terminal)
  }

  private struct Line {
    var name: String
    var value: String
    var tone = TextStyle.plain
  }

  private var lines: [Line] {
    let group = log.manifest?.group.description
    var lines = [
      Line(
        name: "log",
        value: TextFormat.escaped(inspection.path)
          + (inspection.isDetached ? " (single segment)" : "")),
      Line(name: "group", value: group.map { $0 + sourceSuffix } ?? "unknown (manifest lost)"),
    ]
    if inspection.diagnosis.isUninitialized {
      return [lines[0], Line(name: "entries", value: "none (the node has no log)"), verdictLine]
    }
    if !inspection.isDetached { lines += directoryLines }
    lines += [
      Line(name: "entries", value: entriesLine),
      Line(name: "terms", value: termsLine),
      Line(name: "segments", value: segmentsLine),
      Line(name: "disk", value: diskLine),
      Line(
        name: "repacking",
        value: "\(TextFormat.count(repackedCount, "segment", "segments")) repacked, "
          + "\(TextFormat.bytes(paddingBytes)) of padding left"),
      Line(name: "checked", value: checkedLine),
      verdictLine,
    ]
    return lines
  }

  private var sourceSuffix: String { isReconstructed ? ", from segment headers" : "" }

  private var directoryLines: [Line] {
    let manifest = inspection.manifest
    let boot = manifest?.boots.last.map { "number \($0.counter) (\(Hex.string($0.random)))" }
    let copies = inspection.evidence.manifests.count { $0.scan != nil }
    let edit = inspection.evidence.manifest.map {
      "edit \($0.lastEditNumber), \(copies == 2 ? "both copies" : "one copy only")"
    }
    let name = inspection.evidence.newestVote?.clusterName
    let nameLines = name.map { [Line(name: "cluster", value: "\($0)")] } ?? []
    return nameLines + [
      Line(name: "incarnation", value: manifest?.incarnation.description ?? "unknown"),
      Line(name: "last boot", value: boot ?? "none"),
      Line(name: "writer", value: writerLine),
      Line(name: "hard state", value: hardStateLine),
      Line(name: "manifest", value: edit ?? "lost"),
      Line(name: "watermark", value: inspection.watermarkSummary),
    ]
  }

  private var writerLine: String {
    switch isClosed {
    case nil: inspection.isLive ? "running" : "none"
    case true?: "none (clean shutdown)"
    case false?: "none (unclean shutdown)"
    }
  }

  private var hardStateLine: String {
    guard let vote = inspection.evidence.newestVote else {
      return "unknown (no readable vote file)"
    }
    let votedFor = vote.state.vote.map { "voted for \($0)" } ?? "no vote"
    return "term \(vote.state.term), \(votedFor), generation \(vote.generation)"
      + (vote.lossRecord == nil ? "" : ", loss record pending")
  }

  private var entriesLine: String {
    guard hasManifest else { return "unknown (manifest lost)" }
    guard entryCount > 0 else {
      return "none (next index \(max(lastIndex, firstIndex - 1) + 1))" + sourceSuffix
    }
    let isTrimmed = firstIndex > 1 && !inspection.isDetached && !isReconstructed
    let note = isTrimmed ? ", prefix trimmed" : ""
    return TextFormat.indices(firstIndex, lastIndex)
      + " (\(TextFormat.count(entryCount, "entry", "entries"))\(note))"
      + sourceSuffix + damageSuffix
  }

  /// Lists up to three ranges of corrupt or lost entries.
  private var damageSuffix: String {
    let ranges = assessment.findings
      .filter { $0.verdict.severity >= .corrupt && $0.verdict.severity < .refused }
      .compactMap(\.rangeDescription)
    let more = ranges.count > 3 ? ", and more" : ""
    return ranges.isEmpty
      ? "" : ", corrupt or lost: " + ranges.prefix(3).joined(separator: ", ") + more
  }

  private var termsLine: String {
    guard hasManifest else { return "unknown" }
    guard let first = terms.first, let last = terms.last else { return "none" }
    if terms.count == 1 { return "\(first.term)" }
    return "\(first.term) to \(last.term), in \(TextFormat.count(terms.count)) runs"
  }

  private var segmentsLine: String {
    let parts = stateCounts.filter { $0.1 > 0 }.map { "\(TextFormat.count($0.1)) \($0.0)" }
    return TextFormat.count(segments.count)
      + (parts.isEmpty ? "" : ": " + parts.joined(separator: ", "))
  }

  private var diskLine: String {
    let parts = diskUsage.filter { $0.1 > 0 }.map { "\($0.0) \(TextFormat.bytes($0.1))" }
    return TextFormat.bytes(diskUsage.reduce(0) { $0 + $1.1 })
      + (parts.isEmpty ? "" : ": " + parts.joined(separator: ", "))
  }

  private var verdictLine: Line {
    let status = assessment.status
    let tone = status == .clean && !isFullyChecked ? .plain : status.tone
    let live = inspection.isLive ? " (live)" : ""
    let count = assessment.findings.count
    var findings = count == 0 ? "" : ": " + TextFormat.count(count, "finding", "findings")
    if assessment.refusal != nil { findings += ", \(assessment.outcome)" }
    if status != .clean { findings += ", see `walinspect explain`" }
    let caveat = isFullyChecked ? "" : " (partial check)"
    return Line(
      name: "verdict", value: status.label + live + findings + caveat, tone: tone)
  }

  private var isFullyChecked: Bool { log.unscannedSegmentCount == 0 }

  /// Describes how much of the log was checked to reach the verdict.
  private var checkedLine: String {
    let unread = log.unscannedSegmentCount
    if unread == 0 { return "everything" }
    let rest = unread == segments.count ? "" : ", the rest in full"
    return TextFormat.count(unread, "segment", "segments")
      + " by header and footer only\(rest); run `walinspect verify` for a full check"
  }

  /// Returns one usage bar for the entire log, followed by an index ruler and a legend.
  private func usageBar(on terminal: Terminal) -> [String] {
    guard extentMap.bytes > 0 else { return [] }
    let width = terminal.width - 2
    let lines = [
      terminal.bar(extentMap.cells(width)),
      terminal.styled(ruler(width), .faint),
      terminal.legend(extentMap.extents.map(\.kind)),
    ]
    return [""] + lines.filter { !$0.isEmpty }.map { " " + $0 }
  }

  /// Returns the line of labels to print below the usage bar.
  ///
  /// Each label is the first index of a segment, placed at the column where that segment starts in
  /// the bar. A label is omitted if it does not fit or if its segment is empty.
  private func ruler(_ width: Int) -> String {
    var ruler = ""
    var bytes = 0
    for segment in segments {
      let label = "\(segment.firstIndex)"
      let cell = bytes * width / extentMap.bytes
      bytes += segment.extentMap.bytes
      let isCellFree = ruler.isEmpty || ruler.count < cell
      let isEmpty = segment.lastIndex < segment.firstIndex
      if isCellFree, !isEmpty, cell + label.count <= width { ruler = ruler.padded(cell) + label }
    }
    return ruler
  }
}
