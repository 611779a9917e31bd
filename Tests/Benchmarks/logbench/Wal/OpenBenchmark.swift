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

  /// Returns the results of the small log, followed by those of the full-size log.
  func measure() throws -> [OpenResult] {
    var small = try OpenTrial(workspace.freshPath("tenth"), options: options, bytes: bytes / 10)
    var large = try OpenTrial(workspace.freshPath("whole"), options: options, bytes: bytes)
    try ProgressLine.rounds(rounds, of: "open") {
      try small.run()
      try large.run()
    }
    for name in ["tenth", "whole"] { workspace.discard(name) }
    large.clean.compare(with: small.clean)
    large.killed.compare(with: small.killed)
    return [small.clean, small.killed, large.clean, large.killed]
  }
}

/// Repeatedly opens one log and records the times.
private struct OpenTrial {
  let path: String
  let options: LogOptions
  let filler = LogFiller()
  /// The number of entries to retain. Compacting older entries keeps the log's size constant.
  let entriesMax: LogIndex
  var clean = OpenResult(shutdown: .close)
  var killed = OpenResult(shutdown: .kill)

  /// The payload bytes to append to a newly opened log to create its tail.
  ///
  /// A newly opened log starts with small segments. This amount fills those and about three
  /// quarters of a full-size active segment, which is close to the worst case for recovery.
  private var tailBytes: Int { options.engine.segmentBytes / 8 * 9 }

  /// Creates a log with `bytes` of payload.
  init(_ path: String, options: LogOptions, bytes: Int) throws {
    self.path = path
    self.options = options
    entriesMax = LogIndex(bytes / (1 << 10))
    try filler.build(path, options: options, bytes: bytes)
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
    result.milliseconds.append(Double(Clock.nanoseconds - start) / 1e6)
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
  /// The open time of each round.
  var milliseconds: [Double] = []
  var fileBytes = 0
  var segments = 0
  /// The open time divided by that of the small log, for each round. Empty for the small log.
  private(set) var ratios: [Double] = []

  mutating func compare(with small: OpenResult) {
    ratios = milliseconds.ratios(to: small.milliseconds)
  }

  var cells: [Cell] {
    [
      .label(
        "open", "after \(shutdown)", width: 12,
        json: ["part": "open", "scenario": "after \(shutdown)"]),
      .number("MB", Double(fileBytes) / 1e6, key: "megabytes"),
      .count("segments", segments),
      .number("ms", milliseconds.median, places: 1, key: "median_ms"),
      .range(milliseconds, places: 1, key: "times_ms"),
    ] + Cell.ratio(ratios, title: "vs. 1/10")
  }
}
