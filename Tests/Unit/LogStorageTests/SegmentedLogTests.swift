import LogBuffers
import LogFormat
import LogIO
import LogRecovery
import LogStorage
import SimulatedIO
import SimulatedStorage
import SystemPackage
import TestSupport
import Testing

private func payloads(_ range: ClosedRange<Int>) -> [Bytes] { range.map { Bytes("entry \($0)") } }

private func smallSegments(_ configure: (inout EngineOptions) -> Void = { _ in }) -> LogOptions {
  var options = LogOptions()
  options.engine.segmentBytes = 32 << 10
  options.engine.initialSegmentBytes = 16 << 10
  options.engine.batchBytesMax = 4 << 10
  options.engine.entryBytesMax = 16 << 10
  options.engine.reserveBytes = 4 << 10
  configure(&options.engine)
  return options
}

/// Tests the public API of `SegmentedLog`, mostly on a real file system.
@Suite struct SegmentedLogTests {
  let directory = TemporaryDirectory()

  @Test func appendedEntriesSurviveReopen() async throws {
    let log = try SegmentedLog.open(directory.path, options: smallSegments())
    #expect(log.firstIndex == 1)
    #expect(log.appendedIndex == 0)
    #expect(try await log.append(Bytes("one")) == 1)
    #expect(try await log.append(contentsOf: payloads(2...500)) == 2...500)
    #expect(log.durableIndex == 500)
    try await log.close()

    let reopened = try SegmentedLog.open(directory.path, options: smallSegments())
    #expect(reopened.findings.isEmpty)
    #expect(reopened.durableIndex == 500)
    #expect(try reopened.read(1).payload.text == "one")
    for index in LogIndex(2)...500 {
      let entry = try reopened.read(index)
      #expect(entry.index == index)
      #expect(entry.payload.text == "entry \(index)")
    }
    try await reopened.close()
  }

  @Test func rangeReadSpansSegmentsAndRespectsByteLimit() async throws {
    let log = try SegmentedLog.open(directory.path, options: smallSegments())
    for i in 1...300 { try await log.append(Bytes("entry \(i)")) }
    #expect(log.status.segmentCount > 3)
    let all = try log.read(1...300, bytesMax: .max)
    #expect(all.map(\.index) == Array(1...300))
    #expect(all.map(\.payload.text) == (1...300).map { "entry \($0)" })
    let few = try log.read(100...300, bytesMax: 25)
    #expect(!few.isEmpty && few.reduce(0) { $0 + $1.payload.count } <= 25)
    #expect(few[0].index == 100)
    try await log.close()
  }

  /// If the entries in the tail cache are enough to reach a read's byte limit, the read must not
  /// access the disk. The test makes opening a segment file fail, so a read from disk would throw.
  @Test func boundedTailReadIsServedFromCache() async throws {
    let disk = SharedDisk()
    let log = try SegmentedLog.open(disk, options: smallSegments(), seed: 1)
    try await log.append(contentsOf: payloads(1...20))
    disk.withDisk { disk in
      disk.faults = try! disk.list().filter { $0.name.hasSuffix(".wal") }
        .map { .unopenable(file: $0.name, errno: Errno.ioError.rawValue) }
    }
    #expect(try log.read(11...20, bytesMax: 17).map(\.index) == [11, 12])
    #expect(try log.read(11...20, bytesMax: 0).map(\.index) == [11])
    #expect(try log.read(19...30).map(\.index) == [19, 20])
    disk.withDisk { $0.faults = [] }
    try await log.close()
  }

