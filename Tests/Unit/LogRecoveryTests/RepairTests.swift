import LogBuffers
import LogFormat
import LogIO
import LogRecovery
import LogStorage
import SimulatedIO
import TestSupport
import Testing

/// Runs a real `LogEngine` synchronously on a simulated disk.
final class EngineFixture {
  private(set) var engine: LogEngine
  private var driver: SynchronousDriver

  static var options: EngineOptions {
    var options = EngineOptions()
    options.segmentBytes = 64 << 10
    options.initialSegmentBytes = 64 << 10
    options.manifestPreallocationBytes = 8 << 10
    options.reserveBytes = 0
    options.compression = .none
    return options
  }

  init(_ disk: SimulatedDisk, seed: UInt64 = 3) throws {
    let plan = try LogOpener.open(disk, options: Self.options, seed: seed, reporter: .silent)
    engine = LogEngine(plan.opened, options: Self.options, seed: seed + 1)
    driver = SynchronousDriver(directory: disk, onFailure: .abort)
  }

  var activeName: String { engine.active.record.fileName }
  /// The number of segment rolls since the log was opened.
  private(set) var rolls = 0

  /// Appends `count` entries, syncing each entry before the next.
  func append(_ count: Int, of payload: Bytes = .filler(100)) throws {
    for _ in 0..<count {
      let term = engine.lastTerm
      _ = try engine.append(payload.span, term: term)
      try runPendingJobs()
    }
  }

  func close() throws {
    _ = try engine.close()
    try runPendingJobs()
  }

  private func runPendingJobs() throws {
    var previous = activeName
    while try driver.runNextJob(of: &engine) {
      if activeName != previous { rolls += 1 }
      previous = activeName
    }
  }
}

/// The damage that a test applies before it repairs the log.
///
/// `losesManifests(_:)` depends on the `lostManifest` prefix of the case names.
enum DamageScenario: CaseIterable {
  case activeMiddle, activeEnd, marker, truncation
  case sealedMiddle, endedMiddle, endedEnd
  case missingSealed, missingEnded, missingActive
  case overwrittenSegment
  case lostManifest, lostManifestAndFirst, lostManifestAndMiddle, lostManifestAndLast
  case lostManifestAndDamage, lostManifestAndTornTail, lostManifestAndBadFooter
  case lostManifestAndPartialFooter
}

/// Tests that repair makes a damaged log usable again and discards only entries whose loss was
/// accepted.
struct RepairTests {
  // MARK: Helpers

  /// A payload that nearly fills a regular segment, so that a few appends also fill the largest
  /// segment that a repair creates.
  private static let largePayload = Bytes.filler(50_000)

  /// Creates a log and damages its segments. The caller deletes the manifests if the scenario
  /// requires it.
  ///
  /// Entries 1-4 are in a sealed segment, 5-7 in an ended but unsealed segment, and 8-11 in the
  /// active segment.
  private func makeDamagedLog(_ scenario: DamageScenario) throws -> LogFixture {
    var log = try LogFixture()
    for i in 0..<4 { try log.segment.appendEntry(durable: UInt32(i)) }
    let sealed = try log.roll(isSealed: true)
    for i in 0..<3 { try log.segment.appendEntry(6000, durable: UInt32(i)) }
    let ended = try log.roll(isSealed: false)
    try log.segment.appendEntry()
    try log.segment.appendEntry(durable: 1)
    let marker = try log.segment.appendMarker()
    try log.segment.appendEntry(durable: 3)
    try log.segment.appendEntry(durable: 4)
    if scenario == .truncation {
      try log.segment.appendBatch([.filler(70, 1), .filler(70, 2)], durable: 5, truncateAfter: 9)
    }
    try log.segment.appendMarker()
    switch scenario {
    case .activeMiddle: try log.segment.flipBit(at: log.segment.frames[1].bodyEnd - 20)
    case .activeEnd: try log.segment.flipBit(at: log.segment.frames[4].bodyEnd - 20)
    case .marker: try log.segment.flipBit(at: marker.offset + 20)
    case .truncation: try log.segment.flipBit(at: log.segment.frames[5].bodyEnd - 30)
    case .sealedMiddle: try sealed.flipBit(at: sealed.frames[1].bodyEnd - 20)
    case .endedMiddle: try ended.zero(ended.frames[1].range)
    case .endedEnd: try ended.zero(ended.frames[2].range)
    case .missingSealed: try log.disk.remove(sealed.name)
    case .missingEnded: try log.disk.remove(ended.name)
    case .missingActive: try log.disk.remove(log.segment.name)
    case .overwrittenSegment:
      try log.disk.remove(ended.name)
      try log.disk.createFile(ended.name, try log.disk.bytes(of: sealed.name))
    case .lostManifest: break
    case .lostManifestAndFirst: try log.disk.remove(sealed.name)
    case .lostManifestAndMiddle: try log.disk.remove(ended.name)
    case .lostManifestAndLast: try log.disk.remove(log.segment.name)
    case .lostManifestAndDamage: try sealed.flipBit(at: sealed.frames[1].bodyEnd - 20)
    case .lostManifestAndTornTail: try log.segment.zeroSector(0, of: log.segment.frames[5])
    case .lostManifestAndBadFooter: try log.disk.flipBit(sealed.name, at: sealed.end + 30)
    case .lostManifestAndPartialFooter: try ended.flipBit(at: ended.end + 3)
    }
    return log
  }

