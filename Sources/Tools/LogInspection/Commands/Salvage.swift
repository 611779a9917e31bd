import ArgumentParser
import LogFormat
import LogIO
import LogRecovery
import LogStorage
import RaftLogToolSupport
import SystemPackage

/// The `walinspect salvage` command.
///
/// Every exported entry has passed its checksum, and none is known to have been replaced. Every
/// range known to be missing is reported.
struct Salvage: InspectCommand {
  static let format = "walinspect.salvage/1"
  static let configuration = CommandConfiguration(
    abstract: "Exports all readable entries, skipping damage, and reports the gaps.",
    discussion: """
      Writes one raw payload per line, or one JSON object per entry with --json. Gaps are reported \
      on standard error. Entries in a corrupt batch are exported if they pass their own checksums, \
      unless the batch is compressed or its entry table is corrupt.

      If the manifest is lost or outdated, segments are ordered by their headers.

      Exit status: 0 the export is exactly the log; 2 there are gaps, or entries may be stale or \
      missing, which is always so for a single segment file or without a manifest.
      """)

  @OptionGroup var options: CommonOptions

  @Option(
    help: "The output file, which must not exist, or - for standard output.", completion: .directory
  )
  var to: String

  func validate() throws {
    if to.isEmpty {
      throw ValidationError("--to is empty; specify a file, or - for standard output.")
    }
  }

  func inspect(_ report: Report) throws -> ExitStatus {
    var original = try Inspection(options.path)
    // The gap must be that of the scan which is exported.
    var gap: SnapshotGap?
    if original.isNode {
      gap = try SnapshotGap(in: original.scan) {
        original = try Inspection(options.path)
        return original.scan
      }
    }
    var salvager = Salvager(original)
    let log = try Self.readableLog(original, hasSegments: salvager.hasSegments)
    let target = try Self.openOutput(to)
    var salvaged = Output(target, name: to == "-" ? "standard output" : to)
    var tally: Tally
    do {
      tally = try salvage(original, log, &salvager, to: &salvaged)
      try salvaged.flush()
    } catch let error as OutputError where to != "-" {
      throw CommandFailure(
        .ioError,
        "\(error); delete \(to), then free disk space or choose another location and retry")
    }
    if to != "-" { try Self.finish(target, name: to) }
    // Also report losses that did not show up as gaps during the read.
    let losses = try Self.lostWithSnapshot(original) + Self.losses(in: gap) + original.knownLosses()
    tally.report(
      Loss.remainder(of: losses, subtracting: tally.written.map { Loss($0) } + tally.missing))
    var doubts = try original.doubts()
    if doubts.isEmpty, let reason = gap?.failure?.message {
      doubts = [Doubt(Loss(first: 1), because: reason)]
    }
    let status = doubts.report(isComplete: tally.missing.isEmpty)
    if tally.mayMixHistories {
      throw CommandFailure(
        .corrupt,
        "\(original.path): a writer may have replaced entries during the export; stop it and retry")
    }
    let written = TextFormat.count(tally.entryCount, "entry", "entries")
    Output.printDiagnostic("\(written) written, \(tally.summary(isCertain: doubts.isEmpty))")
    return status
  }

  /// Returns the trimmed entries of a standalone log that no valid snapshot covers, and says why.
  private static func lostWithSnapshot(_ log: Inspection) throws -> [Loss] {
    guard !log.isDetached, !log.isNode, log.firstIndex > 1, let manifest = log.manifest else {
      return []
    }
    do throws(LogError) {
      _ = try StandaloneSnapshots.select(for: manifest, in: log.directory)
      let missing = try StandaloneSnapshots.missingSnapshot(for: manifest, in: log.directory)
      guard let missing else { return [] }
      Output.printDiagnostic("\(missing)")
    } catch {
      Output.printDiagnostic(error.message)
    }
    return [Loss(1...log.firstIndex - 1)]
  }