  @Test func concurrentAppendersShareSyncsAndKeepTheirOrder() async throws {
    let log = try SegmentedLog.open(directory.path, options: smallSegments())
    let appendsPerWriter = 40
    try await withThrowingTaskGroup(of: [LogIndex].self) { group in
      for writer in 0..<32 {
        group.addTask {
          var indices: [LogIndex] = []
          for i in 0..<appendsPerWriter {
            indices.append(try await log.append(Bytes("\(writer) \(i)")))
          }
          return indices
        }
      }
      var seen: Set<LogIndex> = []
      for try await indices in group {
        #expect(indices == indices.sorted())
        seen.formUnion(indices)
      }
      #expect(seen.count == 32 * appendsPerWriter)
    }
    // Group commit needs fewer syncs than entries.
    #expect(log.status.syncCount < 32 * appendsPerWriter)
    var next = Array(repeating: 0, count: 32)
    for entry in try log.read(1...LogIndex(32 * appendsPerWriter), bytesMax: .max) {
      let parts = entry.payload.text.split(separator: " ").compactMap { Int($0) }
      #expect(parts[1] == next[parts[0]])
      next[parts[0]] += 1
    }
    try await log.close()
  }

  @Test func blockingAndAsyncAppendsRunConcurrently() async throws {
    let log = try SegmentedLog.open(directory.path, options: smallSegments())
    try await withThrowingTaskGroup(of: Void.self) { group in
      group.addTask { for i in 1...100 { try await log.append(Bytes("a\(i)")) } }
      group.addTask { for i in 1...100 { try log.appendBlocking(contentsOf: [Bytes("b\(i)")]) } }
      try await group.waitForAll()
    }
    #expect(log.durableIndex == 200)
    try await log.close()
  }

  @Test func entryStreamDeliversNewEntriesUntilClose() async throws {
    let log = try SegmentedLog.open(directory.path, options: smallSegments())
    try await log.append(contentsOf: payloads(1...3))
    var reader = log.follow(from: .index(2)).makeAsyncIterator()
    for i in 2...3 { #expect(try await reader.next()?.index == LogIndex(i)) }
    // The reader has caught up, so each read now races with the append of its entry.
    for i in 4...20 {
      async let appended = log.append(Bytes("entry \(i)"))
      let entry = try await reader.next()
      #expect(entry?.payload.text == "entry \(i)" && entry?.index == LogIndex(i))
      _ = try await appended
    }
    try await log.close()
    #expect(try await reader.next() == nil)
  }

  @Test func cancelledEntryStreamThrowsCancelled() async throws {
    let log = try SegmentedLog.open(directory.path, options: smallSegments())
    let reading = Task {
      for try await _ in log.follow(from: .index(1)) {}
    }
    reading.cancel()
    let error = await #expect(throws: LogError.self) { try await reading.value }
    #expect(error?.code == .cancelled && error?.message.contains("log was not modified") == true)
    try await log.close()
  }

  @Test func truncateAndAppendReplaceSuffix() async throws {
    let log = try SegmentedLog.open(directory.path, options: smallSegments())
    try await log.append(contentsOf: payloads(1...5))
    try await log.truncate(after: 3)
    try await log.append(Bytes("new 4"))
    #expect(try log.read(4).payload.text == "new 4")
    #expect(throws: LogError.self) { try log.read(5) }
    try await log.close()
    let reopened = try SegmentedLog.open(directory.path, options: smallSegments())
    #expect(
      try reopened.read(1...4).map(\.payload.text) == ["entry 1", "entry 2", "entry 3", "new 4"])
    try await reopened.close()
  }

  @Test func truncationIntoEarlierSegmentSurvivesReopen() async throws {
    let log = try SegmentedLog.open(directory.path, options: smallSegments())
    for i in 1...60 { try await log.append(Bytes("entry \(i)")) }
    #expect(log.status.segmentCount > 4)
    try await log.truncate(after: 4)
    #expect(log.appendedIndex == 4)
    try await log.append(Bytes("five"))
    try await log.close()
    let reopened = try SegmentedLog.open(directory.path, options: smallSegments())
    #expect(reopened.appendedIndex == 5)
    #expect(try reopened.read(4).payload.text == "entry 4")
    #expect(try reopened.read(5).payload.text == "five")
    try await reopened.close()
  }

