import LogBuffers
import LogFormat
import LogIO
import LogRecovery
import LogStorage
import SimulatedIO
import TestSupport
import Testing

/// Tests how repair and recovery infer whether a log existed, whether it is complete, and which
/// frames were durable.
@Suite struct RepairEvidenceTests {
  private func repair(
    _ disk: SimulatedDisk, _ keep: RepairPlan.Keep = .before, accepting: [Loss] = []
  ) throws -> RepairPlan {
    var generator = SeededGenerator(seed: 17)
    let plan = try RepairPlan.make(
      for: try LogFixture.diagnose(disk, depth: .full), in: disk, accepting: accepting,
      acceptsStale: true,
      keep: keep, using: &generator)
    var executor = DiskExecutor(directory: disk)
    try executor.run(plan.steps)
    return plan
  }

  private func removeManifests(_ disk: SimulatedDisk) throws {
    for name in ManifestHeader.names { try disk.remove(name) }
  }

  // MARK: Lost manifests and uninitialized directories

  /// A fully compacted log that lost its manifests must not be reinitialized. This log has no
  /// frames and no saved vote, so only its empty segment shows that it existed.
  @Test func fullyCompactedLogWithoutManifestIsNotUninitialized() throws {
    let disk = SimulatedDisk()
    let initialVote = VoteFile(
      generation: 0, state: HardState(), incarnation: UID(high: 1, low: 1),
      group: SegmentFixture.group)
    for name in VoteFile.names { try disk.createFile(name, initialVote.encoded()) }
    let header = SegmentFixture.header(firstIndex: 2001, previousTerm: 3, sequence: 4)
    _ = try SegmentFixture(on: disk, header: header)
    #expect(try LogFixture.diagnose(disk).blockingFindings.map(\.verdict) == [.manifestLost])
    #expect(throws: LogError.self) { try LogFixture.open(disk) }
    // Without a manifest, later segments may be missing.
    #expect(try !repair(disk).isAccepted)
    #expect(try repair(disk, accepting: [Loss(first: 2001)]).isAccepted)
    let opened = try LogFixture.open(disk).opened
    #expect(opened.manifest.firstIndex == 2001 && opened.manifest.previousTerm == 3)
  }

  /// A reserve file or any segment other than the initial segment proves that a log existed, even
  /// if the file contains only zeros. Only an initialized log creates these files.
  @Test func laterSegmentNameOrReserveFileProvesLogExisted() throws {
    let names = [
      SegmentName(sequence: 2, firstIndex: 1), SegmentName(sequence: 1, firstIndex: 9),
    ].map(\.description)
    for name in names + [DirectoryEvidence.FileNames.reserve] {
      let disk = SimulatedDisk()
      try disk.createFile(name, .zeros(8192))
      let verdicts = try LogFixture.diagnose(disk).blockingFindings.map(\.verdict)
      #expect(verdicts == [.manifestLost], "\(name)")
    }
  }

  /// A directory counts as uninitialized until the first manifest is renamed into place, so an
  /// initialization that is interrupted earlier can start again.
  @Test func directoryIsUninitializedUntilFirstRename() throws {
    let disk = SimulatedDisk()
    var generator = SeededGenerator(seed: 5)
    let plan = try RecoveryPlan.make(
      for: try LogFixture.diagnose(disk), in: disk, options: LogFixture.options,
      using: &generator)
    var executor = DiskExecutor(directory: disk)
    var steps = 0
    for step in plan.steps {
      #expect(try LogFixture.diagnose(disk).isUninitialized, "before \(step)")
      if case .rename = step { break }
      try executor.run(step)
      steps += 1
    }
    #expect(steps > 8)
  }

  // MARK: Incomplete segments

  /// Creates a log with nine entries and deletes its manifests.
  private func makeLogWithoutManifests() throws -> LogFixture {
    var log = try LogFixture()
    for i in 0..<9 { try log.segment.appendEntry(durable: UInt32(i)) }
    try removeManifests(log.disk)
    return log
  }

  @Test func truncatedSegmentFileIsAnOpenEndedLoss() throws {
    #expect(try repair(try makeLogWithoutManifests().disk).losses.isEmpty)
    let sizes = [0, 1, 100]
    for extraBytes in sizes {
      let log = try makeLogWithoutManifests()
      try log.segment.truncateFile(to: log.segment.frames[4].end + extraBytes)
      let loss = Loss(first: 6)
      #expect(try repair(log.disk).losses == [loss], "\(extraBytes)")
      #expect(try repair(log.disk, accepting: [Loss(6...9)]).steps.isEmpty)
      #expect(try repair(log.disk, accepting: [loss]).isAccepted)
      #expect(try log.indices == [1, 2, 3, 4, 5])
    }
  }