  /// Returns the entries of a member's gap, and says why they are missing.
  private static func losses(in gap: SnapshotGap?) -> [Loss] {
    guard let gap else { return [] }
    if let note = gap.note { Output.printDiagnostic(note.line) }
    return gap.findings.compactMap { finding in
      guard let first = finding.firstIndex else { return nil }
      Output.printDiagnostic("\(finding); `walinspect dump` shows any that are still on disk")
      return Loss(first: first, last: finding.lastIndex)
    } + [gap.unreceived].compactMap(\.self)
  }

  /// Tracks the exported entries and the ranges reported as missing.
  private struct Tally {
    var entryCount: UInt64 = 0
    var mayMixHistories = false
    /// The exported ranges in index order, with adjacent ranges merged.
    private(set) var written: [ClosedRange<LogIndex>] = []
    private(set) var missing: [Loss] = []

    mutating func add(_ range: ClosedRange<LogIndex>) {
      entryCount += range.upperBound - range.lowerBound + 1
      if let last = written.last, range.lowerBound == last.upperBound + 1 {
        written[written.count - 1] = last.lowerBound...range.upperBound
      } else {
        written.append(range)
      }
    }

    /// Records `losses` as missing and prints them to standard error.
    mutating func report(_ losses: [Loss]) {
      guard !losses.isEmpty else { return }
      missing += losses
      Output.printDiagnostic("missing: " + losses.map(\.description).joined(separator: ", "))
    }

    /// Summarizes the gaps for the final status line.
    func summary(isCertain: Bool) -> String {
      if !missing.isEmpty { return TextFormat.count(missing.count, "gap", "gaps") }
      return isCertain ? "nothing is missing" : "no gaps, but entries may be stale or missing"
    }
  }

  /// Returns the log as the other commands see it. Returns `nil` if they cannot read it, although it
  /// `hasSegments`, or if they read it through an outdated manifest.
  private static func readableLog(_ original: Inspection, hasSegments: Bool) throws
    -> (inspection: Inspection, view: LogView)?
  {
    do {
      let inspection = try original.requireReadable()
      guard inspection.isReconstructed || original.diagnosis.isManifestCurrent else {
        Output.printDiagnostic(
          "\(original.path): the manifest is outdated; also reading the segments that it omits")
        return nil
      }
      return (inspection, try inspection.view())
    } catch let failure as CommandFailure where hasSegments && failure.status != .refused {
      Output.printDiagnostic(failure.message)
      return nil
    }
  }

  private func salvage(
    _ original: Inspection, _ log: (inspection: Inspection, view: LogView)?,
    _ salvager: inout Salvager, to output: inout Output
  ) throws -> Tally {
    let progress = ProgressLine("salvaging")
    let start = log?.view.firstIndex ?? original.manifest?.firstIndex ?? salvager.firstIndex
    var tally = Tally()
    var next = min(start, salvager.firstIndex)
    var gaps: [Loss] = []
    func write(_ entries: [Entry]) throws {
      for entry in entries {
        if entry.index > next { gaps.append(Loss(next...entry.index - 1)) }
        try print(entry, to: &output)
        tally.add(entry.index...entry.index)
        next = entry.index + 1
      }
      if let view = log?.view {
        progress.show(Int(clamping: next &- start), of: Int(clamping: view.lastIndex &- start))
      }
    }
    func hasWriter() throws -> Bool {
      try original.isLive
        || !original.isDetached
          && (original.directory.isLocked()
            || StableScan.hasChanged(original.diagnosis.evidence, original.directory))
    }
    /// Exports the salvageable entries through `limit`. The others are missing if they are known to
    /// have existed, which they are through `end`, or from `next` onward if `end` is `nil`.
    func salvageGap(through limit: LogIndex, end: LogIndex?) throws {
      let first = next
      if next <= limit { try salvager.read(next...limit, into: write) }
      // Unlike the view, the salvager reads whatever the files hold now.
      if next > first, try hasWriter() { tally.mayMixHistories = true }
      if next <= end ?? .max { gaps.append(Loss(first: next, last: end)) }
      if let end { next = max(next, end + 1) }
      if !gaps.isEmpty { progress.clear() }
      tally.report(gaps)
      gaps = []
    }

    // The entries after the last readable one are unknown unless all segments could be examined.
    let isExamined =
      original.manifest != nil && original.diagnosis.isManifestCurrent
      && original.findings.allSatisfy { $0.failure == nil }
    var end: LogIndex? = isExamined ? 0 : nil
    if let (inspection, view) = log {
      try view.read(
        onDamage: { damage in
          progress.clear()
          Output.printDiagnostic(damage.message)
        },
        into: { entries, _ in
          // A synthesized manifest serves only to describe the damage.
          guard !inspection.isReconstructed else { return true }
          let previous = entries[0].index - 1
          if next <= previous { try salvageGap(through: previous, end: previous) }
          try write(entries)
          return true
        })
      progress.clear()
      let tail = Self.damagedTail(inspection, from: view.lastIndex + 1)
      end = if let tail { tail.last } else { view.lastIndex }
    }
    // A running writer may have appended more entries, which are not part of this export.
    try salvageGap(through: hasWriter() ? end ?? .max : .max, end: end)
    progress.clear()
    return tally
  }