  @Test func compactionAdvancesFirstIndexAndDeletesSegments() async throws {
    let log = try SegmentedLog.open(directory.path, options: smallSegments())
    for i in 1...60 { try await log.append(Bytes("entry \(i)")) }
    let before = log.status
    try await log.trim(before: 51)
    #expect(log.firstIndex == 51)
    #expect(log.term(at: 50) == 0)
    #expect(log.status.segmentCount < before.segmentCount)
    let error = #expect(throws: LogError.self) { try log.read(50) }
    #expect(error?.code == .trimmed)
    #expect(try log.read(51).payload.text == "entry 51")
    try await log.close()
    let files = try POSIXDirectory(path: directory.path).list().filter { $0.name.hasSuffix(".wal") }
    #expect(files.count < before.segmentCount)
    let reopened = try SegmentedLog.open(directory.path, options: smallSegments())
    #expect(reopened.firstIndex == 51)
    try await reopened.close()
  }

  @Test func hardStateSurvivesReopenAndRejectsLowerTerm() async throws {
    let log = try SegmentedLog.open(directory.path, options: smallSegments())
    try await log.save(HardState(term: 7, vote: 3))
    let error = await #expect(throws: LogError.self) { try await log.save(HardState(term: 6)) }
    #expect(error?.code == .termRegressed)
    try await log.close()
    let reopened = try SegmentedLog.open(directory.path, options: smallSegments())
    #expect(reopened.hardState == HardState(term: 7, vote: 3))
    try await reopened.close()
  }

  @Test(arguments: [SyncMode.interval(.milliseconds(5)), .never])
  func relaxedSyncModesReportDurabilityOnlyAfterSync(mode: SyncMode) async throws {
    let log = try SegmentedLog.open(directory.path, options: smallSegments { $0.syncMode = mode })
    let receipt = try await log.enqueue(payloads(1...3))
    try await log.wait(for: receipt)
    #expect(try log.read(3).payload.text == "entry 3")
    if mode == .never {
      #expect(log.durableIndex == 0)
    } else {
      try await log.waitUntilDurable(receipt)
    }
    try await log.sync()
    #expect(log.durableIndex == 3)
    try await log.close()
  }

  @Test(arguments: Compression.allCases)
  func entriesRoundTripInEveryCompressionMode(compression: Compression) async throws {
    let log = try SegmentedLog.open(
      directory.path, options: smallSegments { $0.compression = compression })
    let large = Bytes(String(repeating: "abcdefgh", count: 1500))
    try await log.append(large)
    try await log.append(Bytes())
    #expect(try log.read(1).payload == large)
    #expect(try log.read(2).payload.isEmpty)
    try await log.close()
  }
}

@Suite struct BadInputTests {
  let directory = TemporaryDirectory()