  private func losesManifests(_ scenario: DamageScenario) -> Bool {
    "\(scenario)".hasPrefix("lostManifest")
  }

  private func repair(
    _ disk: SimulatedDisk, _ keep: RepairPlan.Keep = .before,
    accepting: [Loss] = []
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

  private func entries(
    _ disk: SimulatedDisk, _ depth: ScanDepth = .recovery
  ) throws -> [Entry] {
    let diagnosis = try LogFixture.diagnose(disk, depth: depth)
    let view = try #require(LogView(diagnosis, in: disk))
    var entries: [Entry] = []
    try view.replay(onDamage: { _ in }) { batch in
      entries += batch
      return true
    }
    return entries
  }

  /// Expects a valid manifest whose last segment accepts appends.
  private func expectValidManifest(
    _ disk: SimulatedDisk, _ comment: String = "",
    sourceLocation: SourceLocation = #_sourceLocation
  ) throws {
    let evidence = try LogFixture.diagnose(disk).evidence
    let state = try #require(evidence.manifest?.state, sourceLocation: sourceLocation)
    try state.validate()
    let last = try #require(state.segments.last, sourceLocation: sourceLocation)
    let isOpen = last.end == nil && !last.hasDiscardedTail && last.seal == nil
    #expect(isOpen, "\(comment)", sourceLocation: sourceLocation)
    for record in state.segments.dropLast() {
      let isValid = record.end != nil && (record.seal == nil || !record.hasDiscardedTail)
      #expect(isValid, "\(comment)", sourceLocation: sourceLocation)
    }
  }

  /// Opens the log, appends across several segments, closes it and verifies it with a full scan.
  private func expectWritable(
    _ disk: SimulatedDisk, preserving kept: [Entry], _ comment: String = "",
    sourceLocation: SourceLocation = #_sourceLocation
  ) throws {
    let log = try EngineFixture(disk)
    try log.append(26, of: Self.largePayload)
    let rolls = log.rolls
    #expect(rolls > 3, "\(comment)", sourceLocation: sourceLocation)
    try log.close()
    let findings = try LogFixture.diagnose(disk, depth: .full).findings
    #expect(findings.isEmpty, "\(comment)", sourceLocation: sourceLocation)
    let after = try entries(disk)
    #expect(Array(after.prefix(kept.count)) == kept, "\(comment)", sourceLocation: sourceLocation)
    #expect(after.count == kept.count + 26, "\(comment)", sourceLocation: sourceLocation)
    for (a, b) in zip(after, after.dropFirst()) where a.index + 1 != b.index {
      Issue.record("gap after entry \(a.index): \(comment)", sourceLocation: sourceLocation)
    }
    // The log must also reopen after these appends.
    let reopened = try EngineFixture(disk, seed: 11)
    try reopened.append(1)
    #expect(try entries(disk).count == kept.count + 27, sourceLocation: sourceLocation)
  }

  private func removeManifests(_ disk: SimulatedDisk) throws {
    for name in ManifestHeader.names { try disk.remove(name) }
  }

  // MARK: All damage scenarios

  /// Every readable entry outside the reported losses must survive, whichever side of the damage is
  /// kept.
  @Test(arguments: DamageScenario.allCases, RepairPlan.Keep.allCases)
  func repairedLogKeepsRemainingEntriesAndAcceptsAppends(
    _ scenario: DamageScenario, _ keep: RepairPlan.Keep
  ) throws {
    let log = try makeDamagedLog(scenario)
    let readable = try entries(log.disk, .full)
    if losesManifests(scenario) { try removeManifests(log.disk) }
    let untouched = try log.disk.contents()
    let plan = try repair(log.disk, keep)
    // The zeroed frame of a segment without a footer may have replaced the entries before it.
    let keepsUnproven = [.endedMiddle, .endedEnd].contains(scenario) && keep == .before
    #expect(plan.stale.isEmpty != keepsUnproven || losesManifests(scenario))
    if !plan.losses.isEmpty {
      #expect(!plan.isAccepted && plan.steps.isEmpty)
      #expect(try log.disk.contents() == untouched)
      let accepted = try repair(log.disk, keep, accepting: [Loss(first: 1)])
      #expect(accepted.isAccepted && accepted.losses == plan.losses)
    }
    try expectValidManifest(log.disk, "\(scenario), \(keep)")
    let kept = try entries(log.disk)
    let expected = readable.filter { entry in !plan.losses.contains { $0.contains(entry.index) } }
    #expect(kept == expected, "\(scenario), \(keep): \(kept.map(\.index)), lost \(plan.losses)")
    try expectWritable(log.disk, preserving: kept, "\(scenario), \(keep)")
  }

  /// Checks the exact ranges, because a plan that reports every entry as lost would pass the
  /// previous test.
  @Test func reportedLossesAreMinimal() throws {
    func losses(_ range: ClosedRange<LogIndex>) -> [Loss] { [Loss(range)] }
    func losses(from first: LogIndex) -> [Loss] { [Loss(first: first)] }
    let expected: [(DamageScenario, before: [Loss], after: [Loss])] = [
      (.activeMiddle, losses(9...11), losses(1...9)),
      (.activeEnd, losses(11...11), losses(11...11)), (.marker, [], []),
      (.truncation, losses(10...11), losses(10...11)),
      (.sealedMiddle, losses(2...11), losses(1...2)),
      (.endedMiddle, losses(6...11), losses(1...6)),
      (.endedEnd, losses(7...11), losses(1...7)),
      (.missingSealed, losses(1...4), losses(1...4)),
      (.missingEnded, losses(5...11), losses(1...7)),
      // Nothing records that the missing segment ended at entry 11.
      (.missingActive, losses(from: 8), losses(from: 8)),
      (.overwrittenSegment, losses(5...11), losses(1...7)), (.lostManifest, [], []),
      (.lostManifestAndFirst, [], []), (.lostManifestAndMiddle, losses(5...11), losses(1...7)),
      (.lostManifestAndLast, [], []), (.lostManifestAndDamage, losses(2...11), losses(1...2)),
      // The zeroed frame was a sync marker, but repair cannot rule out that it was a batch.
      (.lostManifestAndTornTail, losses(from: 12), losses(from: 12)),
      (.lostManifestAndBadFooter, [], []), (.lostManifestAndPartialFooter, [], []),
    ]
    #expect(expected.count == DamageScenario.allCases.count)
    for (scenario, before, after) in expected {
      for (keep, losses) in [(RepairPlan.Keep.before, before), (.after, after)] {
        let log = try makeDamagedLog(scenario)
        if losesManifests(scenario) { try removeManifests(log.disk) }
        let plan = try repair(log.disk, keep)
        #expect(plan.losses == losses, "\(scenario), \(keep)")
        // If the loss depends on which side is kept, the plan lists both choices.
        let choices = before == after ? [] : [before, after]
        #expect(plan.choices.map(\.losses) == choices, "\(scenario), \(keep)")
      }
    }
  }

  // MARK: Open-ended losses

  /// Creates a closed log with ten single-entry batches, followed by one batch of entries 11-110.
  private func makeLogWithLargeBatch(hasMarker: Bool = true) throws -> LogFixture {
    var log = try LogFixture()
    for i in 0..<10 { try log.segment.appendEntry(durable: UInt32(i)) }
    try log.segment.appendBatch((0..<100).map { .filler(90, $0) }, durable: 10)
    if hasMarker { try log.segment.appendMarker() }
    try log.close()
    return log
  }

  /// If the frame of the last batch is corrupt, the intact batch header determines the range of
  /// lost entries.
  @Test(arguments: [true, false])
  func intactBodyBoundsLossOfCorruptFrame(_ hasMarker: Bool) throws {
    let log = try makeLogWithLargeBatch(hasMarker: hasMarker)
    try log.segment.flipBit(at: log.segment.frames[10].offset + 40)
    let finding = try #require(try log.diagnose().blockingFindings.first)
    #expect(finding.verdict == .corruptBatch && finding.rangeDescription == "entries 11-110")
    #expect(try repair(log.disk).losses == [Loss(11...110)])
    #expect(try !repair(log.disk, accepting: [Loss(11...109)]).isAccepted)
    #expect(try repair(log.disk, accepting: [Loss(11...110)]).isAccepted)
    #expect(try log.indices == Array(1...10))
    try expectWritable(log.disk, preserving: try entries(log.disk))
  }

  /// If both the frame and the batch header are corrupt, the number of lost entries is unknown. The
  /// operator must then accept a loss with no upper bound.
  @Test(arguments: [true, false])
  func openEndedLossRequiresOpenEndedAcceptance(_ hasMarker: Bool) throws {
    let log = try makeLogWithLargeBatch(hasMarker: hasMarker)
    try log.segment.flipBit(at: log.segment.frames[10].offset + 40)
    try log.segment.flipBit(at: log.segment.frames[10].offset + Layout.frameHeader + 24)
    let finding = try #require(try log.diagnose().blockingFindings.first)
    #expect(
      finding.verdict == .corruptBatch && finding.rangeDescription == "entries from 11 onward")
    #expect(try log.readAll().damage == 1)
    let untouched = try log.disk.contents()
    let plan = try repair(log.disk)
    #expect(plan.losses == [Loss(first: 11)] && !plan.isAccepted)
    #expect(plan.reasons.contains { $0.hasPrefix("entries from 11 onward will be lost") })
    for accepted in [Loss(11...11), Loss(11...110), Loss(1...1000), Loss(first: 12)] {
      #expect(try !repair(log.disk, accepting: [accepted]).isAccepted, "\(accepted)")
    }
    #expect(try log.disk.contents() == untouched)
    #expect(try repair(log.disk, accepting: [Loss(first: 11)]).isAccepted)
    #expect(try log.indices == Array(1...10))
    try expectWritable(log.disk, preserving: try entries(log.disk))
  }

