import FuzzSupport
import LogBuffers
import LogFormat
import LogIO
import SimulatedIO

/// Runs `walinspect` commands on one damaged directory.
///
/// The output of each command is compared with the entries that were appended to the sample logs,
/// with the unmodified sample, or with the output of another command.
struct InspectRun {
  private let input: InspectInput
  private let disk: SimulatedDisk
  private let directories: [String: any StorageDirectory]

  /// The unmodified sample directories.
  private static let samples = SampleDirectory.all.map { SampleDirectory.disk($0.files) }
  private static let baselines = samples.map { DirectoryContents($0) }
  private static let written = Dictionary(
    SampleDirectory.written.map { (EntryKey($0), [$0]) }, uniquingKeysWith: +)

  // The path arguments that refer to the damaged directory and the unmodified sample.
  private static let logPath = "log"
  private static let samplePath = "sample"

  init(_ input: InspectInput) {
    self.input = input
    disk = input.mutant.disk()
    directories = [Self.logPath: disk, Self.samplePath: Self.samples[input.sampleIndex]]
  }

  private var hasBadSectors: Bool { !input.mutant.faults.isEmpty }

  func run() {
    let lock = input.isLive ? Self.lock(disk) : nil
    let verifyStatus = checkFindings()
    switch input.commandSet {
    case .summaries:
      for command in InspectCommandLine.summaries(Self.logPath) { _ = runCommand(command) }
    case .entries:
      disk.expectReadersAgree(isForged: !input.mutant.isDamageDetectable)
      checkDump(Self.logPath)
      let entries = salvage(Self.logPath)
      if verifyStatus == 0, input.mutant.isDamageDetectable, !input.isLive {
        expectComplete(entries)
      }
      checkDiff(entries)
    case .file(let name): checkDetached("\(Self.logPath)/\(name)")
    case .repair: _ = runCommand(.planRepair(Self.logPath, keep: input.keep))
    }
    lock?.release()
    expectUnchanged(disk, "a read-only command")
    if input.commandSet == .repair { checkRepair() }
  }

  private static func lock(_ disk: SimulatedDisk) -> any DirectoryLock {
    do {
      return try disk.lock()
    } catch {
      fail("failed to lock an unlocked directory: \(error)")
    }
  }

  /// Runs a read-only command.
  private func runCommand(
    _ command: InspectCommandLine, in overrides: [String: any StorageDirectory]? = nil
  ) -> InspectResult {
    let result = InspectResult(command, in: overrides ?? directories)
    expectNoSpuriousIOError(result, command)
    return result
  }

  /// Traps if the command reported an I/O error even though the disk has no bad sectors.
  private func expectNoSpuriousIOError(_ result: InspectResult, _ command: InspectCommandLine) {
    expect(result.status != 5 || hasBadSectors, "\(command.arguments) failed on a healthy disk")
  }

  // MARK: Findings

  /// Checks that `verify` and `explain` report the same number of findings.
  ///
  /// - Returns: The exit status of `verify`.
  private func checkFindings() -> Int32 {
    let verified = verify(Self.logPath)
    let explained = runCommand(.explain(Self.logPath))
    if explained.status == 0 {
      expect(
        explained.lines("finding").count == verified.lines("finding").count,
        "explain and verify report different numbers of findings")
    }
    return verified.status
  }

  /// Severity names, indexed by exit status.
  private static let severities = ["clean", "recoverable", "corrupt", "lost", "refused"]

  /// Runs `verify` and checks that its last line is a verdict that matches the exit status.
  ///
  /// The status must be that of the most severe finding or refusal, unless an I/O error occurred.
  private func verify(
    _ path: String, in overrides: [String: any StorageDirectory]? = nil
  ) -> InspectResult {
    let result = runCommand(.verify(path), in: overrides)
    let text = result.textOutput.split(separator: 0x0A).last ?? []
    expect(text.starts(with: "verdict: ".utf8), "verify does not end with a verdict")
    expect(result.lines.last?.string("type") == "verdict", "verify --json ends without a verdict")
    expect(
      result.lines.last?.integer("status") == UInt64(result.status),
      "verdict does not match the exit status")
    let reported = (result.lines("finding") + result.lines("refusal")).compactMap {
      $0.string("severity")
    }
    if let worst = reported.compactMap(Self.severities.firstIndex(of:)).max() {
      expect(
        result.status == worst || result.status == 5,
        "verify exited with \(result.status), but the worst finding is \(Self.severities[worst])")
    }
    return result
  }

  // MARK: Entries