  @Test func secondOpenThrowsLocked() async throws {
    let log = try SegmentedLog.open(directory.path, options: smallSegments())
    let error = #expect(throws: LogError.self) {
      try SegmentedLog.open(directory.path, options: smallSegments())
    }
    #expect(error?.code == .locked)
    try await log.close()
    try await SegmentedLog.open(directory.path, options: smallSegments()).close()
  }

  /// An open log stays locked even if an operator deletes its `LOCK` file. Otherwise, a second
  /// writer could run recovery and discard entries that the first writer acknowledges.
  @Test func logStaysLockedAfterLockFileIsDeleted() async throws {
    let log = try SegmentedLog.open(directory.path, options: smallSegments())
    try await log.append(Bytes("first"))
    try POSIXDirectory(path: directory.path).remove("LOCK")
    for _ in 1...2 {
      // The first attempt recreates the lock file, so the second attempt finds an unlocked file.
      let error = #expect(throws: LogError.self) {
        try SegmentedLog.open(directory.path, options: smallSegments())
      }
      #expect(error?.code == .locked)
    }
    try await log.append(Bytes("second"))
    try await log.close()
    let reopened = try SegmentedLog.open(directory.path, options: smallSegments())
    #expect(
      try reopened.read(1).payload.text == "first" && reopened.read(2).payload.text == "second")
    try await reopened.close()
  }

  @Test func openRejectsUnrelatedDirectory() throws {
    let other = try POSIXDirectory(path: directory.path)
    try other.open("thesis.txt", .create).write(Bytes("years of work"), at: 0)
    let error = #expect(throws: LogError.self) {
      try SegmentedLog.open(directory.path, options: smallSegments())
    }
    #expect(error?.code == .notALogDirectory)
    #expect(try other.open("thesis.txt", .read).read(100, at: 0).text == "years of work")
    // Not even a lock file was created.
    #expect(try other.list().map(\.name) == ["thesis.txt"])
  }

  @Test func missingLogIsNotCreatedIfCreationIsDisabled() throws {
    var options = smallSegments()
    options.createsIfMissing = false
    let error = #expect(throws: LogError.self) {
      try SegmentedLog.open(directory.path + "/nowhere", options: options)
    }
    #expect(error?.code == .noLog)
    let empty = #expect(throws: LogError.self) {
      try SegmentedLog.open(directory.path, options: options)
    }
    #expect(empty?.code == .noLog)
    #expect(try POSIXDirectory(path: directory.path).list().isEmpty)
  }

  @Test func openRejectsMismatchedGroupID() async throws {
    try await SegmentedLog.open(directory.path, options: smallSegments()).close()
    var options = smallSegments()
    options.group = UID(high: 1, low: 2)
    let error = #expect(throws: LogError.self) {
      try SegmentedLog.open(directory.path, options: options)
    }
    #expect(error?.code == .foreign)
    // The rejected open must not create a missing lock file.
    let logDirectory = try POSIXDirectory(path: directory.path)
    try logDirectory.remove("LOCK")
    let files = try logDirectory.list()
    #expect(throws: LogError.self) { try SegmentedLog.open(directory.path, options: options) }
    #expect(try logDirectory.list() == files)
  }

  @Test func oversizedEntryFailsEntireAppend() async throws {
    let log = try SegmentedLog.open(
      directory.path, options: smallSegments { $0.entryBytesMax = 10 })
    let error = await #expect(throws: LogError.self) {
      try await log.append(contentsOf: [Bytes("fits"), Bytes("does not fit")])
    }
    #expect(error?.code == .entryTooLarge)
    #expect(log.appendedIndex == 0)
    try await log.close()
  }

  @Test func outOfRangeIndicesAndAppendAfterCloseAreRejected() async throws {
    let log = try SegmentedLog.open(directory.path, options: smallSegments())
    try await log.append(contentsOf: payloads(1...3))
    #expect(throws: LogError.self) { try log.read(4) }
    #expect(throws: LogError.self) { try log.read(0) }
    await #expect(throws: LogError.self) { try await log.truncate(after: 9) }
    await #expect(throws: LogError.self) { try await log.trim(before: 5) }
    try await log.close()
    await #expect(throws: LogError.self) { try await log.append(Bytes("late")) }
  }

  @Test func appendWithLowerTermIsRejected() async throws {
    let log = try SegmentedLog.open(directory.path, options: smallSegments())
    try await log.append(Bytes("a"), term: 5)
    let error = await #expect(throws: LogError.self) { try await log.append(Bytes("b"), term: 4) }
    #expect(error?.code == .termRegressed)
    try await log.close()
  }
}

@Suite struct DiskFullAppendTests {
  @Test func appendsFailOnFullDiskAndResumeAfterCompaction() async throws {
    let disk = SharedDisk()
    disk.withDisk { $0.capacity = 256 << 10 }
    let log = try SegmentedLog.open(disk, options: smallSegments(), seed: 1)
    var acknowledged: LogIndex = 0
    var failure: LogError?
    for i in 1...2_000 {
      do {
        acknowledged = try await log.append(Bytes("entry \(i)"))
      } catch {
        failure = error
        break
      }
    }
    #expect(failure?.code == .diskFull)
    #expect(acknowledged > 10)
    #expect(log.appendedIndex == acknowledged)
    #expect(try log.read(acknowledged).payload.text == "entry \(acknowledged)")
    // Votes and compaction still work on a full disk, and compaction frees space.
    try await log.save(HardState(term: 1, vote: 1))
    try await log.trim(before: acknowledged)
    #expect(try await log.append(Bytes("resumed")) == acknowledged + 1)
    try await log.close()
    let reopened = try SegmentedLog.open(disk, options: smallSegments(), seed: 2)
    #expect(try reopened.read(acknowledged + 1).payload.text == "resumed")
    try await reopened.close()
  }