  /// A valid body after a corrupt frame does not determine the range of lost entries if it starts
  /// at the wrong index or does not extend to the next frame.
  @Test(arguments: [true, false])
  func misplacedBodyDoesNotBoundLoss(_ isEarlier: Bool) throws {
    let log = try makeLogWithLargeBatch()
    let broken = log.segment.frames[10]
    var builder = BatchBuilder(
      group: log.segment.header.group, firstIndex: isEarlier ? 3 : 11)
    for i in 0..<3 { builder.append(Bytes.filler(50, i).span, kind: .data, term: 0) }
    let frame = Frame(
      kind: .batch, ordinal: 11, durableOrdinal: 10, manifestEdit: 1, previousChecksum: 0)
    let other = builder.finish(.none).framed(frame, seed: FrameSeed(salt: 1))
    try log.disk.write(other.bytes, to: log.segment.name, at: broken.offset)
    let finding = try #require(try log.diagnose().blockingFindings.first)
    #expect(finding.rangeDescription == "entries from 11 onward")
    #expect(try repair(log.disk).losses == [Loss(first: 11)])
  }

  /// Replaced entries must not reappear if the frame that truncated them is corrupt. The first
  /// index in the intact batch header gives the truncation point.
  @Test func intactBodyRevealsTruncationOfCorruptFrame() throws {
    var log = try LogFixture()
    for i in 0..<6 { try log.segment.appendEntry(durable: UInt32(i)) }
    let replaced = try log.segment.appendBatch(
      [.filler(80, 1), .filler(80, 2)], durable: 6, truncateAfter: 4)
    try log.segment.appendEntry(durable: 7)
    try log.segment.appendMarker()
    try log.segment.flipBit(at: replaced.offset + 40)
    #expect(try log.diagnose().blockingFindings.first?.rangeDescription == "entries 5-6")
    #expect(try log.indices == [1, 2, 3, 4, 7])
    #expect(try repair(log.disk).losses == [Loss(5...7)])
    #expect(try repair(log.disk, .after).losses == [Loss(1...6)])
    #expect(try repair(log.disk, accepting: [Loss(5...7)]).isAccepted)
    try expectWritable(log.disk, preserving: try entries(log.disk))
  }