  /// If a file ends in the middle of a batch, the loss has no upper bound. That batch has a known
  /// range, but any number of batches may have followed it.
  @Test func fileTruncatedWithinBatchIsAnOpenEndedLoss() throws {
    var log = try LogFixture()
    for i in 0..<3 { try log.segment.appendEntry(durable: UInt32(i)) }
    let last = try log.segment.appendEntry(20_000, durable: 3)
    try log.segment.appendEntry(durable: 4)
    try removeManifests(log.disk)
    try log.segment.truncateFile(to: last.offset + 3 * Layout.page)
    #expect(try repair(log.disk).losses == [Loss(first: 4)])
  }

  /// Repair reports no loss for a full segment, although it has the least free space that a valid
  /// file can have.
  @Test func fullSegmentIsNotMistakenForTruncatedFile() throws {
    let disk = SimulatedDisk()
    let log = try EngineFixture(disk)
    var count = 0
    while log.rolls == 0 {
      try log.append(1)
      count += 1
    }
    let state = try #require(try LogFixture.diagnose(disk).evidence.manifest?.state)
    try disk.remove(state.segments[1].fileName)
    // Remove the footer and restore the size that the file had before the roll.
    let full = state.segments[0]
    let end = try #require(full.end)
    try disk.open(full.fileName, .update).truncate(to: end.offset)
    try disk.open(full.fileName, .update).extendWithZeros(to: full.capacity)
    try removeManifests(disk)
    #expect(count > 2)
    #expect(try repair(disk).losses.isEmpty)
  }

  /// Repair reports an empty or zeroed segment file as a loss with no upper bound. A writer gives a
  /// file its segment name only after writing the header, so the file must have lost data.
  @Test(arguments: [0, 100, 8192])
  func zeroedSegmentIsAnOpenEndedLoss(_ size: Int) throws {
    let log = try makeLogWithoutManifests()
    let name = SegmentName(sequence: 2, firstIndex: 10).description
    try log.disk.createFile(name, .zeros(size))
    #expect(try repair(log.disk).losses == [Loss(first: 10)])
    #expect(try repair(log.disk, accepting: [Loss(first: 10)]).isAccepted)
    #expect(try log.disk.bytes(of: "quarantine/\(name)").count == size)
    #expect(try log.indices == Array(1...9))
  }

  /// Creates a log with entries 1-3, a corrupt batch of entries 4-5, and no manifests.
  private func makeLogWithCorruptTail() throws -> LogFixture {
    var log = try LogFixture()
    for i in 0..<3 { try log.segment.appendEntry(durable: UInt32(i)) }
    let corrupt = try log.segment.appendBatch([.filler(50), .filler(50)], durable: 3)
    try removeManifests(log.disk)
    try log.segment.flipBit(at: corrupt.bodyEnd - 1)
    return log
  }

