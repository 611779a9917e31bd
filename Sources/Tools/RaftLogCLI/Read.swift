import ArgumentParser
import LogFormat
import LogIO
import LogRecovery
import RaftLogToolSupport

/// The `raftlog read` command.
///
/// Only entries with valid checksums are printed. If a requested entry cannot be read, the command
/// reports the problem on standard error or through the exit status.
struct Read: RaftlogCommand {
  static let configuration = CommandConfiguration(
    abstract: "Prints the payload of each entry on its own line.",
    discussion: """
      The command blocks no writer, so it can run while another process appends. It stops at the \
      first unreadable entry and reports the problem on standard error. It also fails if it cannot \
      prove that the printed entries are current.
      """)

  @OptionGroup var data: DataOptions
  @OptionGroup var range: RangeOptions

  @Option(
    help: .init(
      "Start at the first retained entry at or after this time, such as 2026-03-01T14:30:00Z.",
      valueName: "time"),
    transform: LogTime.parse)
  var since: LogTime?

  @Flag(help: "At the end of the log, wait for new entries.")
  var follow = false

  @Flag(
    help: "Print one JSON object per entry, with index, term, time, kind, crc and payload (base64)."
  )
  var json = false

  func validate() throws {
    if since != nil, range.from != nil {
      throw ValidationError("Specify either --from or --since.")
    }
  }

  func execute() throws -> ExitStatus {
    let directory = try open()
    let scan = try StableScan(directory, pause: { Pause.milliseconds(20) })
    let diagnosis = scan.diagnosis
    if diagnosis.isUninitialized {
      throw LogError(.noLog, "\(data.path): the directory contains no log")
    }
    if let incompatibility = scan.findings.first(where: { $0.verdict.severity == .refused }) {
      throw CommandFailure(
        .refused, "\(data.path): \(incompatibility); \(incompatibility.verdict.action)")
    }
    for finding in scan.findings where shouldReport(finding, isLive: scan.isLive) {
      let advice = finding.verdict.severity >= .corrupt ? advice : ""
      StandardError.line("raftlog: \(data.path): \(finding)\(advice)")
    }
    guard let view = LogView(scan) else {
      if let readError = scan.findings.first(where: { $0.verdict == .inputOutput }) {
        throw CommandFailure(.ioError, "\(data.path): \(readError); \(readError.verdict.action)")
      }
      throw CommandFailure(
        .lost,
        "\(data.path): the manifest is lost; run `walinspect salvage` to extract the readable "
          + "entries, or `walinspect repair` to rebuild the manifest")
    }
    try range.require(start: view.firstIndex, of: data.path)
    let first = since.map(view.startIndex) ?? range.from ?? view.firstIndex
    // A writer may delete the scanned files while the entries are printed.
    let doubts = Result { try scan.doubts(about: range.indices) }
    if follow { scan.closeRetainedFiles() }
    do {
      try follow ? tail(view, from: first, directory) : print(view, from: first, directory)
    } catch let error as LogError where error.code == .corrupt || error.code == .lost {
      // Errors from `LogTailer` already start with the directory path.
      let prefix = error.message.hasPrefix("\(directory.path): ") ? "" : "\(data.path): "
      let status: ExitStatus = error.code == .lost ? .lost : .corrupt
      throw CommandFailure(
        max(status, Self.exitStatus(scan.findings)),
        prefix + error.message + (error.message.hasSuffix(advice) ? "" : advice))
    }
    let status = Self.exitStatus(scan.findings)
    if let doubt = try doubts.get().first {
      throw CommandFailure(max(status, .corrupt), "\(data.path): \(doubt)\(advice)")
    }
    // Damage takes precedence, because it may be the reason that the log is too short.
    if !follow, status == .clean { try range.require(end: view.lastIndex, of: data.path) }
    return status
  }

  /// The suffix for messages about corrupt or lost data.
  private var advice: String { "; run `walinspect explain \(data.path)` for details" }

