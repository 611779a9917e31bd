import ArgumentParser
import LogArchive
import LogBuffers
import LogFormat
import LogIO
import LogRecovery
import RaftLogToolSupport

/// The `walinspect dump` command.
struct Dump: InspectCommand {
  static let format = "walinspect.dump/1"
  static let configuration = CommandConfiguration(
    abstract: "Prints every frame and entry in the segment files.",
    discussion: """
      The output includes trimmed and truncated entries that are still on disk. They are labeled \
      "trimmed" or "not in the log", or "possibly replaced" if damage leaves that open. Redis \
      commands and configuration entries are decoded.

      Exit status: 0 all requested entries are intact and current; 2 some are not, or may not be.
      """)

  @OptionGroup var options: CommonOptions
  @OptionGroup var range: RangeOptions
  @OptionGroup var keys: KeyFilter

  @Flag(help: "Print entire payloads, as decoded or escaped text, or as base64 with --json.")
  var payload = false

  @OptionGroup var history: HistoryOption

  func inspect(_ report: Report) throws -> ExitStatus {
    let printer = EntryPrinter(report: report, keys: keys, withPayload: payload)
    if let archive = try ArchiveInspection(options)?.archive {
      return try dump(archive, with: printer)
    }
    guard history.value == nil else {
      throw CommandFailure(.usage, "--history needs an archive, and \(options.path) is not one")
    }
    let original = try Inspection(options.path)
    let inspection = try original.requireReadable()
    let doubts = try original.doubts(about: range.indices)
    var currentCount: UInt64 = 0
    let progress = ProgressLine("dumping")
    var done = 0
    let total = inspection.segments.reduce(0) { $0 + ($1.fileBytes ?? 0) }
    for segment in inspection.segments where mayOverlapRange(segment) {
      var frames = SegmentPrinter(
        segment, in: inspection, range: range, doubts: doubts, entries: printer)
      // If the dump goes to a terminal, the output itself shows the progress.
      try frames.print { offset in
        if !Terminal.output.isTerminal { progress.show(done + offset, of: total) }
      }
      done += segment.fileBytes ?? 0
      currentCount += frames.currentCount
    }
    try report.flush()
    let first = max(range.indices.lowerBound, inspection.firstIndex)
    let view = try inspection.view()
    let last = min(range.indices.upperBound, view.endsInDamage ? .max : view.lastIndex)
    let isComplete = first > last || currentCount > last - first
    if !isComplete, doubts.isEmpty {
      Output.printDiagnostic(
        "some requested entries are unreadable; run `walinspect explain \(options.path)`")
    }
    let status = doubts.report(isComplete: isComplete)
    if status == .clean {
      try range.require(start: inspection.firstIndex, of: options.path)
      try range.require(end: view.lastIndex, of: options.path)
    }
    return status
  }

  /// Prints the archived entries. Reports damaged objects and gaps, and continues after them.
  private func dump(_ archive: Archive, with printer: EntryPrinter) throws -> ExitStatus {
    let catalog = try archive.catalog(history.value)
    let progress = ProgressLine("dumping")
    var status = ExitStatus.clean
    for archived in catalog.archivedEntries(from: range.indices.lowerBound) {
      var next = archived.lowerBound
      let last = min(archived.upperBound, range.indices.upperBound)
      while next <= last {
        do {
          try archive.read(next...last, in: catalog) { entries in
            for entry in entries { try printer.print(entry) }
            if !Terminal.output.isTerminal { progress.show("entry \(entries[0].index)") }
            return true
          }
          break
        } catch let error as ArchiveError {
          guard let object = error.object else { throw error }
          try printer.report.flush()
          Output.printDiagnostic(error.message)
          (status, next) = (
            max(status, ExitStatus(error.code)), catalog.indices(of: object).upperBound
          )
        }
      }
    }
    try printer.report.flush()
    let end = catalog.lastIndex + 1
    let first = catalog.objects.lazy.filter { $0.kind == .entries }.map(\.indices.lowerBound).min()
    for gap in catalog.missingEntries(in: min(first ?? end, end)..<end)
    where gap.overlaps(range.indices) {
      status = max(status, .corrupt)
      Output.printDiagnostic("the archive is missing \(RangeFormat.entries(ClosedRange(gap)))")
    }
    if status == .clean {
      let archived = catalog.archivedEntries(from: 1)
      if keys.isActive, !range.isLimited, archived.first?.lowerBound != 1 {
        Output.printDiagnostic(
          "warning: the first entries are only in a snapshot, which was not searched; restore the "
            + "archive to read their keys")
      }
      let run = archived.first { $0.upperBound >= range.indices.lowerBound }
      try range.require(start: run?.lowerBound ?? catalog.lastIndex + 1, of: options.path)
      try range.require(end: archived.last?.upperBound ?? 0, of: options.path)
    }
    return status
  }