  @Test(arguments: [false, true], [false, true])
  func trimFreesAnOversizedActiveSegment(isQuota: Bool, reopens: Bool) async throws {
    let disk = SharedDisk()
    var random = SplitMix64(seed: 1)
    let options = smallSegments {
      ($0.entryBytesMax, $0.bytesMax) = (1 << 20, isQuota ? 1 << 20 : nil)
    }
    let payload = Bytes((0..<600_000).map { _ in UInt8(truncatingIfNeeded: random.next()) })
    if !isQuota { disk.withDisk { $0.capacity = 1536 << 10 } }
    var log = try SegmentedLog.open(MeasuredDisk(disk), options: options, seed: 1)
    for index: LogIndex in 1...4 {
      #expect(try await log.append(payload) == index)
      await #expect(throws: LogError.self) { try await log.append(payload) }
      try await log.trim(before: index + 1)
      guard reopens else { continue }
      try await log.close()
      log = try SegmentedLog.open(MeasuredDisk(disk), options: options, seed: index + 1)
    }
    try await log.close()
  }

  @Test(arguments: [false, true])
  func fewEntriesDoNotKeepASegmentFromALargerQuota(reopens: Bool) async throws {
    let disk = SharedDisk()
    func open(quota: Int?) throws -> SegmentedLog {
      let options = smallSegments { ($0.segmentBytes, $0.bytesMax) = (1 << 20, quota) }
      return try SegmentedLog.open(disk, options: options, seed: .random(in: 0 ... .max))
    }
    var random = SplitMix64(seed: 1)
    let payload = Bytes((0..<15_000).map { _ in UInt8(truncatingIfNeeded: random.next()) })
    var log = try open(quota: nil)
    for _ in 0..<40 { try await log.append(payload) }
    try await log.close()
    log = try open(quota: 512 << 10)
    while (try? await log.append(payload)) != nil {}
    let last = log.durableIndex
    try await log.trim(before: last - 2)
    if reopens {
      try await log.close()
      log = try open(quota: 512 << 10)
    }
    for _ in 0..<5 { try await log.append(payload) }
    #expect(try log.read(from: last - 2).map(\.payload) == Array(repeating: payload, count: 8))
    #expect(log.status.diskBytes <= 512 << 10)
    try await log.close()
  }

  @Test(arguments: [false, true])
  func truncationsAndCrashesDoNotFillTheQuota(crashes: Bool) async throws {
    var (disk, random) = (SharedDisk(), SplitMix64(seed: 1))
    let options = smallSegments {
      ($0.segmentBytes, $0.initialSegmentBytes, $0.bytesMax) = (64 << 10, 64 << 10, 2 << 20)
      ($0.entryBytesMax, $0.paddingBytesMax, $0.syncMarkerDelay) = (
        64 << 10, 64 << 10, .seconds(60)
      )
    }
    let noise = Bytes((0..<40_000).map { _ in UInt8(truncatingIfNeeded: random.next()) })
    var log = try SegmentedLog.open(disk, options: options, seed: 1)
    for _ in 0..<50 {
      if crashes {
        try await log.append(noise[0..<16_000])
        try await log.append(noise[0..<10])
        let state = disk.withDisk { $0.state }
        try await log.close()
        disk = SharedDisk()
        disk.withDisk { $0.state = state }
        log = try SegmentedLog.open(disk, options: options, seed: random.next())
      } else {
        try await log.append(contentsOf: payloads(1...20))
        try await log.truncate(after: log.append(noise) - 1)
      }
    }
    let kept = crashes ? [noise[0..<16_000], noise[0..<10]] : payloads(1...20)
    #expect(try log.read(from: 1, bytesMax: .max).map(\.payload) == (0..<50).flatMap { _ in kept })
    try await log.close()
  }

