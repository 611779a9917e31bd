import LogBuffers
import LogFormat
import LogIO
import LogRecovery
import LogStorage
import SimulatedIO
import SystemPackage
import Testing

/// Tests the disk jobs that `LogEngine` emits and how it handles their results.
@Suite struct LogEngineTests {
  @Test func appendsDuringSyncShareNextSync() throws {
    let fixture = try EngineFixture()
    _ = try fixture.append("first")
    let first = try fixture.requireWriterJob()
    for i in 1...50 { _ = try fixture.append("entry \(i)") }
    #expect(fixture.nextWriterSteps() == nil)
    #expect(fixture.engine.durableIndex == 0)
    fixture.engine.completed(first.id, nil, now: .zero)
    #expect(fixture.engine.durableIndex == 1)
    let second = try fixture.requireWriterJob()
    #expect(second.steps.count == 2)
    fixture.engine.completed(second.id, nil, now: .zero)
    #expect(fixture.engine.durableIndex == 51)
  }

  @Test func suffixReplacementUsesOneWriteAndOneSync() throws {
    let fixture = try EngineFixture()
    for i in 1...5 { _ = try fixture.append("entry \(i)") }
    try fixture.runUntilIdle()
    _ = try fixture.engine.truncate(after: 3)
    #expect(try fixture.append("new 4") == 4)
    let job = try fixture.requireWriterJob()
    guard job.steps.count == 2, case .write = job.steps[0], case .sync = job.steps[1] else {
      Issue.record("\(job.steps)")
      return
    }
    fixture.engine.completed(job.id, nil, now: .zero)
    #expect(fixture.engine.durableIndex == 4)
    #expect(fixture.engine.lastIndex == 4)
  }

  @Test func hardStateTakesEffectOnlyAfterSync() throws {
    let fixture = try EngineFixture()
    let ticket = try fixture.engine.save(HardState(term: 3, vote: 1))
    let job = try fixture.requireWriterJob()
    #expect(fixture.engine.hardState == HardState())
    #expect(fixture.engine.writtenTicket < ticket)
    // The first copy must be synced before the second is written.
    let names = job.steps.compactMap { step -> String? in
      switch step {
      case .write(let name, _, _, _): "write \(name)"
      case .sync(let name): "sync \(name)"
      default: nil
      }
    }
    #expect(names == ["write vote-0", "sync vote-0", "write vote-1", "sync vote-1"])
    fixture.engine.completed(job.id, nil, now: .zero)
    #expect(fixture.engine.hardState == HardState(term: 3, vote: 1))
  }

  @Test func failedSyncPoisonsLogWithoutRetry() throws {
    let fixture = try EngineFixture()
    _ = try fixture.append("doubtful")
    let job = try fixture.requireWriterJob()
    let error = StorageError(.sync, path: "wal", errno: .ioError)
    fixture.engine.completed(job.id, StepFailure(step: job.steps[1], error: error), now: .zero)
    #expect(fixture.engine.poison?.code == .poisoned)
    #expect(fixture.nextWriterSteps() == nil)
    #expect(fixture.engine.durableIndex == 0)
    #expect(fixture.engine.drainFailures().count == 1)
    #expect(throws: LogError.self) { try fixture.append("later") }
  }

  /// A backup may have copied the failed write before it was erased.
  @Test func indexOfAFailedWriteIsReusedInANewEpoch() throws {
    let fixture = try EngineFixture()
    _ = try fixture.append("failed")
    let (job, old) = (try fixture.requireWriterJob(), fixture.engine.epochs.epoch(at: 1))
    let error = StorageError(.write, path: "wal", errno: .noSpace)
    fixture.engine.completed(job.id, StepFailure(step: job.steps[0], error: error), now: .zero)
    while try fixture.driver.runNextJob(of: &fixture.engine) {}
    _ = try fixture.append("acknowledged")
    while try fixture.driver.runNextJob(of: &fixture.engine) {}
    #expect(fixture.engine.durableIndex == 1)
    #expect(fixture.engine.epochs.epoch(at: 1) != old)
  }

  /// A sync that fails with `ENOSPC` poisons the log. As with `EIO`, it is unknown which data
  /// reached the disk.
  @Test func diskFullDuringSyncPoisonsLog() throws {
    let fixture = try EngineFixture()
    _ = try fixture.append("doubtful")
    let job = try fixture.requireWriterJob()
    let error = StorageError(.sync, path: "wal", errno: .noSpace)
    fixture.engine.completed(job.id, StepFailure(step: job.steps[1], error: error), now: .zero)
    #expect(fixture.engine.poison?.code == .poisoned)
  }