  /// Returns the range of damaged entries at the end of the last segment, from `index` onward, or
  /// `nil` if there are none.
  ///
  /// The damage is either an ambiguous tail or corruption with no known end. An ambiguous tail is
  /// also reported on standard error.
  private static func damagedTail(_ inspection: Inspection, from index: LogIndex) -> Loss? {
    guard let name = inspection.segments.last?.record.fileName else { return nil }
    for finding in inspection.diagnosis.findings where finding.file == name {
      guard let first = finding.firstIndex else { continue }
      let isOpenEnded = finding.lastIndex == nil && finding.verdict.preventsOpen
      guard isOpenEnded || finding.verdict == .ambiguousTail else { continue }
      if !isOpenEnded { Output.printDiagnostic("\(finding): \(finding.verdict.action)") }
      if let last = finding.lastIndex, last < max(first, index) { continue }
      return Loss(first: max(first, index), last: finding.lastIndex)
    }
    return nil
  }

  private func print(_ entry: Entry, to output: inout Output) throws {
    if options.json {
      try output.line(JSONWriter(format: Self.format, entry: entry))
    } else {
      try output.line(entry.payload)
    }
  }

  private static func openOutput(_ name: String) throws -> FileDescriptor {
    if name == "-" { return .standardOutput }
    do {
      return try FileDescriptor.open(
        FilePath(name), .writeOnly, options: [.create, .exclusiveCreate],
        permissions: [.ownerReadWrite])
    } catch Errno.fileExists {
      throw CommandFailure(.usage, "\(name) already exists; specify another file with --to")
    } catch {
      throw CommandFailure(
        .ioError, "cannot create \(name): \(error); specify another file with --to")
    }
  }

  /// Syncs and closes the output file, so that the salvaged entries survive a power failure.
  private static func finish(_ file: FileDescriptor, name: String) throws {
    guard fullSync(file.rawValue) == 0 else {
      throw CommandFailure(
        .ioError, "cannot sync \(name): \(lastError()); it may be incomplete")
    }
    do {
      try file.close()
    } catch {
      throw CommandFailure(.ioError, "cannot close \(name): \(error); it may be incomplete")
    }
    try syncDirectory(of: name)
  }

  /// Makes the output file's directory entry durable.
  private static func syncDirectory(of name: String) throws {
    let parent = FilePath(name).removingLastComponent().string
    do {
      try POSIXDirectory(path: parent.isEmpty ? "." : parent).sync(nil)
    } catch {
      throw CommandFailure(
        .ioError, "\(error); \(name) was written, but may not survive a power failure")
    }
  }
}