  /// Runs `salvage` and returns the entries that it prints.
  ///
  /// Traps if a printed entry was never appended to a sample log, or if the command exits with
  /// status 0 despite a gap between the printed entries.
  private func salvage(
    _ path: String, in overrides: [String: any StorageDirectory]? = nil
  ) -> [Entry] {
    let result = runCommand(.salvage(path), in: overrides)
    var entries: [Entry] = []
    for line in result.lines {
      guard let entry = entry(line) else { fail("salvage printed a malformed entry: \(line)") }
      if let last = entries.last {
        expect(entry.index > last.index, "entry \(entry.index) follows entry \(last.index)")
        expect(
          entry.index == last.index + 1 || result.status != 0,
          "salvage did not report the gap between entries \(last.index) and \(entry.index)")
      }
      entries.append(entry)
    }
    let payloads = entries.map { $0.payload.array + [0x0A] }
    expect(result.textOutput == Array(payloads.joined()), "salvage payloads differ with --json")
    return entries
  }

  /// Checks that every entry that `dump` lists was once appended to a sample log.
  ///
  /// If an entry's payload is unreadable, its metadata must still be correct, because the metadata
  /// is protected by separate checksums.
  private func checkDump(_ path: String) {
    for line in runCommand(.dump(path)).lines("entry") {
      guard let key = EntryKey(line), Self.written[key] != nil else {
        fail("dump printed an entry that was never written: \(line)")
      }
      if line["payload"] != .null, entry(line) == nil {
        fail("dump printed a malformed entry: \(line)")
      }
    }
  }

  /// Returns the entry in a JSON line, or `nil` if a field is missing. Traps if the entry was never
  /// written.
  private func entry(_ line: JSON) -> Entry? {
    guard let key = EntryKey(line), let payload = line.base64("payload") else { return nil }
    guard let entry = Self.written[key, default: []].first(where: { $0.payload == payload }) else {
      fail("entry \(key.index) of term \(key.term) was never written: \(line)")
    }
    return entry
  }

  /// Checks that `entries` equal the entries of the unmodified sample, as they must if `verify`
  /// reported a clean log.
  private func expectComplete(_ entries: [Entry]) {
    let baseline = Self.baselines[input.sampleIndex].entries
    expect(
      entries == baseline,
      "clean log differs from the sample (\(entries.count) entries, expected \(baseline.count))")
  }

  /// Runs `diff` against the sample. If it reports no difference, checks that the entries that are
  /// readable in both logs are equal.
  private func checkDiff(_ entries: [Entry]) {
    let result = runCommand(.diff(Self.logPath, Self.samplePath))
    guard result.status == 0, let summary = result.lines("summary").first else {
      expect(result.status != 0, "diff succeeded without printing a summary")
      return
    }
    guard let first = summary.integer("firstIndex"), let last = summary.integer("lastIndex") else {
      return
    }
    let baseline = Dictionary(
      uniqueKeysWithValues: Self.baselines[input.sampleIndex].entries.map { ($0.index, $0) })
    for entry in entries where entry.index >= first && entry.index <= last {
      expect(
        baseline[entry.index] == nil || baseline[entry.index] == entry,
        "diff missed a difference at entry \(entry.index)")
    }
  }

  // MARK: Single file

  /// Runs `verify`, the summary commands, `dump` and `salvage` on a single file without its
  /// manifest.
  private func checkDetached(_ path: String) {
    _ = verify(path)
    for command in InspectCommandLine.summaries(path) { _ = runCommand(command) }
    checkDump(path)
    _ = salvage(path)
  }

  // MARK: Repair

  /// Checks that a successful repair leaves a clean or recoverable log, and that a repair that was
  /// not applied leaves the directory unchanged.
  private func checkRepair() {
    let (disk, jsonDisk) = (input.mutant.disk(), input.mutant.disk())
    let locks = input.isLive ? [Self.lock(disk), Self.lock(jsonDisk)] : []
    let command = InspectCommandLine.applyRepair(
      Self.logPath, keep: input.keep, isLocked: input.isLive)
    let result = InspectResult(
      command, textDirectories: [Self.logPath: disk], jsonDirectories: [Self.logPath: jsonDisk])
    expectNoSpuriousIOError(result, command)
    for lock in locks { lock.release() }
    if result.lines("result").isEmpty, result.status != 5 {
      for disk in [disk, jsonDisk] { expectUnchanged(disk, "a repair that was not applied") }
    }
    guard !hasBadSectors else { return }
    for disk in [disk, jsonDisk] {
      let status = verify(Self.logPath, in: [Self.logPath: disk]).status
      expect(result.status != 0 || status <= 1, "verify exited with \(status) after a repair")
      _ = salvage(Self.logPath, in: [Self.logPath: disk])
    }
  }

  private func expectUnchanged(_ disk: SimulatedDisk, _ operation: String) {
    disk.faults = []
    defer { disk.faults = input.mutant.faults }
    let files = input.mutant.files.sorted { $0.name < $1.name }
    expect(SampleDirectory.files(on: disk) == files, "\(operation) changed the directory")
  }
}