  /// Returns whether the segment may contain entries in the requested range.
  private func mayOverlapRange(_ segment: SegmentEvidence) -> Bool {
    let indices = range.indices
    if segment.record.firstIndex > indices.upperBound { return false }
    // Do not skip an unsealed segment based on the end that the manifest records. Its file can
    // contain more frames after that end, and the dump includes them.
    guard segment.record.seal != nil, let end = segment.record.end else { return true }
    return !range.isLimited || end.index >= indices.lowerBound
  }
}

/// Prints one segment.
private struct SegmentPrinter {
  private let segment: SegmentEvidence
  private let inspection: Inspection
  private let name: String
  private let range: RangeOptions
  private let doubts: [Doubt]
  private let entries: EntryPrinter
  /// The batches in this file that are part of the log, keyed by offset.
  private var logBatches: [Int: BatchLocation] = [:]
  /// The batches that a scan lists if the segment has no index, keyed by offset. A lost frame may
  /// have replaced those that are not in `logBatches`.
  private var scannedBatches: [Int: BatchLocation] = [:]
  /// The ordinal that the next frame should have.
  private var expectedOrdinal: UInt32 = 1
  /// The checksum of the previous frame, or of the segment header before the first frame is read.
  /// The next frame should store this value in its `previousChecksum` field.
  private var previousChecksum: UInt32
  /// The number of requested entries that were intact and certainly part of the log.
  private(set) var currentCount: UInt64 = 0

  init(
    _ segment: SegmentEvidence, in inspection: Inspection, range: RangeOptions,
    doubts: [Doubt], entries: EntryPrinter
  ) {
    self.segment = segment
    self.inspection = inspection
    self.range = range
    self.doubts = doubts
    self.entries = entries
    name = inspection.fileName(segment.record)
    previousChecksum = segment.record.headerChecksum
  }

  mutating func print(progress: (Int) -> Void) throws {
    guard let manifest = inspection.manifest else { return }
    guard segment.fileBytes != nil, !segment.isUnopenable,
      segment.header == .valid || segment.header == .corrupt
    else {
      return try printUnreadable()
    }
    let header = segment.record.header(group: manifest.group)
    let file = try inspection.directory.open(segment.record.fileName, .read)
    let batches = try inspection.batches(of: segment, in: file, header: header)
    logBatches = Dictionary(batches.map { ($0.offset, $0) }, uniquingKeysWith: { $1 })
    if segment.scan == nil, segment.footer == nil, !inspection.diagnosis.evidence.isClusterMember {
      let index = try SegmentIndex.load(
        segment.record, header: header, from: file, keepsUnproven: true)
      for batch in index.batches { scannedBatches[batch.offset] = batch }
    }
    try print(header)
    var regions = try RegionIterator(file, header: header)
    // A running writer may have added frames since the scan, which determined their status.
    let isGrowing =
      inspection.isLive && segment.record.end == nil
      && !inspection.findings.contains { $0.file == name && $0.verdict.preventsOpen }
    let end = isGrowing ? segment.scan?.end.offset ?? .max : .max
    while let region = try regions.next() {
      switch region {
      case .frame(_, _, end...): return
      case .corrupt(let byteRange) where byteRange.lowerBound >= end: return
      case .frame(let frame, let body, let offset):
        try print(frame, body, at: offset)
        progress(offset)
      case .footer(let byteRange): try print("footer", byteRange)
      case .corrupt(let byteRange): try print("corrupt", byteRange)
      case .zeros(let byteRange): try print("zeros", byteRange)
      }
    }
  }

  // MARK: Regions

  /// Prints the record for the region at `offset`.
  private func add(
    _ type: String, at offset: Int, fields: (inout JSONWriter) -> Void, text: () -> String
  ) throws {
    try entries.report.add(type) { json in
      json.field("file", name)
      json.field("offset", offset)
      fields(&json)
    } text: {
      [text()]
    }
  }

