import LogFormat
import LogIO
import LogStorage
import RaftLogToolSupport

/// Measures how the time to open a log depends on its size, after a clean close and after a kill.
///
/// Each round opens a full-size log and a log of one tenth the size. Both are entirely in the page
/// cache and have the same tail, so they differ only in the amount of older data.
struct OpenBenchmark {
  let workspace: Workspace
  let options: LogOptions
  let rounds: Int
  let bytes: Int

  /// The payload bytes to append to a newly opened log to create its tail.
  ///
  /// A newly opened log starts with small segments. This amount fills those and about three
  /// quarters of a full-size active segment, which is close to the worst case for recovery.
  private var tailBytes: Int { options.engine.segmentBytes / 8 * 9 }

  func run(_ report: inout Report) throws {
    try report.beginTable(OpenResult.columns)
    let table = report
    try measure(table) { try table.row($0) }
  }

  /// Runs all rounds, then passes each result to `onResult`.
  func measure(_ report: Report, _ onResult: (OpenResult) throws -> Void) throws {
    let before = workspace.hostCounters
    var small = try makeTrial(of: bytes / 10, in: "tenth", report)
    var large = try makeTrial(of: bytes, in: "whole", report)
    for round in 1...rounds {
      report.progress("open: round \(round) of \(rounds)")
      try small.run()
      try large.run()
    }
    for name in ["tenth", "whole"] { workspace.discard(name) }
    large.clean.compare(with: small.clean)
    large.killed.compare(with: small.killed)
    let load = workspace.hostCounters.backgroundLoad(since: before)
    for var result in [small.clean, small.killed, large.clean, large.killed] {
      result.backgroundLoad = load
      try onResult(result)
    }
  }

  /// Creates a log with `bytes` of payload and returns a trial for it.
  private func makeTrial(of bytes: Int, in name: String, _ report: Report) throws -> OpenTrial {
    let (path, filler) = (workspace.freshPath(name), LogFiller())
    try filler.build(path, options: options, bytes: bytes) {
      report.progress(
        "open: writing \(TextFormat.bytes(bytes)), \(ReportFormat.percentage($0, of: bytes))")
    }
    return OpenTrial(
      path: path, options: options, filler: filler, tailBytes: tailBytes,
      entriesMax: LogIndex(bytes / (1 << 10)))
  }
}

/// Repeatedly opens one log and records the times.
private struct OpenTrial {
  let path: String
  let options: LogOptions
  let filler: LogFiller
  let tailBytes: Int
  /// The number of entries to retain. Compacting older entries keeps the log's size constant.
  let entriesMax: LogIndex
  var clean = OpenResult(shutdown: .close)
  var killed = OpenResult(shutdown: .kill)

  init(
    path: String, options: LogOptions, filler: LogFiller, tailBytes: Int, entriesMax: LogIndex
  ) {
    self.path = path
    self.options = options
    self.filler = filler
    self.tailBytes = tailBytes
    self.entriesMax = entriesMax
  }

  mutating func run() throws {
    try appendAndCompact()
    try close(try open(&clean))
    try simulateKill()
    try close(try open(&killed))
  }

  /// Appends a new tail, compacts the oldest entries and closes the log cleanly.
  private func appendAndCompact() throws {
    let log = try SegmentedLog.open(path, options: options)
    try filler.fill(log, bytes: tailBytes)
    let last = log.durableIndex
    if last > entriesMax, last - entriesMax >= log.firstIndex {
      try blocking { try await log.trim(before: last - entriesMax + 1) }
    }
    try close(log)
  }

  /// Appends a new tail and releases the log without closing it.
  ///
  /// The log's threads stop without recording a clean close. As after `kill -9`, the written data
  /// remains in the page cache.
  private func simulateKill() throws {
    let log = try SegmentedLog.open(path, options: options)
    try filler.fill(log, bytes: tailBytes)
  }

  private func open(_ result: inout OpenResult) throws -> SegmentedLog {
    let probe = try ReadProbe(files: path)
    try probe.readWarm()
    let start = Clock.nanoseconds
    let log = try SegmentedLog.open(path, options: options)
    result.openTimes.append(Double(Clock.nanoseconds - start))
    result.fileBytes = max(result.fileBytes, probe.bytes)
    result.segments = max(result.segments, log.status.segmentCount)
    return log
  }

  private func close(_ log: SegmentedLog) throws {
    try blocking { try await log.close() }
  }
}

/// The open times for one log size and one kind of shutdown.
struct OpenResult {
  enum Shutdown: String {
    case close, kill
  }

  let shutdown: Shutdown
  /// The open time of each round, in nanoseconds.
  var openTimes: [Double] = []
  var fileBytes = 0
  var segments = 0
  /// The open time divided by that of the small log, for each round. Empty for the small log.
  private(set) var ratios: [Double] = []
  var backgroundLoad = BackgroundLoad()

  var nanoseconds: Double { Statistics.median(openTimes) }
  var ratio: Double? { ratios.isEmpty ? nil : Statistics.median(ratios) }

  mutating func compare(with small: OpenResult) {
    ratios = zip(openTimes, small.openTimes).map { $0 / max($1, 1) }
  }
}

extension OpenResult: Reportable {
  static let columns = [
    Column("open", 24, .left), Column("segments", 9), Column("ms", 8), Column("min-max", 14),
    Column("vs. 1/10", 11),
  ]

  var cells: [String] {
    [
      "after \(shutdown), \(TextFormat.bytes(fileBytes))", "\(segments)",
      TextFormat.decimal(nanoseconds / 1e6, 1),
      ReportFormat.range(openTimes.map { $0 / 1e6 }, 1),
      ratio.map { TextFormat.decimal($0, 2) } ?? "",
    ]
  }

  func write(to line: inout JSONWriter) {
    line.field("part", "open")
    line.field("scenario", "after \(shutdown)")
    line.field("file_bytes", fileBytes)
    line.field("segments", segments)
    line.field("open_ns", nanoseconds, places: 0)
    line.field("opens_ns", openTimes, places: 0)
    line.field("ratio_to_tenth", ratio, places: 4)
    line.field("ratios_to_tenth", ratios, places: 4)
    line.field(backgroundLoad)
  }
}