  /// A write that fails with `ENOSPC` poisons the log if the file is the manifest, but not if it is
  /// a preallocated segment. The engine must take the file name from the disk step that failed. It
  /// cannot rely on the path in the error, which a custom `StorageDirectory` may set to any text.
  @Test(arguments: [false, true])
  func failedStepDecidesWhetherAFullDiskPoisonsTheLog(failsInManifest: Bool) throws {
    let fixture = try EngineFixture()
    _ = try fixture.engine.reset(after: 10, term: 1)
    #expect(fixture.nextWriterSteps() == nil)
    let preallocation = fixture.engine.nextJob(.background, now: .zero)
    try fixture.execute(#require(preallocation), .background)
    let job = try fixture.requireWriterJob()
    let file = failsInManifest ? ManifestHeader.names[0] : "spare-1"
    let step = try #require(job.steps.first { $0.fileName == file })
    let misleadingPath = failsInManifest ? "/log/spare-1" : "unrelated"
    let error = StorageError(.write, path: misleadingPath, errno: .noSpace)
    fixture.engine.completed(job.id, StepFailure(step: step, error: error), now: .zero)
    let codes = fixture.engine.drainFailures().map(\.error.code)
    #expect(codes == [failsInManifest ? .poisoned : .diskFull])
  }

  @Test func idleLogWritesSyncMarker() throws {
    let fixture = try EngineFixture()
    _ = try fixture.append("last")
    try fixture.runUntilIdle()
    let due = fixture.engine.deadline
    let deadline = try #require(due)
    #expect(fixture.nextWriterSteps(at: deadline - .nanoseconds(1)) == nil)
    try fixture.runUntilIdle(at: deadline)
    // The sync marker shows that the batch was synced, so recovery does not need to copy the batch
    // to a new segment.
    let plan = try LogOpener.open(
      fixture.disk, options: fixture.engine.options, seed: 3, reporter: .silent)
    #expect(plan.opened.manifest.segments.count == 1)
  }

  /// A sync marker follows an explicit sync, even in sync mode `never`.
  ///
  /// Without the marker, corruption of the synced batch could be mistaken for a torn write.
  @Test func explicitSyncIsFollowedBySyncMarker() throws {
    let fixture = try EngineFixture { $0.syncMode = .never }
    _ = try fixture.append("last")
    _ = try fixture.engine.sync()
    try fixture.runUntilIdle()
    let due = fixture.engine.deadline
    let deadline = try #require(due)
    try fixture.runUntilIdle(at: deadline)
    #expect(fixture.engine.deadline == fixture.engine.options.watermarkInterval)
    let plan = try LogOpener.open(
      fixture.disk, options: fixture.engine.options, seed: 3, reporter: .silent)
    #expect(plan.opened.manifest.segments.count == 1)
  }

  @Test func syncIntervalIsHonoredUnderContinuousLoad() throws {
    let interval = Duration.milliseconds(10)
    let fixture = try EngineFixture {
      $0.syncMode = .interval(interval)
      $0.segmentBytes = 4 << 20
      $0.initialSegmentBytes = 4 << 20
    }
    var now = Duration.zero
    var oldestUnsynced: Duration?
    for i in 1...200 {
      _ = try fixture.append("entry \(i)")
      let job = fixture.engine.nextJob(.writer, now: now)
      let steps = try #require(job).steps
      // Append before the job completes, so that the writer is never idle.
      _ = try fixture.append("more")
      if steps.contains(where: { if case .sync = $0 { true } else { false } }) {
        oldestUnsynced = nil
      } else {
        oldestUnsynced = oldestUnsynced ?? now
      }
      let age = now - (oldestUnsynced ?? now)
      #expect(age <= interval, "unsynced for \(age)")
      fixture.engine.completed(job!.id, nil, now: now)
      now += .milliseconds(1)
    }
    #expect(fixture.engine.syncCount >= 18)
  }

  @Test func recoveryCopiesForwardBatchWithoutSyncMarker() throws {
    let fixture = try EngineFixture()
    _ = try fixture.append("last")
    try fixture.runUntilIdle()
    let plan = try LogOpener.open(
      fixture.disk, options: fixture.engine.options, seed: 3, reporter: .silent)
    #expect(plan.opened.manifest.segments.count == 2)
    #expect(plan.opened.active.end.index == 1)
    #expect(plan.opened.active.durableOrdinal == plan.opened.active.end.ordinal)
  }

  @Test func segmentsRollAndAreSealed() throws {
    let fixture = try EngineFixture {
      $0.segmentBytes = 16 << 10; $0.initialSegmentBytes = 16 << 10
    }
    for i in 1...20 {
      _ = try fixture.append("entry \(i)")
      try fixture.runUntilIdle()
    }
    let segments = fixture.engine.manifest.segments
    #expect(segments.count > 5)
    for segment in segments.dropLast() {
      #expect(segment.seal != nil)
      #expect(segment.end != nil)
    }
    for (a, b) in zip(segments, segments.dropFirst()) { #expect(a.end?.index == b.previousIndex) }
  }

  // MARK: Regressions and edge cases

  private func failWithDiskFull(_ fixture: EngineFixture, _ job: DiskJob, _ name: String = "wal") {
    let error = StorageError(.write, path: name, errno: .noSpace)
    fixture.engine.completed(job.id, StepFailure(step: job.steps[0], error: error), now: .zero)
  }

  /// A truncation below the index of a pending compaction is rejected, even after another
  /// compaction has failed. The engine used to accept the truncation, which left the start of the
  /// log after its end.
  @Test func failedCompactionDoesNotAffectOtherPendingCompactions() throws {
    let fixture = try EngineFixture()
    for i in 1...10 { _ = try fixture.append("entry \(i)") }
    try fixture.runUntilIdle()
    _ = try fixture.engine.truncate(after: 5)
    let truncation = try fixture.requireWriterJob()
    for i in 6...10 { _ = try fixture.append("new \(i)") }
    _ = try fixture.engine.compact(through: 8)
    _ = try fixture.engine.compact(through: 4)
    fixture.engine.completed(truncation.id, nil, now: .zero)
    failWithDiskFull(fixture, try fixture.requireWriterJob())
    let erasure = try fixture.requireWriterJob()
    fixture.engine.completed(erasure.id, nil, now: .zero)
    // The compaction through 8 has failed. The compaction through 4 is still valid and starts now.
    let compaction = try fixture.requireWriterJob()
    #expect(throws: LogError.self) { try fixture.engine.truncate(after: 2) }
    fixture.engine.completed(compaction.id, nil, now: .zero)
    try fixture.runUntilIdle()
    #expect(fixture.engine.firstIndex == 5 && fixture.engine.manifest.firstIndex == 5)
    #expect(try fixture.append("next") == 6)
    try fixture.runUntilIdle()
    #expect(fixture.engine.durableIndex == 6)
  }

  /// A truncation must report success if and only if the entries were removed.
  ///
  /// Regression test (simulation with `--faults`, seed 2): of two pending truncations to the same
  /// index, the second was reported as successful even though the first had failed and the entries
  /// remained.
  @Test func repeatedTruncationReportsItsActualOutcome() throws {
    let fixture = try EngineFixture()
    for i in 1...5 { _ = try fixture.append("entry \(i)") }
    try fixture.runUntilIdle()
    _ = try fixture.append("on its way")
    let frame = try fixture.requireWriterJob()
    _ = try fixture.engine.truncate(after: 3)
    let second = try fixture.engine.truncate(after: 3)
    failWithDiskFull(fixture, frame)
    try fixture.runUntilIdle()
    let failed = fixture.engine.drainFailures().flatMap(\.tickets).contains { $0.contains(second) }
    let last = fixture.engine.lastIndex
    #expect(failed == (last == 5), "the log ends at \(last)")
    // With no pending requests, truncating at the last index is equivalent to a sync.
    _ = try fixture.engine.truncate(after: last)
    #expect(try fixture.requireWriterJob().steps.isEmpty)
  }

  /// Preallocation starts once 1/16 of the active segment is used, so that a roll need not wait.
  @Test func nextSegmentIsPreallocatedEarly() throws {
    let fixture = try EngineFixture {
      $0.segmentBytes = 256 << 10
      $0.initialSegmentBytes = 256 << 10
    }
    func write() throws {
      _ = try fixture.append("entry")
      let job = try fixture.requireWriterJob()
      fixture.engine.completed(job.id, nil, now: .zero)
    }
    for _ in 1...4 {
      try write()
      let hasWork = fixture.engine.hasWork(.background)
      #expect(!hasWork)
    }
    try write()
    let job = fixture.engine.nextJob(.background, now: .zero)
    #expect(job?.steps.first == .create("spare-1", zeros: 256 << 10))
  }

  /// When a small write extends past the zero-filled range, the engine writes more zeros after it,
  /// so that later writes go to blocks that are already initialized. The engine does not do this
  /// for large writes, because it would double the number of bytes written.
  @Test func onlySmallWritesAddZeroFill() throws {
    let fixture = try EngineFixture {
      $0.segmentBytes = 1 << 20
      $0.initialSegmentBytes = 1 << 20
      $0.zeroFillBytes = 16 << 10
      $0.compression = .none
    }
    /// Writes one payload of each size and returns the number of zero bytes after each write.
    func zeroFill(after sizes: [Int]) throws -> [Int] {
      try sizes.map { size in
        _ = try fixture.append(String(repeating: "a", count: size))
        let job = try fixture.requireWriterJob()
        fixture.engine.completed(job.id, nil, now: .zero)
        guard case .write(_, _, _, let zeros)? = job.steps.first else { return -1 }
        return zeros
      }
    }
    #expect(
      try zeroFill(after: [Int](repeating: 100, count: 7)) == [16384, 0, 0, 0, 0, 16384, 0])
    // A large write extends past the zero-filled range and adds no zeros.
    #expect(try zeroFill(after: [40_000, 100, 100]) == [0, 16384, 0])
    // Zero fill stops at the end of the segment.
    #expect(try zeroFill(after: [950_000, 100]) == [0, 12288])
  }

  @Test(arguments: [1, 5]) func zeroFillMovesIntoPausesBetweenWrites(milliseconds: Int) throws {
    let fixture = try EngineFixture {
      ($0.segmentBytes, $0.initialSegmentBytes, $0.zeroFillBytes) = (1 << 20, 1 << 20, 64 << 10)
    }
    var (inlineCount, zeroedEnd) = (0, 0)
    for now in (1...60).map({ Duration.milliseconds($0 * milliseconds) }) {
      _ = try fixture.append("entry")
      while let job = fixture.engine.nextJob(.writer, now: now) {
        try fixture.execute(job, .writer, at: now)
        guard case .write(_, let bytes, let offset, let zeros)? = job.steps.first, zeros > 0 else {
          continue
        }
        #expect(offset + bytes.count >= zeroedEnd, "a range was filled twice")
        zeroedEnd = offset + bytes.count + zeros
        if !bytes.isEmpty { inlineCount += 1 }
      }
    }
    #expect(inlineCount == (milliseconds == 1 ? 4 : 1))
  }

  /// A reopened log does not zero-fill a range that an earlier boot may already have filled. If a
  /// crash interrupted the rewriting of those blocks, it could leave garbage after the last frame.
  @Test func reopenedLogDoesNotRepeatZeroFill() throws {
    let fixture = try EngineFixture()
    _ = try fixture.append("before")
    try fixture.runUntilIdle()
    let markerDeadline = fixture.engine.deadline
    try fixture.runUntilIdle(at: try #require(markerDeadline))
    let reopened = try EngineFixture(on: fixture.disk.afterProcessCrash(), seed: 3)
    let segments = [fixture.engine.active.record.uid, reopened.engine.active.record.uid]
    #expect(segments[0] == segments[1], "recovery should reuse the active segment")
    _ = try reopened.append("behind")
    guard case .write(_, _, _, let zeros)? = try reopened.requireWriterJob().steps.first else {
      Issue.record("expected the job to start with a write")
      return
    }
    #expect(zeros == 0)
  }

  /// The engine does not preallocate a segment that would exceed the quota.
  ///
  /// Regression test: the engine started such a preallocation even though the quota check had
  /// failed. When the preallocation failed too, the engine lost track of the batch that was being
  /// written, and assigned the same index to a second entry.
  @Test func preallocationRespectsQuota() throws {
    let fixture = try EngineFixture {
      $0.reserveBytes = 128 << 10
      $0.bytesMax = 470_000
      $0.compression = .none
    }
    let reserve = fixture.engine.nextJob(.background, now: .zero)
    let reserveJob = try #require(reserve)
    // The second append requests a preallocated segment that fits within the quota.
    for _ in 1...2 {
      _ = try fixture.append("small")
      try fixture.execute(fixture.requireWriterJob(), .writer)
    }
    let large = Bytes([UInt8](repeating: 7, count: 250_000))
    _ = try fixture.engine.append(large.span, term: 0)
    #expect(fixture.nextWriterSteps() == nil)
    fixture.engine.completed(reserveJob.id, nil, now: .zero)
    #expect(fixture.nextWriterSteps() == nil)
    #expect(fixture.engine.drainFailures().map(\.error.code) == [.quotaExceeded])
    let preallocation = fixture.engine.nextJob(.background, now: .zero)
    #expect(preallocation == nil)
    #expect(try fixture.append("a") == 3)
    let frame = try fixture.requireWriterJob()
    if let preallocation { failWithDiskFull(fixture, preallocation, "spare-1") }
    #expect(try fixture.append("b") == 4)
    try fixture.execute(frame, .writer)
    try fixture.runUntilIdle()
    #expect(fixture.engine.durableIndex == 4)
  }

  /// A segment keeps enough space for a sync marker after its last batch.
  ///
  /// Regression test: the last batch of a full segment got no sync marker, so corruption in that
  /// batch was mistaken for a torn write.
  @Test(arguments: [5000, 2000, 100, 8000])
  func fullSegmentLeavesSpaceForSyncMarker(_ bytes: Int) throws {
    let fixture = try EngineFixture {
      $0.segmentBytes = 16 << 10; $0.initialSegmentBytes = 16 << 10; $0.compression = .none
    }
    let payload = Bytes([UInt8](repeating: 7, count: bytes))
    for _ in 1...12 {
      _ = try fixture.engine.append(payload.span, term: 0)
      try fixture.runUntilIdle()
      let due = fixture.engine.deadline
      try fixture.runUntilIdle(at: try #require(due))
      let plan = try LogOpener.open(
        copy(fixture.disk), options: fixture.engine.options, seed: 3, reporter: .silent)
      // Recovery keeps the active segment only if every batch is proven durable.
      #expect(plan.opened.active.record.uid == fixture.engine.active.record.uid)
    }
  }

  /// A segment keeps enough space for its sync marker and footer, even if every entry has a new
  /// term and therefore enlarges the footer.
  @Test func batchWithManyTermsLeavesSpaceForMarkerAndFooter() throws {
    let fixture = try EngineFixture {
      $0.segmentBytes = 64 << 10; $0.initialSegmentBytes = 64 << 10; $0.compression = .none
    }
    var term: Term = 1
    for _ in 1...12 {
      for _ in 1...1500 {
        _ = try fixture.engine.append(Bytes("x").span, term: term)
        term += 1
      }
      try fixture.runUntilIdle()
      let due = fixture.engine.deadline
      try fixture.runUntilIdle(at: try #require(due))
      let plan = try LogOpener.open(
        copy(fixture.disk), options: fixture.engine.options, seed: 3, reporter: .silent)
      #expect(plan.opened.active.record.uid == fixture.engine.active.record.uid)
    }
    let segments = fixture.engine.manifest.segments
    #expect(segments.count >= 3)
    for segment in segments.dropLast() {
      #expect(try #require(segment.seal).size <= segment.capacity)
    }
  }

  /// The engine has no sync marker deadline while a close request waits for the background lane.
  /// The marker cannot be written during that wait, so a deadline would wake the writer needlessly.
  @Test func blockedRequestClearsSyncMarkerDeadline() throws {
    let fixture = try EngineFixture { $0.reserveBytes = 64 << 10 }
    let reserve = fixture.engine.nextJob(.background, now: .zero)
    let reserveJob = try #require(reserve)
    _ = try fixture.append("last")
    try fixture.execute(try fixture.requireWriterJob(), .writer)
    let due = fixture.engine.deadline
    #expect(due != nil)
    _ = try fixture.engine.close()
    #expect(fixture.nextWriterSteps(at: .seconds(1)) == nil)
    let later = fixture.engine.deadline
    #expect(later == nil)
    try fixture.execute(reserveJob, .background)
    try fixture.runUntilIdle()
    let isClosed = fixture.engine.isClosed
    #expect(isClosed)
  }

  @Test func replacementThatDoesNotFitAddsOnlyOneSegment() throws {
    let fixture = try EngineFixture { $0.compression = .none }
    let large = Bytes([UInt8](repeating: 7, count: 30_000))
    for _ in 1...5 { _ = try fixture.append("small") }
    _ = try fixture.engine.append(large.span, term: 0)
    try fixture.runUntilIdle()
    let before = fixture.engine.manifest.segments
    #expect(before.count == 1)
    let receipt = try fixture.engine.replace(after: 3, with: [large])
    #expect(receipt.indices == 4...4)
    try fixture.runUntilIdle()
    #expect(fixture.engine.durableIndex == 4 && fixture.engine.lastIndex == 4)
    let after = fixture.engine.manifest.segments
    #expect(after.count == 2 && after[1].sequence == before[0].sequence + 1)
    #expect(after[0].end?.index == 3 && after[1].firstIndex == 4)
    let dropped = fixture.engine.manifest.dropped
    #expect(dropped.isEmpty)
  }

  @Test func replacementIsAcceptedOrRejectedAtomically() throws {
    let fixture = try EngineFixture { $0.entryBytesMax = 100 }
    for i in 1...5 { _ = try fixture.append("entry \(i)") }
    _ = try fixture.engine.append([Bytes("of term 3")], term: 3)
    try fixture.runUntilIdle()
    let large = Bytes([UInt8](repeating: 7, count: 101))
    #expect(throws: LogError.self) { try fixture.engine.replace(after: 2, with: [large]) }
    #expect(throws: LogError.self) { try fixture.engine.replace(after: 2, with: []) }
    #expect(throws: LogError.self) { try fixture.engine.replace(after: 7, with: [Bytes("a")]) }
    #expect(throws: LogError.self) {
      try fixture.engine.replace(after: 6, with: [Bytes("a")], term: 2)
    }
    #expect(fixture.engine.lastIndex == 6 && fixture.nextWriterSteps() == nil)
    // The new entries inherit the term of entry 2, not the term of the old last entry.
    let syncs = fixture.engine.syncCount
    #expect(try fixture.engine.replace(after: 2, with: [Bytes("a"), Bytes("b")]).indices == 3...4)
    try fixture.runUntilIdle()
    #expect(fixture.engine.lastTerm == 0 && fixture.engine.durableIndex == 4)
    #expect(fixture.engine.syncCount == syncs + 1)
  }

  /// When the log reaches its quota, the engine deletes an empty segment left by recovery before it
  /// fails appends with `quotaExceeded`.
  ///
  /// Such a segment exists because recovery copied all of its entries to a new segment, and kept
  /// the old file for diagnosis.
  @Test func emptySegmentLeftByRecoveryIsDeletedAtQuota() throws {
    let configure: (inout EngineOptions) -> Void = {
      $0.compression = .none
      $0.bytesMax = 4 * (64 << 10) + 2 * ($0.manifestPreallocationBytes + (8 << 10))
    }
    let first = try EngineFixture(configure)
    let payload = Bytes([UInt8](repeating: 7, count: 5000))
    _ = try first.engine.append(payload.span, term: 0)
    try first.runUntilIdle()
    let fixture = try EngineFixture(on: first.disk, seed: 3, configure)
    #expect(fixture.engine.manifest.segments.count == 2)
    var appended = 1
    while appended < 100 {
      _ = try fixture.engine.append(payload.span, term: 0)
      try fixture.runUntilIdle()
      if let failure = fixture.engine.drainFailures().first {
        #expect(failure.error.code == .quotaExceeded)
        break
      }
      appended += 1
    }
    // At least three segments hold entries, and the empty segment is gone.
    #expect(fixture.engine.manifest.segments.allSatisfy { $0.end?.index != $0.previousIndex })
    #expect(appended < 100 && fixture.engine.manifest.segments.count >= 3)
  }

  private func copy(_ disk: SimulatedDisk) throws -> SimulatedDisk {
    let copy = SimulatedDisk()
    for file in try disk.list() {
      let bytes = try disk.open(file.name, .read).read(file.size, at: 0)
      try copy.open(file.name, .create).write(bytes, at: 0)
    }
    return copy
  }

  @Test func appendWithoutEntriesIsRejected() throws {
    let fixture = try EngineFixture()
    #expect(throws: LogError.self) { try fixture.engine.append([] as [Bytes]) }
    #expect(fixture.engine.lastIndex == 0)
  }

  /// Entries with empty payloads count toward `pendingBytesMax`, because a batch stores metadata
  /// for each entry.
  @Test func emptyEntriesCountTowardQueueLimit() throws {
    let fixture = try EngineFixture { $0.pendingBytesMax = 10_000 }
    var accepted = 0
    while fixture.engine.hasQueueCapacity, accepted < 10_000 {
      _ = try fixture.append("")
      accepted += 1
    }
    #expect(accepted < 1000)
    try fixture.runUntilIdle()
    let hasCapacity = fixture.engine.hasQueueCapacity
    #expect(hasCapacity)
  }
}