  @Test func appendsFailAtQuotaAndResumeAfterCompaction() async throws {
    let disk = SharedDisk()
    let options = smallSegments { $0.bytesMax = 200 << 10 }
    let log = try SegmentedLog.open(disk, options: options, seed: 1)
    var failure: LogError?
    while failure == nil {
      do { try await log.append(Bytes("entry")) } catch { failure = error }
    }
    #expect(failure?.code == .quotaExceeded)
    #expect(log.status.diskBytes <= 200 << 10)
    try await log.trim(before: log.durableIndex + 1)
    try await log.append(Bytes("resumed"))
    try await log.close()
  }
}

@Suite struct FailedSyncTests {
  /// A failed `fsync` poisons the log, because a retry can report success although the data was
  /// lost (Rebello et al., ATC '20).
  @Test func failedSyncPoisonsLog() async throws {
    let disk = SharedDisk()
    let log = try SegmentedLog.open(disk, options: smallSegments { $0.reserveBytes = 0 }, seed: 1)
    try await log.append(Bytes("kept"))
    disk.withDisk { $0.failNextSync() }
    let error = await #expect(throws: LogError.self) { try await log.append(Bytes("doubtful")) }
    #expect(error?.code == .poisoned)
    let later = await #expect(throws: LogError.self) { try await log.append(Bytes("later")) }
    #expect(later?.code == .poisoned)
    #expect(log.durableIndex == 1)
    #expect(try log.read(1).payload.text == "kept")
    // `close()` throws the same error, but still releases the directory lock.
    let last = await #expect(throws: LogError.self) { try await log.close() }
    #expect(last?.code == .poisoned)
    let reopened = try SegmentedLog.open(
      disk, options: smallSegments { $0.reserveBytes = 0 }, seed: 2)
    #expect(try reopened.read(1).payload.text == "kept")
    try await reopened.close()
  }

  @Test func concurrentClosesAllSucceed() async throws {
    for seed in 1...50 as ClosedRange<UInt64> {
      let disk = SharedDisk()
      let log = try SegmentedLog.open(
        disk, options: smallSegments { $0.reserveBytes = 0 }, seed: seed)
      try await log.append(Bytes("kept"))
      let receipt = try await log.enqueue([Bytes("last")])
      try await withThrowingTaskGroup(of: Void.self) { group in
        for _ in 1...4 { group.addTask { try await log.close() } }
        try await group.waitForAll()
      }
      // The receipt still reports success after the log is closed.
      try await log.wait(for: receipt)
      let reopened = try SegmentedLog.open(
        disk, options: smallSegments { $0.reserveBytes = 0 }, seed: 99)
      #expect(reopened.durableIndex == 2)
      try await reopened.close()
    }
  }
}

@Suite struct CrashLoopTests {
  /// Recovery must not leave one segment per crash, which would waste space and slow down later
  /// recoveries.
  @Test func repeatedCrashesDoNotAccumulateSegments() async throws {
    let disk = SharedDisk()
    let options = smallSegments {
      $0.initialSegmentBytes = 64 << 10; $0.segmentBytes = 64 << 10
    }
    for i in 1...300 {
      // Simulate a crash by releasing the log without closing it.
      let log = try SegmentedLog.open(disk, options: options, seed: UInt64(i))
      try await log.append(Bytes("entry \(i)"))
    }
    let files = try disk.list()
    #expect(files.filter { $0.name.hasSuffix(".wal") }.count < 60)
    #expect(files.filter { $0.name.hasPrefix("spare") }.count <= 1)
    let log = try SegmentedLog.open(disk, options: options, seed: 0)
    #expect(log.durableIndex == 300)
    let texts = try log.read(1...300, bytesMax: .max).map(\.payload.text)
    #expect(texts == (1...300).map { "entry \($0)" })
    try await log.close()
  }
}