  /// The second repair must not mistake a file left by the first repair for a lost segment.
  @Test func interruptedRepairCausesNoAdditionalLoss() throws {
    #expect(try repair(try makeLogWithCorruptTail().disk).losses == [Loss(4...5)])
    let count = try repair(try makeLogWithCorruptTail().disk, accepting: [Loss(4...5)]).steps.count
    for completed in 0..<count {
      let log = try makeLogWithCorruptTail()
      let disk = log.disk
      var generator = SeededGenerator(seed: 17)
      let plan = try RepairPlan.make(
        for: try LogFixture.diagnose(disk, depth: .full), in: disk,
        accepting: [Loss(4...5)], keep: .before, using: &generator)
      var executor = DiskExecutor(directory: disk)
      try executor.run(Array(plan.steps.prefix(completed)))
      #expect(
        try repair(disk, accepting: [Loss(4...5)]).isAccepted, "\(completed) of \(count) steps")
      try LogFixture.open(disk)
      #expect(try log.indices == [1, 2, 3], "\(completed) of \(count) steps")
    }
  }

  // MARK: Data that may exist only in the page cache

  /// Repair copies entries that are not proven durable to a new file.
  ///
  /// Entry 3 is valid but not proven durable. If an earlier sync failed, syncing the old file again
  /// could succeed without writing the entry.
  @Test func repairRewritesEntriesAboveDurableOrdinal() throws {
    var log = try LogFixture()
    for i in 0..<3 { try log.segment.appendEntry(durable: UInt32(i)) }
    let last = try log.segment.appendEntry(durable: 2)
    try removeManifests(log.disk)
    try log.segment.flipBit(at: last.bodyEnd - 1)
    let old = log.segment.name
    let plan = try repair(log.disk, accepting: [Loss(4...4)])
    #expect(plan.losses == [Loss(4...4)] && plan.isAccepted)
    let syncsOldFile = plan.steps.contains { $0 == .sync(old) }
    #expect(!syncsOldFile)
    let state = try #require(try log.diagnose().evidence.manifest).state
    #expect(state.segments.allSatisfy { $0.fileName != old })
    #expect(state.segments[0].purpose == .rebuilt && state.segments[0].end?.index == 3)
    #expect(try log.indices == [1, 2, 3])
  }

  /// Repair leaves durable entries in their original file. The sync marker proves them durable even
  /// though it follows the corrupt batch.
  @Test func repairKeepsDurableEntriesInPlace() throws {
    var log = try LogFixture()
    for i in 0..<4 { try log.segment.appendEntry(durable: UInt32(i)) }
    try log.segment.appendMarker()
    try log.segment.flipBit(at: log.segment.frames[3].bodyEnd - 1)
    let plan = try repair(log.disk, accepting: [Loss(4...4)])
    #expect(plan.losses == [Loss(4...4)] && plan.isAccepted)
    let state = try #require(try log.diagnose().evidence.manifest).state
    #expect(state.segments[0].fileName == log.segment.name)
    #expect(state.segments[0].durableThrough == 3)
    #expect(try log.indices == [1, 2, 3])
  }

  // MARK: Ambiguous tails

  /// Recovery would discard entries 2-3 without confirmation, but repair must not.
  @Test func repairOfAmbiguousTailRequiresAcceptingLoss() throws {
    var log = try LogFixture()
    try log.segment.appendEntry()
    let tail = try log.segment.appendBatch([.filler(50, 1), .filler(50, 2)], durable: 1)
    try log.segment.flipBit(at: tail.bodyEnd - 1)
    #expect(try log.diagnose().findings.map(\.verdict) == [.ambiguousTail])
    let untouched = try log.disk.contents()
    for accepted in [[], [Loss(2...2)], [Loss(3...9)], [Loss(1...1), Loss(3...9)]] {
      let plan = try repair(log.disk, accepting: accepted)
      #expect(plan.losses == [Loss(2...3)] && !plan.isAccepted && plan.steps.isEmpty)
      #expect(
        plan.notes.contains { $0.contains("entries 2-3") && $0.contains("without confirmation") })
    }
    #expect(try log.disk.contents() == untouched)
    #expect(try repair(log.disk, accepting: [Loss(2...3)]).isAccepted)
    #expect(try log.indices == [1])
  }

  /// The repair leaves the tail for the next recovery to discard, but must still report the loss.
  @Test func ambiguousTailIsListedWithOtherLosses() throws {
    var log = try LogFixture()
    for i in 0..<3 { try log.segment.appendEntry(durable: UInt32(i)) }
    let ended = try log.roll(isSealed: true)
    try log.segment.appendEntry()
    let tail = try log.segment.appendBatch([.filler(50, 1), .filler(50, 2)], durable: 1)
    try log.segment.flipBit(at: tail.bodyEnd - 1)
    try log.disk.remove(ended.name)
    let plan = try repair(log.disk, .after)
    #expect(plan.losses == [Loss(1...3), Loss(5...6)])
    #expect(plan.notes.contains { $0.contains("deferred until the log is next opened") })
    #expect(try repair(log.disk, .after, accepting: [Loss(1...6)]).isAccepted)
    try LogFixture.open(log.disk)
    #expect(try log.indices == [4])
  }

  // MARK: Damage that only a full scan detects

  /// Recovery does not detect corrupt padding in a sealed segment, so the verdict must tell the
  /// operator to run a repair.
  @Test func corruptPaddingInSealedSegmentRequiresRepair() throws {
    var log = try LogFixture()
    try log.segment.appendEntry()
    let sealed = try log.roll(isSealed: true)
    try log.segment.appendEntry()
    try log.segment.appendMarker()
    try sealed.flipBit(at: sealed.frames[0].end - 1)
    try LogFixture.open(log.disk)
    let finding = try #require(
      try log.diagnose(.full).findings.first { $0.verdict == .badFooter })
    #expect(finding.verdict.action.contains("run `walinspect repair`"))
    #expect(try repair(log.disk).losses.isEmpty)
    #expect(try log.diagnose(.full).findings.isEmpty)
  }
}