  private func printUnreadable() throws {
    let openError = segment.isUnopenable ? segment.failure.map { "\($0)" } : nil
    let detail =
      openError ?? (segment.fileBytes == nil ? "the file is missing" : segment.headerDetail)
    try add("unreadable", at: 0) { json in
      json.indices(segment.record.firstIndex, segment.record.end?.index)
      json.field("detail", detail)
    } text: {
      "\(TextFormat.escaped(name)): \(TextFormat.escaped(detail))"
    }
  }

  private func print(_ header: SegmentHeader) throws {
    try add("header", at: 0) { json in
      json.field("group", header.group.description)
      json.field("uid", header.uid.description)
      json.field("purpose", "\(header.purpose)")
      json.field("sequence", header.sequence)
      json.field("firstIndex", header.firstIndex)
      json.field("previousTerm", header.previousTerm)
      json.checksum("crc", header.checksum)
      json.field("isValid", segment.header == .valid)
    } text: {
      let state = segment.header == .valid ? "" : "; corrupt header: \(segment.headerDetail)"
      return Terminal.output.styled(TextFormat.escaped(name), .heading)
        + ": first index \(header.firstIndex), previous term \(header.previousTerm), "
        + "origin \(header.purpose.name), uid \(header.uid), group \(header.group), "
        + "crc \(Hex.string(header.checksum))\(state)"
    }
  }

  /// Prints the type, offset and size of a region that is not a frame. Prints nothing if the dump
  /// is limited to an index range, except that a search for keys always reports corrupt regions.
  private func print(_ type: String, _ byteRange: Range<Int>) throws {
    guard entries.keys.isActive ? type == "corrupt" : !range.isLimited else { return }
    try add(type, at: byteRange.lowerBound) { json in
      json.field("bytes", byteRange.count)
    } text: {
      let tone: TextStyle = type == "corrupt" ? .bad : .faint
      return "byte \(byteRange.lowerBound), " + Terminal.output.styled(type, tone)
        + ": \(TextFormat.count(byteRange.count, "byte", "bytes"))"
    }
  }

  private mutating func print(_ frame: Frame, _ body: FrameBody, at offset: Int) throws {
    let isInOrder = frame.ordinal == expectedOrdinal && frame.previousChecksum == previousChecksum
    expectedOrdinal = frame.ordinal &+ 1
    previousChecksum = frame.checksum
    let (header, error) = (body.header, body.error)
    if range.isLimited {
      guard let header, header.indices.overlaps(range.indices) else { return }
    }
    if !entries.keys.isActive || error != nil {
      try print(frame, header, at: offset, isInOrder, error)
    }
    if let batch = body.batch { try print(batch, of: frame, isCorrupt: error != nil, at: offset) }
  }

  private func print(
    _ frame: Frame, _ header: BatchHeader?, at offset: Int, _ isInOrder: Bool, _ error: FormatError?
  ) throws {
    try add("frame", at: offset) { json in
      json.field("bytes", frame.extent)
      json.field("ordinal", frame.ordinal)
      json.field("kind", frame.kind.name)
      json.field("durableOrdinal", frame.durableOrdinal)
      json.field("manifestEdit", frame.manifestEdit)
      json.field("truncateAfter", frame.truncateAfter)
      json.field("skip", frame.skip)
      json.checksum("crc", frame.checksum)
      json.field("isInOrder", isInOrder)
      json.field("error", error?.message)
      if let header {
        json.indices(header.firstIndex, header.lastIndex)
        json.field("codec", "\(header.codec)")
        json.field("storedBytes", header.storedBytes)
        json.field("rawBytes", header.rawBytes)
        json.checksum("batchCrc", header.checksum)
      }
    } text: {
      var line = "byte \(offset), frame \(frame.ordinal): \(frame.kind.name)"
      if let header {
        line +=
          ", \(RangeFormat.entries(header.indices)), codec \(header.codec), "
          + "\(TextFormat.count(header.storedBytes, "byte", "bytes")) stored, "
          + "\(TextFormat.count(header.rawBytes)) uncompressed"
      }
      line += ", durable through frame \(frame.durableOrdinal), manifest edit \(frame.manifestEdit)"
      if let truncation = frame.truncateAfter { line += ", truncates after entry \(truncation)" }
      if frame.skip > 0 { line += ", skips \(TextFormat.count(frame.skip, "entry", "entries"))" }
      line += ", crc \(Hex.string(frame.checksum))"
      let terminal = Terminal.output
      if !isInOrder { line += terminal.styled(", not chained to the previous frame", .warning) }
      if let error { line += terminal.styled(", corrupt: \(error.message)", .bad) }
      return line
    }
  }