  /// A loss has no upper bound if only a sync marker and a torn frame follow it.
  ///
  /// The sync marker proves that the zeroed frame existed, but not how many entries it had.
  @Test func lossBeforeDiscardedTailIsOpenEnded() throws {
    var log = try LogFixture()
    for i in 0..<3 { try log.segment.appendEntry(durable: UInt32(i)) }
    let lost = try log.segment.appendBatch([.filler(90), .filler(90)], durable: 3)
    try log.segment.appendMarker()
    try log.segment.appendEntry(6000, durable: 5)
    try log.segment.zero(lost.range)
    // Tear the last frame, whose first index would otherwise bound the loss.
    try log.segment.zeroSector(0, of: log.segment.frames[5])
    #expect(try log.diagnose().blockingFindings.first?.rangeDescription == "entries from 4 onward")
    #expect(try repair(log.disk).losses == [Loss(first: 4)])
  }

  /// A zeroed last frame is a loss with no upper bound if the manifest records a clean close after
  /// that frame.
  @Test func zeroedDurableFrameIsAnOpenEndedLoss() throws {
    let log = try makeLogWithLargeBatch(hasMarker: false)
    try log.segment.zero(log.segment.frames[10].range)
    let finding = try #require(try log.diagnose().blockingFindings.first)
    #expect(
      finding.verdict == .corruptBatch && finding.rangeDescription == "entries from 11 onward")
    #expect(try repair(log.disk).losses == [Loss(first: 11)])
    // Replay must report the damage instead of treating the zeros as the end of the log.
    let readable = try log.readAll()
    #expect(readable.entries.count == 10 && readable.damage == 1)
  }

  @Test func replayReportsMissingActiveSegment() throws {
    let log = try makeDamagedLog(.missingActive)
    let readable = try log.readAll()
    #expect(readable.entries.map(\.index) == Array(1...7) && readable.damage == 1)
  }

  /// Without a manifest, a corrupt segment header cannot be restored. Repair must report the
  /// segment's entries as lost instead of treating the file as a leftover.
  @Test func corruptHeaderWithoutManifestIsALoss() throws {
    let log = try makeDamagedLog(.lostManifest)
    try removeManifests(log.disk)
    try log.segment.flipBit(at: 40)
    #expect(try repair(log.disk).losses == [Loss(first: 8)])
    let first = try #require(try log.disk.list().first { SegmentName($0.name) != nil })
    let otherLog = try makeDamagedLog(.lostManifest)
    try removeManifests(otherLog.disk)
    try otherLog.disk.flipBit(first.name, at: 40)
    #expect(try repair(otherLog.disk).losses == [Loss(1...4)])
    #expect(try repair(otherLog.disk, accepting: [Loss(1...4), Loss(5...7)]).isAccepted)
    try expectWritable(otherLog.disk, preserving: try entries(otherLog.disk))
  }

  /// Repair reports a loss if the last remaining segment is sealed, because a segment is sealed
  /// only after its successor has been created.
  @Test func sealedLastSegmentImpliesLostSuccessor() throws {
    var log = try LogFixture()
    for i in 0..<4 { try log.segment.appendEntry(durable: UInt32(i)) }
    try log.roll(isSealed: true)
    try log.segment.appendEntry()
    try log.disk.remove(log.segment.name)
    try removeManifests(log.disk)
    #expect(try repair(log.disk).losses == [Loss(first: 5)])
  }

  // MARK: Read errors

  /// Repair discards an unreadable batch only if the accepted loss covers its entries, because the
  /// batch may become readable later.
  @Test(arguments: [0, 1, 3])
  func unreadableBatchIsDiscardedOnlyIfLossIsAccepted(_ sector: Int) throws {
    var log = try LogFixture()
    for i in 0..<3 { try log.segment.appendEntry(6000, durable: UInt32(i)) }
    try log.segment.appendMarker()
    let failed = log.segment.frames[1].offset / Layout.sector + sector
    log.disk.faults = [.unreadable(file: log.segment.name, sector: failed)]
    for accepted in [[], [Loss(1...1)], [Loss(3...9)]] {
      do {
        _ = try repair(log.disk, accepting: accepted)
        Issue.record("expected repair to fail with a read error")
      } catch let error as LogError {
        #expect(error.code == .storage)
        #expect(error.message.contains("byte \(failed * Layout.sector)"))
        #expect(error.message.contains("`--accept-loss 2`"))
      }
    }
    log.disk.faults = []
    #expect(try repair(log.disk).isNoOp)
    log.disk.faults = [.unreadable(file: log.segment.name, sector: failed)]
    let plan = try repair(log.disk, .after, accepting: [Loss(1...2)])
    #expect(plan.isAccepted && plan.losses == [Loss(1...2)])
    try LogFixture.open(log.disk)
    #expect(try log.indices == [3])
  }

  @Test func unreadableFreeSpaceDoesNotPreventRepair() throws {
    var log = try LogFixture()
    for i in 0..<3 { try log.segment.appendEntry(6000, durable: UInt32(i)) }
    let end = try log.segment.appendMarker().end
    try log.segment.flipBit(at: log.segment.frames[1].offset + 2000)
    let free = (end + Layout.page) / Layout.sector
    log.disk.faults = [.unreadable(file: log.segment.name, sector: free)]
    let plan = try repair(log.disk, .after, accepting: [Loss(1...2)])
    #expect(plan.isAccepted && plan.losses == [Loss(1...2)])
    try LogFixture.open(log.disk)
    #expect(try log.indices == [3])
  }

  /// An unreadable sector after a torn batch prevents opening only if it starts a page.
  ///
  /// Frames are page-aligned, so only the first sector of a page can contain a frame that proves
  /// the torn batch durable.
  @Test(arguments: [0, 1, 7])
  func unreadableSectorAfterTornTailPreventsOpenOnlyAtPageStart(_ sector: Int) throws {
    var log = try LogFixture()
    try log.segment.appendEntry()
    let last = try log.segment.appendEntry(2000, durable: 1)
    try log.segment.zero(last.bodyEnd - 600..<last.end)
    let failed = (last.end + Layout.page) / Layout.sector + sector
    log.disk.faults = [.unreadable(file: log.segment.name, sector: failed)]
    if sector == 0 {
      #expect(try log.diagnose().blockingFindings.map(\.verdict) == [.inputOutput])
      #expect(throws: LogError.self) { try repair(log.disk) }
      let plan = try repair(log.disk, accepting: [Loss(first: 2)])
      #expect(plan.isAccepted && plan.losses == [Loss(first: 2)])
    } else {
      #expect(try log.diagnose().blockingFindings.isEmpty)
      #expect(try log.diagnose().findings.map(\.verdict) == [.tornBody])
      let faults = log.disk.faults
      let plan = try repair(log.disk)
      #expect(plan.isAccepted && plan.losses.isEmpty)
      log.disk.faults = faults
    }
    try LogFixture.open(log.disk)
    #expect(try log.indices == [1])
  }

  /// Repair fails if a segment header is unreadable and there is no manifest. The header may still
  /// be intact, so the segment must not be treated as lost.
  @Test func unreadableHeaderWithoutManifestPreventsRepair() throws {
    let log = try makeDamagedLog(.lostManifest)
    try removeManifests(log.disk)
    log.disk.faults = [.unreadable(file: log.segment.name, sector: 0)]
    do {
      _ = try repair(log.disk, accepting: [Loss(first: 1)])
      Issue.record("expected repair to fail with a read error")
    } catch let error as LogError {
      #expect(error.code == .storage)
    }
  }

  // MARK: Lost votes

  /// If both vote files are corrupt, no entries are lost, but the plan must advise the operator to
  /// restore a vote file first.
  @Test func repairPlanExplainsLostVote() throws {
    let log = try makeDamagedLog(.lostManifest)
    for name in VoteFile.names { try log.disk.flipBit(name, at: 30) }
    let plan = try repair(log.disk)
    #expect(plan.losses.isEmpty && plan.isAccepted && !plan.steps.isEmpty)
    #expect(plan.notes.count == 1 && plan.notes[0].contains("vote-0 or vote-1"))
    // The note must also appear if there is no manifest to validate the vote files against.
    let withoutManifest = try makeDamagedLog(.lostManifest)
    try removeManifests(withoutManifest.disk)
    for name in VoteFile.names { try withoutManifest.disk.flipBit(name, at: 30) }
    #expect(try repair(withoutManifest.disk).notes.contains { $0.contains("vote-0 or vote-1") })
  }

  // MARK: Lost manifests

  /// A rebuilt manifest describes the same segments as the original.
  ///
  /// Repair used to set `hasDiscardedTail` on every segment, which caused a trap when the active
  /// segment was later sealed.
  @Test func rebuiltManifestMatchesOriginal() throws {
    let log = try makeDamagedLog(.lostManifest)
    let kept = try entries(log.disk)
    #expect(kept.map(\.index) == Array(1...11))
    try removeManifests(log.disk)
    let plan = try repair(log.disk)
    #expect(plan.isAccepted && plan.losses.isEmpty && plan.stale == [Loss(1...11)])
    let state = try #require(try log.diagnose().evidence.manifest).state
    #expect(state.segments.map(\.uid) == log.state.segments.map(\.uid))
    #expect(state.segments.map(\.end) == log.state.segments.map(\.end))
    // The segments are still sealed, unsealed and active, respectively.
    #expect(state.segments.map(\.seal) == log.state.segments.map(\.seal))
    #expect(state.segments.map(\.hasDiscardedTail) == [false, false, false])
    #expect(state.incarnation == log.state.incarnation)
    try expectWritable(log.disk, preserving: kept)
  }

  /// After a manifest rebuild, entries that were copied forward appear only once. The test causes
  /// the copy by reopening the log without closing it.
  @Test(arguments: [true, false])
  func rebuildDoesNotDuplicateCopiedEntries(_ isAppendedTo: Bool) throws {
    let disk = SimulatedDisk()
    var log = try EngineFixture(disk)
    try log.append(3)
    log = try EngineFixture(disk, seed: 7)
    if isAppendedTo { try log.append(2) }
    let kept = try entries(disk)
    #expect(kept.count == (isAppendedTo ? 5 : 3))
    try removeManifests(disk)
    #expect(try repair(disk).losses.isEmpty)
    #expect(try entries(disk) == kept)
    try expectWritable(disk, preserving: kept)
  }

  /// A later segment starts at entry 4. The old entries 4-6 must neither reappear nor be reported
  /// as lost.
  @Test func rebuildAppliesTruncationByLaterSegment() throws {
    var log = try LogFixture()
    for i in 0..<6 { try log.segment.appendEntry(durable: UInt32(i)) }
    try log.segment.appendMarker()
    let ended = try log.roll(isSealed: true)
    let header = SegmentFixture.header(
      firstIndex: 4, salt: 5, sequence: 9, group: log.state.group)
    var next = try SegmentFixture(on: log.disk, header: header)
    try next.appendEntry(50)
    try next.appendMarker()
    try log.disk.remove(log.segment.name)
    try removeManifests(log.disk)
    #expect(try repair(log.disk).losses.isEmpty)
    let kept = try entries(log.disk)
    #expect(kept.map(\.index) == [1, 2, 3, 4] && kept[3].payload.count == 50)
    let state = try #require(try log.diagnose().evidence.manifest).state
    #expect(state.segments[0].uid == ended.header.uid && state.segments[0].seal != nil)
    try expectWritable(log.disk, preserving: kept)
  }

  /// An empty segment that overlaps existing entries does not truncate them when the manifest is
  /// rebuilt. Such a segment was created for a truncation but never received a frame.
  @Test func emptyOverlappingSegmentDoesNotTruncate() throws {
    var log = try LogFixture()
    for i in 0..<6 { try log.segment.appendEntry(durable: UInt32(i)) }
    try log.segment.appendMarker()
    _ = try SegmentFixture(
      on: log.disk,
      header: SegmentFixture.header(firstIndex: 4, salt: 5, sequence: 9, group: log.state.group))
    let kept = try entries(log.disk)
    try removeManifests(log.disk)
    let plan = try repair(log.disk)
    #expect(plan.losses.isEmpty && plan.stale == [Loss(1...6)])
    #expect(try entries(log.disk) == kept && kept.count == 6)
    try expectWritable(log.disk, preserving: kept)
  }

  @Test func rebuildRejectsSegmentsFromTwoClusters() throws {
    let log = try makeDamagedLog(.lostManifest)
    var other = try SegmentFixture(
      on: log.disk, header: SegmentFixture.header(sequence: 7, group: UID(high: 1, low: 1)))
    try other.appendEntry()
    try removeManifests(log.disk)
    do {
      _ = try repair(log.disk)
      Issue.record("repair accepted segments from two clusters")
    } catch let error as LogError {
      #expect(error.code == .foreign)
    }
  }

  /// A lost manifest produces only verdict P. The segments must not also be reported as orphans.
  @Test func lostManifestProducesOneFinding() throws {
    let log = try makeDamagedLog(.lostManifest)
    try removeManifests(log.disk)
    #expect(try log.diagnose(.full).findings.map(\.verdict) == [.manifestLost])
  }

  // MARK: Lost manifest edits

  /// If both manifests predate a copy-forward and the new segment has received appends, the log
  /// refuses to open. Recovery used to delete that segment along with the new entries.
  @Test func unlistedCopyWithNewEntriesIsNotDeleted() throws {
    let disk = SimulatedDisk()
    var log = try EngineFixture(disk)
    try log.append(3)
    let older = try ManifestHeader.names.map { (name: $0, bytes: try disk.bytes(of: $0)) }
    log = try EngineFixture(disk, seed: 7)
    let copy = log.activeName
    try log.append(2)
    let kept = try entries(disk)
    #expect(kept.count == 5)
    for (name, bytes) in older {
      try disk.remove(name)
      try disk.createFile(name, bytes)
    }
    let before = try disk.contents()
    #expect(before[copy] != nil)
    #expect(try LogFixture.diagnose(disk).blockingFindings.map(\.verdict) == [.corruptManifest])
    #expect(throws: LogError.self) {
      _ = try LogOpener.open(disk, options: EngineFixture.options, seed: 5, reporter: .silent)
    }
    #expect(try disk.contents() == before)
    let plan = try repair(disk)
    #expect(plan.losses.isEmpty)
    #expect(try entries(disk) == kept)
    try expectWritable(disk, preserving: kept)
  }

  /// Creates a log with an unsynced entry and interrupts recovery after it copies the segment but
  /// before it replaces the manifest.
  private func makePartiallyRecoveredLog() throws -> (log: LogFixture, copy: String) {
    var log = try LogFixture()
    try log.segment.appendEntry()
    try log.segment.appendEntry(durable: 1)
    var generator = SeededGenerator(seed: 4)
    let plan = try RecoveryPlan.make(
      for: try log.diagnose(), in: log.disk, options: LogFixture.options, using: &generator)
    let copy = plan.opened.active.record.fileName
    #expect(copy != log.segment.name)
    var executor = DiskExecutor(directory: log.disk)
    for step in plan.steps {
      try executor.run(step)
      if case .rename(_, copy) = step { break }
    }
    #expect(try log.disk.list().contains { $0.name == copy })
    return (log, copy)
  }

  @Test func redundantCopyFromInterruptedRecoveryIsDeleted() throws {
    let (log, copy) = try makePartiallyRecoveredLog()
    #expect(try log.diagnose().findings.allSatisfy { $0.verdict == .leftover })
    try LogFixture.open(log.disk)
    #expect(try log.indices == [1, 2])
    #expect(try log.disk.list().allSatisfy { $0.name != copy })
    #expect(throws: StorageError.self) { try log.disk.bytes(of: "quarantine/\(copy)") }
  }

  /// An unlisted copy of a segment is quarantined if it has an entry that the original lacks. Here,
  /// entry 2 of the original never reached the disk, but recovery cannot distinguish that from a
  /// lost manifest edit.
  @Test func copyWithEntryMissingFromSourceIsQuarantined() throws {
    let (log, copy) = try makePartiallyRecoveredLog()
    try log.segment.zero(log.segment.frames[1].range)
    let bytes = try log.disk.bytes(of: copy)
    let finding = try #require(try log.diagnose().findings.first { $0.file == copy })
    #expect(finding.verdict == .orphan)
    try LogFixture.open(log.disk)
    #expect(try log.indices == [1])
    #expect(try log.disk.bytes(of: "quarantine/\(copy)") == bytes)
  }

  /// An unlisted copy of a segment is quarantined if one of its payloads differs from the original.
  @Test func copyWithDifferentPayloadIsQuarantined() throws {
    let (log, copy) = try makePartiallyRecoveredLog()
    let bytes = try log.disk.bytes(of: copy)
    let old = log.segment.frames[1]
    var builder = BatchBuilder(group: log.segment.header.group, firstIndex: 2)
    builder.append(Bytes.filler(100, 99).span, kind: .data, term: log.segment.lastTerm)
    let other = builder.finish(.none).framed(old.frame, seed: log.segment.header.seed)
    #expect(other.bytes != old.bytes)
    try log.disk.write(other.bytes, to: log.segment.name, at: old.offset)
    let finding = try #require(try log.diagnose().findings.first { $0.file == copy })
    #expect(finding.verdict == .orphan)
    try LogFixture.open(log.disk)
    #expect(try log.disk.bytes(of: "quarantine/\(copy)") == bytes)
  }

  @Test func repairAddsUnlistedSegmentsThatContinueLog() throws {
    var log = try LogFixture()
    for i in 0..<3 { try log.segment.appendEntry(durable: UInt32(i)) }
    var next = try log.makeNextSegment()
    try next.appendEntry()
    try next.appendEntry()
    var third = try SegmentFixture(
      on: log.disk,
      header: SegmentFixture.header(
        firstIndex: 6, salt: 6, sequence: next.header.sequence + 1, group: log.state.group))
    try third.appendEntry()
    #expect(try log.diagnose().blockingFindings.map(\.verdict) == [.unlistedContinuation])
    let plan = try repair(log.disk)
    #expect(plan.losses.isEmpty && plan.stale == [Loss(1...6)])
    try expectValidManifest(log.disk)
    let kept = try entries(log.disk)
    #expect(kept.map(\.index) == [1, 2, 3, 4, 5, 6])
    try expectWritable(log.disk, preserving: kept)
  }

  // MARK: Quarantine

  /// Repair makes backups even for problems that recovery would fix automatically.
  @Test func repairBacksUpFilesBeforeModifyingThem() throws {
    var log = try LogFixture()
    for i in 0..<3 { try log.segment.appendEntry(durable: UInt32(i)) }
    try log.roll(isSealed: false)
    try log.segment.appendEntry()
    try log.segment.appendEntry(durable: 1)
    try log.disk.flipBit(VoteFile.names[0], at: 30)
    let before = try log.disk.contents()
    let number = log.position.number
    let plan = try repair(log.disk)
    #expect(plan.isAccepted && plan.losses.isEmpty)
    let after = try log.disk.contents()
    var saved = 0
    for (name, bytes) in before where after[name] != bytes {
      saved += 1
      let copy = "quarantine/\(name).before-edit-\(number + 1)"
      #expect(try log.disk.bytes(of: copy) == bytes, "\(name)")
    }
    #expect(saved >= 5)
    #expect(try log.indices == [1, 2, 3, 4, 5])
    // The backups must be durable before the first write.
    let firstChange = plan.steps.firstIndex { if case .write = $0 { true } else { false } }
    let lastCopy = plan.steps.lastIndex { if case .copy = $0 { true } else { false } }
    let synced = plan.steps.firstIndex(of: .syncDirectory("quarantine"))
    let order = [try #require(lastCopy), try #require(synced), try #require(firstChange)]
    #expect(order == order.sorted())
  }

  /// A quarantined file gets a numeric suffix if its name is taken, which can happen when a segment
  /// sequence number is reused.
  @Test func quarantineDoesNotOverwriteFileWithSameName() throws {
    let log = try LogFixture()
    var orphan = try SegmentFixture(
      on: log.disk,
      header: SegmentFixture.header(firstIndex: 7, salt: 3, sequence: 9, group: log.state.group))
    try orphan.appendEntry()
    let bytes = try log.disk.bytes(of: orphan.name)
    try log.disk.createFile("quarantine/\(orphan.name)", Bytes("set aside before"))
    try LogFixture.open(log.disk)
    #expect(try log.disk.bytes(of: "quarantine/\(orphan.name)") == Bytes("set aside before"))
    #expect(try log.disk.bytes(of: "quarantine/\(orphan.name).2") == bytes)
  }

  // MARK: Other verdicts

  /// Repair fixes a sealed segment whose digest no longer matches. A bit flip in padding causes
  /// such a mismatch but leaves every frame valid.
  @Test func repairFixesDigestMismatch() throws {
    var log = try LogFixture()
    for i in 0..<3 { try log.segment.appendEntry(durable: UInt32(i)) }
    let sealed = try log.roll(isSealed: true)
    try log.segment.appendEntry()
    try log.segment.appendMarker()
    try sealed.flipBit(at: sealed.frames[1].end - 1)
    #expect(try log.diagnose().findings.isEmpty)
    #expect(try log.diagnose(.full).findings.map(\.verdict) == [.badFooter])
    _ = try repair(log.disk)
    #expect(try log.diagnose(.full).findings.isEmpty)
    #expect(try log.indices == [1, 2, 3, 4])
  }

  @Test func filesCreatedByLiveWriterAreNotReported() throws {
    var log = try LogFixture()
    try log.segment.appendEntry()
    try log.segment.appendMarker()
    var next = try log.makeNextSegment()
    try next.appendBatch([.filler(10)], manifestEdit: log.position.number + 1)
    _ = try SegmentFixture(
      on: log.disk,
      header: SegmentFixture.header(firstIndex: 3, salt: 8, sequence: 7, group: log.state.group))
    try log.disk.createFile("spare-4", .zeros(100))
    try log.disk.createFile(ManifestHeader.temporaryName, .zeros(100))
    #expect(try LogFixture.diagnose(log.disk, isLive: true).findings.isEmpty)
    #expect(
      try log.diagnose().blockingFindings.map(\.verdict) == [
        .corruptManifest, .unlistedContinuation,
      ])
  }

  /// The header has an unknown feature bit that lets older versions read the segment but not modify
  /// it.
  @Test(arguments: [true, false])
  func readOnlySegmentFeatureAllowsReadingButNotWriting(_ isActive: Bool) throws {
    var log = try LogFixture()
    let newer = log.segment.header.encoded().replacing(at: 20, with: UInt32(1) << 4)
      .updatingChecksum(at: 8, covering: 12..<Layout.segmentHeader)
    let header = try SegmentHeader(decoding: newer.span)
    #expect(header.isReadOnly)
    var state = log.state
    state.segments[0].headerChecksum = header.checksum
    try log.rewriteManifests(state)
    try log.disk.write(newer, to: log.segment.name, at: 0)
    log.segment = try SegmentFixture(
      on: log.disk, header: header, capacity: log.segment.capacity, exists: true)
    try log.segment.appendEntry()
    try log.segment.appendEntry(durable: 1)
    if !isActive {
      try log.roll(isSealed: false)
      try log.segment.appendEntry()
    }
    #expect(try log.indices == (isActive ? [1, 2] : [1, 2, 3]))
    try log.expectOpenFails(.unsupported)
    do {
      _ = try repair(log.disk)
    } catch let error as LogError {
      #expect(error.code == .unsupported)
      return
    }
    // The repair may succeed only if it has nothing to fix.
    #expect(try log.diagnose(.full).findings.isEmpty)
  }
}