  /// Returns the exit status for the most severe finding that affects entries.
  private static func exitStatus(_ findings: [Finding]) -> ExitStatus {
    let relevant = findings.filter {
      $0.verdict != .voteLost && $0.file != DirectoryEvidence.FileNames.lock
    }
    let worst: Verdict.Severity? = relevant.map(\.severity).max()
    return switch worst {
    case .corrupt: .corrupt
    case .lost: .lost
    case .inputOutput: .ioError
    default: .clean
    }
  }

  // MARK: Scanning

  private func open() throws -> POSIXDirectory {
    do throws(StorageError) {
      return try POSIXDirectory(path: data.path)
    } catch {
      guard error.isNotFound else { throw error }
      throw LogError(.noLog, "\(data.path): no such directory")
    }
  }

  /// Returns whether to print a finding.
  ///
  /// Findings of severity `corrupt` or higher are always printed. Other findings are hidden while a
  /// writer is running (`isLive`), because writes in progress can cause them. Leftover files are
  /// not reported, because they are not part of the log.
  private func shouldReport(_ finding: Finding, isLive: Bool) -> Bool {
    finding.severity >= .corrupt || (!isLive && finding.verdict != .leftover)
  }

  // MARK: Printing

  /// Prints the requested entries that existed at the time of the scan.
  private func print(_ view: LogView, from first: LogIndex, _ directory: POSIXDirectory) throws {
    var output = Output.standard
    var (view, next, since) = (view, first, since)
    var last = range.to ?? .max
    let lastEntry = view.entry(at: view.lastIndex)
    while true {
      do {
        try view.replay(from: next, to: last) { entries in
          for entry in entries { try print(entry, since: &since, to: &output) }
          next = entries.last!.index + 1
          return true
        }
        return try output.flush()
      } catch let error as LogError {
        try output.flush()
        // Continue after a repack. A truncation would have replaced the last entry.
        guard error.storageError?.wasDeletedByWriter == true, let lastEntry,
          let current = try rescan(directory, containing: lastEntry), current.firstIndex <= next
        else { throw error }
        (view, last) = (current, min(last, lastEntry.index))
      }
    }
  }

  /// Tries several times, because the next repack can delete the entry's file right after a scan.
  private func rescan(_ directory: POSIXDirectory, containing entry: Entry) throws -> LogView? {
    for _ in 0..<5 {
      let view = LogView(try StableScan(directory, pause: { Pause.milliseconds(20) }))
      if let found = view?.entry(at: entry.index) { return found == entry ? view : nil }
    }
    return nil
  }

  private func tail(_ view: LogView, from first: LogIndex, _ directory: POSIXDirectory) throws {
    var output = Output.standard
    var (since, firstPrinted) = (since, LogIndex.max)
    let last = range.to ?? .max
    var poller = EntryPoller(
      directory, view: view, from: range.from, start: max(min(first, last), view.firstIndex),
      onWarning: { StandardError.line("raftlog: \($0)") })
    do {
      try poller.run(
        through: last, afterPoll: { try output.flush() },
        onEntries: { entries in
          for entry in entries where entry.index <= last {
            // A truncation can move the poller back to entries before `--since`.
            if entry.index <= firstPrinted { (since, firstPrinted) = (self.since, .max) }
            try print(entry, since: &since, to: &output)
            if since == nil { firstPrinted = min(firstPrinted, entry.index) }
          }
          return entries.last!.index < last
        })
    } catch let error as LogError {
      try output.flush()
      throw error
    }
    guard let missed = poller.firstMissedIndex else { return }
    throw LogError(.trimmed, "\(data.path): entry \(missed) was trimmed before it was printed")
  }

  /// Skips entries until one has reached `since`.
  private func print(_ entry: Entry, since: inout LogTime?, to output: inout Output)
    throws(OutputError)
  {
    if let since, entry.time < since { return }
    since = nil
    if json {
      try output.line(JSONWriter(format: "raftlog.entry/1", entry: entry))
    } else {
      try output.line(entry.payload)
    }
  }
}
