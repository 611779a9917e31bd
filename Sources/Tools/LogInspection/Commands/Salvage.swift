import ArgumentParser
import LogFormat
import LogIO
import LogRecovery
import RaftLogToolSupport
import SystemPackage

#if canImport(Darwin)
  import Darwin
#elseif canImport(Musl)
  import Musl
#else
  import Glibc
#endif

/// The `walinspect salvage` command.
///
/// Every exported entry has passed its checksum, and every range known to be missing is reported.
struct Salvage: InspectCommand {
  static let format = "walinspect.salvage/1"
  static let configuration = CommandConfiguration(
    abstract: "Exports all readable entries, skipping damage, and reports the gaps.",
    discussion: """
      Writes one raw payload per line, or one JSON object per entry with --json. Gaps are reported \
      on standard error. Entries in a corrupt batch are exported if they pass their own checksums, \
      unless the batch is compressed or its entry table is corrupt.

      If the manifest is lost, segments are ordered by their headers. Entries missing from the \
      start or end of the log may then go undetected.

      Exit status: 0 no known gaps; 2 there are gaps, or some exported entries may have been \
      replaced by a later write.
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
    let original = try Inspection(options.path)
    let inspection = try original.requireReadable()
    let target = try Self.openOutput(to)
    var salvaged = Output(target, name: to == "-" ? "standard output" : to)
    var tally: Tally
    do {
      tally = try salvage(inspection, to: &salvaged)
      try salvaged.flush()
    } catch let error as OutputError where to != "-" {
      throw CommandFailure(
        .ioError,
        "\(error); delete \(to), then free disk space or choose another location and retry")
    }
    if to != "-" { try Self.finish(target, name: to) }
    for file in original.evidence.unlistedFiles where file.content == .continuesLog {
      Output.printDiagnostic(
        "\(file.file.name) continues the log but is not in the manifest; "
          + "run `walinspect salvage` on that file separately")
    }
    // Also report losses that did not show up as gaps during the read.
    let known = KnownLosses(original)
    tally.report(
      Loss.remainder(of: known.losses, subtracting: tally.written.map { Loss($0) } + tally.missing))
    for note in known.notes { Output.printDiagnostic("note: \(note)") }
    tally.possiblyReplaced = original.findings.filter { $0.verdict == .ambiguousTail }.compactMap(
      \.possiblyTruncated)
    let written = TextFormat.count(tally.entryCount, "entry", "entries")
    Output.printDiagnostic("\(written) written, \(tally.summary(isCertain: known.notes.isEmpty))")
    return tally.missing.isEmpty && tally.possiblyReplaced.isEmpty ? .clean : .corrupt
  }

  /// Tracks the exported entries and the ranges reported as missing.
  private struct Tally {
    var entryCount: UInt64 = 0
    /// The exported ranges in index order, with adjacent ranges merged.
    private(set) var written: [ClosedRange<LogIndex>] = []
    private(set) var missing: [Loss] = []
    /// Exported entries that may be stale, because a frame in an ambiguous tail may have truncated
    /// or replaced them.
    var possiblyReplaced: [ClosedRange<LogIndex>] = []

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
    ///
    /// - Parameter isCertain: Whether the log's original first and last index are known.
    func summary(isCertain: Bool) -> String {
      if !missing.isEmpty { return TextFormat.count(missing.count, "gap", "gaps") }
      if let range = possiblyReplaced.first {
        return "no gaps, but a later write may have replaced \(RangeFormat.entries(range))"
      }
      return isCertain
        ? "nothing is missing" : "no gaps, but entries may be missing from the start or end"
    }
  }

  private func salvage(_ inspection: Inspection, to output: inout Output) throws -> Tally {
    let view = try inspection.view()
    let progress = ProgressLine("salvaging")
    let count = Int(clamping: view.lastIndex &- view.firstIndex)
    var salvager = BatchSalvager(inspection)
    var tally = Tally()
    var next = view.firstIndex
    try view.replay(
      onDamage: { damage in
        progress.clear()
        Output.printDiagnostic(damage.message)
      },
      into: { entries in
        let (first, last) = (entries.first!.index, entries.last!.index)
        if first > next {
          progress.clear()
          try salvageGap(next, first - 1, from: &salvager, &tally, to: &output)
        }
        for entry in entries { try print(entry, to: &output) }
        tally.add(first...last)
        next = last + 1
        progress.show(Int(clamping: last - view.firstIndex), of: count)
        return true
      })
    progress.clear()
    let tail = Self.damagedTail(inspection, from: max(view.lastIndex + 1, next))
    if let tail, tail.isOpenEnded {
      try salvageGap(next, nil, from: &salvager, &tally, to: &output)
      return tally
    }
    if next <= view.lastIndex {
      try salvageGap(next, view.lastIndex, from: &salvager, &tally, to: &output)
    }
    if let tail { try salvageGap(tail.first, tail.last, from: &salvager, &tally, to: &output) }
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

  /// Exports the salvageable entries from `first` through `last` and reports the rest as missing.
  /// `last` is `nil` if the end of the gap is unknown.
  private func salvageGap(
    _ first: LogIndex, _ last: LogIndex?, from salvager: inout BatchSalvager, _ tally: inout Tally,
    to output: inout Output
  ) throws {
    var missing: [Loss] = []
    var next = first
    for entry in try salvager.entries(in: first...(last ?? .max)) {
      if entry.index > next { missing.append(Loss(next...entry.index - 1)) }
      try print(entry, to: &output)
      tally.add(entry.index...entry.index)
      next = entry.index + 1
    }
    if last.map({ next <= $0 }) ?? true { missing.append(Loss(first: next, last: last)) }
    tally.report(missing)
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
        .ioError, "cannot sync \(name): \(Errno(rawValue: errno)); it may be incomplete")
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