  // MARK: Entries

  private mutating func print(_ batch: Batch, of frame: Frame, isCorrupt: Bool, at offset: Int)
    throws
  {
    var payloads: [LogIndex: Bytes] = [:]
    if !isCorrupt, let decoded = try? batch.entries() {
      for entry in decoded { payloads[entry.index] = entry.payload }
    }
    // A misdirected write can put another frame of the segment at a batch's offset.
    func find(in batches: [Int: BatchLocation]) -> BatchLocation? {
      batches[offset]?.ordinal == frame.ordinal ? batches[offset] : nil
    }
    let location = find(in: logBatches)
    let unproven = location == nil ? find(in: scannedBatches) : nil
    for (index, row) in zip(batch.header.indices, try batch.rows())
    where range.indices.contains(index) {
      var status = entryStatus(of: index, location)
      if entryStatus(of: index, unproven) == .live { status = .unproven }
      if isCorrupt, location == nil || status == .live { status = .corrupt }
      if status == .live, doubts.contains(where: { $0.entries.contains(index) }) {
        status = .unproven
      }
      if status == .live { currentCount += 1 }
      try entries.print(row, index, status, payloads[index])
    }
  }

  private func entryStatus(of index: LogIndex, _ location: BatchLocation?) -> EntryStatus {
    guard let location, index >= location.firstIndex, index <= location.lastIndex,
      index <= segment.record.end?.index ?? .max
    else { return .dropped }
    return index < inspection.firstIndex ? .trimmed : .live
  }
}

/// Prints entries with their decoded contents.
private struct EntryPrinter {
  /// Without `--payload`, text output truncates each argument to this many bytes.
  private static let argumentBytesMax = 64

  let report: Report
  let keys: KeyFilter
  let withPayload: Bool

  func print(_ entry: Entry) throws {
    try print(BatchRow(entry), entry.index, .live, entry.payload)
  }

  func print(_ row: BatchRow, _ index: LogIndex, _ status: EntryStatus, _ payload: Bytes?) throws {
    let contents = payload.map { DecodedPayload($0, kind: row.kind) } ?? .undecodable
    guard let decoded = keys.apply(to: contents) else { return }
    try report.add("entry") { json in
      json.field("index", index)
      row.write(to: &json)
      json.field("status", status.rawValue)
      decoded.write(to: &json)
      if withPayload {
        if let payload {
          json.base64("payload", payload)
        } else {
          json.field("payload", String?.none)
        }
      }
    } text: {
      var line =
        "  entry \(index): term \(row.term), \(row.time), kind \(row.kind), "
        + "\(TextFormat.count(row.length, "byte", "bytes")), crc \(Hex.string(row.checksum))"
      if status != .live { line += Terminal.output.styled(", \(status.label)", .warning) }
      if let text = decoded.text(argumentBytesMax: withPayload ? .max : Self.argumentBytesMax) {
        line += text
      } else if withPayload {
        line += payload.map { " \"\(TextFormat.escaped($0))\"" } ?? ", payload not readable"
      } else if keys.isActive {
        line += ", keys unknown"
      }
      return [line]
    }
  }
}

/// Whether a stored entry is still part of the log. The raw value appears in JSON.
private enum EntryStatus: String {
  case live
  case trimmed = "compacted"
  case dropped, unproven, corrupt

  var label: String {
    switch self {
    case .live: "in the log"
    case .trimmed: "trimmed"
    case .dropped: "not in the log"
    case .unproven: "possibly replaced"
    case .corrupt: "corrupt"
    }
  }
}

extension SegmentPurpose {
  fileprivate var name: String { self == .copyForward ? "copy-forward" : "\(self)" }
}

extension FrameKind {
  fileprivate var name: String {
    switch self {
    case .batch: "batch"
    case .marker: "marker"
    case .truncation: "truncation"
    default: "kind-\(rawValue)"
    }
  }
}
