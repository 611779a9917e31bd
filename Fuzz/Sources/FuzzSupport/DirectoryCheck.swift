import LogBuffers
package import LogFormat
import LogIO
package import LogRecovery
import LogStorage
package import SimulatedIO

/// Reads and opens an arbitrarily damaged log directory.
///
/// The check traps unless all of the following are true:
/// - Every entry that is read is in `written`, the set of entries that were appended.
/// - Recovery does not fail with an I/O error on a healthy disk.
/// - If the log opens on a healthy disk, it accepts an append and can be opened again afterwards.
/// - If the log refuses to open and a repair can be planned, every step of the repair succeeds.
package struct DirectoryCheck {
  private let disk: SimulatedDisk
  private var written: Set<Entry>
  /// Whether the disk has unreadable sectors. Recovery is then allowed to fail with an I/O error.
  package var hasBadSectors = false
  /// Whether the initial scan assumes that a writer is running.
  package var isLive = false
  /// Whether a repair keeps the entries before or after the damage.
  package var keep = RepairPlan.Keep.before

  package init(_ disk: SimulatedDisk, written: Set<Entry>) {
    self.disk = disk
    self.written = written
  }

  /// The contents of the directory before and after recovery.
  package struct Outcome {
    package let before: DirectoryContents
    /// The recovery plan and the resulting contents, or `nil` if the log refused to open. The
    /// diagnosis in `after` covers only the data that recovery reads. The diagnosis in `fullScan`
    /// covers every byte.
    package let opened: (plan: RecoveryPlan, after: DirectoryContents, fullScan: DirectoryContents)?
  }

  package func run() -> Outcome {
    let before = DirectoryContents(disk, isLive: isLive)
    before.expectOnly(written)
    guard let running = open() else {
      if !hasBadSectors { checkRepair() }
      return Outcome(before: before, opened: nil)
    }
    let after = readRecoveredLog("after recovery")
    // A full scan may find damage in data that recovery does not read.
    let fullScan = DirectoryContents(disk)
    fullScan.expectOnly(written)
    expect(
      after.diagnosis.evidence.manifest?.state == running.plan.opened.manifest || hasBadSectors,
      "manifest on disk differs from the recovered manifest")
    // Skip the append if there are bad sectors, because the new entry could be unreadable.
    if !hasBadSectors { checkAppend(running, after) }
    return Outcome(before: before, opened: (running.plan, after, fullScan))
  }

  private func open() -> RunningLog? {
    do {
      return try RunningLog(opening: disk, options: .tiny, seed: 1)
    } catch {
      expect(
        hasBadSectors || error.code != .storage,
        "recovery failed with an I/O error on a healthy disk: \(error)")
      expect(
        error.code != .diskFull && error.code != .invalidOptions, "recovery failed: \(error)")
      return nil
    }
  }

  /// Returns the contents of a recovered log.
  ///
  /// Traps if an entry is not in `written`. On a healthy disk, also traps if a finding would
  /// prevent the log from opening again.
  private func readRecoveredLog(_ context: String) -> DirectoryContents {
    let contents = DirectoryContents(disk, depth: .recovery)
    if let finding = contents.diagnosis.blockingFindings.first, !hasBadSectors {
      fail("\(context): \(finding)")
    }
    expect(
      !contents.diagnosis.evidence.segments.isEmpty, "\(context): log has no segments")
    contents.expectOnly(written)
    return contents
  }

  private func checkAppend(_ running: RunningLog, _ before: DirectoryContents) {
    let payload = Bytes("an entry appended after a recovery")
    let entry: Entry
    do {
      let (term, time) = (running.engine.lastTerm, running.engine.time)
      let index = try running.engine.append(payload.span, term: term).index
      entry = Entry(index: index, term: term, time: time, payload: payload)
    } catch {
      // Allow `outOfRange`, because the fuzzer can forge a log whose last index is already the
      // maximum.
      expect(error.code == .outOfRange, "recovered log rejected an append: \(error)")
      return
    }
    running.pump()
    running.close()
    var check = self
    check.written.insert(entry)
    let after = check.readRecoveredLog("after appending and closing")
    expect(after.entries.last == entry, "appended entry is not the last entry")
    expect(after.entries == before.entries + [entry], "append changed earlier entries")
  }

  /// Repairs a log that refused to open, accepting any data loss, and then tries to open it again.
  private func checkRepair() {
    var random = SplitMix64(seed: 2)
    let diagnosis = DirectoryContents(disk).diagnosis
    let plan: RepairPlan
    do {
      plan = try RepairPlan.make(
        for: diagnosis, in: disk, accepting: [Loss(first: 1)], acceptsStale: true, keep: keep,
        using: &random)
    } catch {
      expect(!error.message.isEmpty, "repair was rejected with an empty message")
      return
    }
    var executor = DiskExecutor(directory: disk)
    do {
      try executor.run(plan.steps)
    } catch {
      fail("failed to execute the repair plan: \(error)")
    }
    DirectoryContents(disk).expectOnly(written)
    if open() != nil { _ = readRecoveredLog("after repair and recovery") }
  }
}
