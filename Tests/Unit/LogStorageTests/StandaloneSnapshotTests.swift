import LogFormat
import LogIO
import LogStorage
import SimulatedIO
import SimulatedStorage
import Synchronization
import Testing

/// Entry n has the value n, and the state is the list of all values.
@Suite struct StandaloneSnapshotTests {
  let disk = SharedDisk()

  private func open(_ disk: SharedDisk) throws -> TypedLog<Int> {
    var options = LogOptions.tiny
    options.engine.syncMode = .never
    let seed = disk.withDisk { UInt64($0.mutationCount + 1_000 * $0.state.inodes.count) }
    return TypedLog(
      try SegmentedLog.open(disk, options: options, seed: seed), codec: .json(Int.self))
  }

  private func open(_ state: DiskState) throws -> TypedLog<Int> {
    let disk = SharedDisk()
    disk.withDisk { $0.state = state }
    return try open(disk)
  }

  /// Returns a log with snapshots through entries 2 and 4, followed by unsynced entries 5 and 6.
  private func populate(_ disk: SharedDisk) async throws -> TypedLog<Int> {
    let log = try open(disk)
    for value in 1...6 {
      try await log.append(value)
      if value == 2 || value == 4 { try await save(log, value) }
    }
    return log
  }

  private func save(_ log: TypedLog<Int>, _ index: Int) async throws {
    try await log.saveSnapshot(Array(1...index), through: LogIndex(index))
  }

  private func replay(_ log: TypedLog<Int>) async throws -> [Int] {
    try await (log.loadSnapshot(as: [Int].self) ?? []) + log.entries(from: .afterSnapshot).values()
  }

  private func files() throws -> [String] {
    try disk.list().map(\.name).filter { $0.hasPrefix("snapshot") }
  }

  private func corrupt(_ name: String, at offset: Int) {
    disk.withDisk { $0.state.inodes[$0.state.entries[name]!].content[offset] ^= 1 }
  }

  @Test func saveKeepsOneFallbackAndIgnoresOlderState() async throws {
    let log = try await populate(disk)
    for index in [5, 5, 1] {
      try await save(log, index)
      #expect(try files() == ["snapshot-4-0", "snapshot-5-0"] && log.bounds.firstIndex == 5)
    }
    try await log.base.close()
    #expect(try await replay(open(disk)) == Array(1...6))
  }

  @Test(arguments: [nil, 400 << 10])
  func fullLogCanTruncateWithoutGainingSpace(quota: Int?) async throws {
    disk.withDisk { $0.capacity = 1 << 20 }
    var (options, random) = (LogOptions.tiny, SplitMix64(seed: 1))
    (options.engine.segmentBytes, options.engine.bytesMax) = (64 << 10, quota)
    let log = try SegmentedLog.open(MeasuredDisk(disk), options: options, seed: 1)
    let state = (0..<300_000).map { _ in UInt8(truncatingIfNeeded: random.next()) }
    try await log.append([1])
    try await log.saveSnapshot(through: 1) { try $0.write(record: state) }
    for _ in 0..<30 {
      while (try? await log.append([2])) != nil {}
      try await log.truncate(after: max(log.bounds.lastIndex - 1, 2))
    }
    try await log.saveSnapshot(through: log.bounds.lastIndex) { try $0.write(record: state) }
    try await log.close()
  }

  @Test(arguments: [false, true], [false, true])
  func fullLogCanSaveItsNextSnapshot(isFirst: Bool, isReopened: Bool) async throws {
    disk.withDisk { $0.capacity = 1 << 20 }
    func open(seed: UInt64) throws -> SegmentedLog {
      try SegmentedLog.open(MeasuredDisk(disk), options: .tiny, seed: seed)
    }
    var (log, random) = (try open(seed: 1), SplitMix64(seed: 1))
    func entry() -> [UInt8] { (0..<4000).map { _ in UInt8(truncatingIfNeeded: random.next()) } }
    var state = (0..<(isFirst ? 1 : 20)).map { _ in entry() }
    func save() async throws {
      try await log.saveSnapshot(through: log.bounds.lastIndex) { [state] writer in
        for record in state { try writer.write(record: record) }
      }
    }
    try await log.append(state[0])
    if !isFirst { try await save() }
    if isReopened {
      try await log.close()
      log = try open(seed: 2)
    }
    if isFirst { #expect(try await log.loadSnapshot { _, index in index } == nil) }
    let error = await logError {
      while case let record = entry() {
        try await log.append(record)
        state.append(record)
      }
    }
    #expect(error?.code == .diskFull)
    // How many more fit depends on the timing of the log's background thread.
    #expect(state.count >= (isFirst ? 22 : 40))
    try await save()
    try await log.trim(before: log.bounds.lastIndex + 1)
    state = []
    try await save()
    try await log.append(entry())
    try await log.close()
  }

  @Test(arguments: [SyncMode.always, .never], 0...3)
  func logRecoversDuringAndAfterASaveThatBarelyFits(mode: SyncMode, extraEntries: Int) async throws
  {
    let capacity = 8 << 20
    var options = LogOptions()
    (options.engine.initialSegmentBytes, options.engine.reserveBytes) = (16 << 10, 32 << 10)
    (options.engine.syncMode, options.engine.syncMarkerDelay) = (mode, .seconds(3600))
    options.engine.manifestPreallocationBytes = 0
    func open(_ disk: SharedDisk, seed: UInt64) throws -> SegmentedLog {
      disk.withDisk { $0.capacity = capacity }
      return try SegmentedLog.open(MeasuredDisk(disk), options: options, seed: seed)
    }
    let log = try open(disk, seed: 1)
    var random = SplitMix64(seed: 1)
    let noise = (0..<capacity).map { _ in UInt8(truncatingIfNeeded: random.next()) }
    for _ in 0..<10 + extraEntries { try await log.append(noise[..<50_000]) }
    let crashes = Mutex<[DiskState]>([])
    disk.withDisk { $0.willMutate = { state in crashes.withLock { $0 = $0.suffix(15) + [state] } } }
    let last = log.bounds.lastIndex
    // The next segment may still be taking its space.
    while await logError({
      let bytes = disk.withDisk { Int($0.freeBytes) } - 10_000
      try await log.saveSnapshot(through: last) { try $0.write(record: noise[..<bytes]) }
    })?.code == .diskFull {}
    for _ in 0..<extraEntries { _ = try? await log.append(noise[..<50_000]) }
    try await log.close()
    for state in crashes.withLock({ $0 }) {
      let copy = SharedDisk()
      copy.withDisk { $0.state = state }
      let log = try open(copy, seed: 2)
      #expect(log.bounds.lastIndex >= last)
      try await log.close()
    }
  }

  @Test func stateThatGrowsUntilTheDiskIsFullCanAlwaysBeSaved() async throws {
    disk.withDisk { $0.capacity = 2 << 20 }
    var options = LogOptions.tiny
    (options.engine.initialSegmentBytes, options.engine.segmentBytes) = (128 << 10, 128 << 10)
    let log = try SegmentedLog.open(MeasuredDisk(disk), options: options, seed: 1)
    var (state, random, savedCount) = ([[UInt8]](), SplitMix64(seed: 1), -1)
    while exchange(&savedCount, with: state.count) < state.count {
      try await log.saveSnapshot(through: log.bounds.lastIndex) { [state] writer in
        for record in state { try writer.write(record: record) }
      }
      try await log.trim(before: log.bounds.lastIndex + 1)
      while case let record = (0..<7900).map({ _ in UInt8(truncatingIfNeeded: random.next()) }),
        (try? await log.append(record)) != nil
      {
        state.append(record)
      }
    }
    #expect(state.count > 75)
    try await log.close()
  }

  @Test func logThatKeepsSpaceForASnapshotCanBeTruncated() async throws {
    disk.withDisk { $0.capacity = 1 << 20 }
    let log = try SegmentedLog.open(MeasuredDisk(disk), options: .tiny, seed: 1)
    try await log.saveSnapshot(0, through: 0)
    while (try? await log.append("entry".utf8)) != nil {}
    try await log.truncate(after: 1)
    try await log.append("entry".utf8)
    try await log.close()
  }

  @Test(arguments: [24, 48, 96]) func savingAndTrimmingEndsALackOfSpace(freeKiB: Int) async throws {
    var options = LogOptions.tiny
    (options.engine.initialSegmentBytes, options.engine.segmentBytes) = (16 << 10, 256 << 10)
    var random = SplitMix64(seed: 1)
    let log = try SegmentedLog.open(MeasuredDisk(disk), options: options, seed: 1)
    func append() async throws {
      try await log.append((0..<3000).map { _ in UInt8(truncatingIfNeeded: random.next()) })
    }
    func saveAndTrim() async throws {
      try await log.saveSnapshot(0, through: log.bounds.lastIndex)
      try await log.trim(before: log.bounds.lastIndex + 1)
    }
    for _ in 0..<40 { try await append() }
    try await saveAndTrim()
    disk.withDisk { $0.capacity = $0.usedBytes + freeKiB << 10 }
    for _ in 0..<400 where (try? await append()) == nil {
      try await saveAndTrim()
      try await append()
    }
    try await log.close()
  }

  @Test func trimRemovesTheFallbackOnceItCannotBeReplayed() async throws {
    let log = try await populate(disk)
    func indices() throws -> [LogIndex] {
      try disk.list().compactMap { SnapshotName($0.name)?.index }.sorted()
    }
    try await log.trim(before: 3)
    #expect(try indices() == [2, 4])
    try await log.trim(before: 4)
    #expect(try indices() == [4])
    #expect(try await replay(log) == Array(1...6))
  }

  @Test func snapshotLimitsTruncationAndTrimming() async throws {
    let log = try await populate(disk)
    #expect(await logError { try await log.base.truncate(after: 3) }?.firstIndex == 5)
    #expect(await logError { try await log.base.replace(after: 3, with: [[1]]) }?.firstIndex == 5)
    #expect(await logError { try await log.trim(before: 6) }?.code == .outOfRange)
    #expect(await logError { try await save(log, 7) }?.code == .outOfRange)
    #expect(await logError { try await log.loadSnapshot(as: String.self) }?.index == 4)
    try await log.trim(before: 5)
    try await log.base.truncate(after: 4)
    #expect(try await replay(log) == Array(1...4))
  }

  @Test(arguments: [20, 114]) func corruptSnapshotFallsBackOrRefuses(offset: Int) async throws {
    var log = try await populate(disk)
    corrupt("snapshot-4-0", at: offset)
    #expect(await logError { try await replay(log) }?.code == .corrupt)
    try await log.base.close()
    log = try open(disk)
    #expect(log.base.findings.map(\.verdict) == [.corruptSnapshot])
    #expect(try await replay(log) == Array(1...6) && files() == ["snapshot-2-0"])
    try await log.base.close()

    corrupt("snapshot-2-0", at: offset)
    let mutations = disk.withDisk { $0.mutationCount }
    #expect(await logError { try open(disk) }?.code == .corrupt)
    #expect(disk.withDisk { $0.mutationCount } == mutations)
  }

  @Test func missingSnapshotNeverYieldsPartialState() async throws {
    var log = try await populate(disk)
    // A crash can come between the trim and its removal of the fallback.
    try disk.rename("snapshot-2-0", to: "hidden")
    try await log.trim(before: 5)
    try await log.base.close()
    try disk.rename("hidden", to: "snapshot-2-0")
    try disk.remove("snapshot-4-0")
    #expect(await logError { try open(disk) }?.code == .lost)
    try disk.remove("snapshot-2-0")
    log = try open(disk)
    #expect(await logError { try await replay(log) }?.code == .lost)
    #expect(
      await logError { try await log.entries(from: .afterSnapshot).values() }?.firstIndex == 5)
    #expect(await logError { try await save(log, 3) }?.firstIndex == 5)
    #expect(log.base.findings.map(\.verdict) == [.snapshotLost])
    #expect(await logError { try await log.trim(before: 6) }?.code == .lost)
    #expect(await logError { try await log.base.truncate(after: 5) }?.code == .lost)
    try await save(log, 5)
    try await log.trim(before: 6)
  }

  @Test func trimNoticesASnapshotThatWasDeletedWhileOpen() async throws {
    let log = try await populate(disk)
    try disk.remove("snapshot-4-0")
    #expect(await logError { try await log.trim(before: 5) }?.code == .lost)
    try await save(log, 4)
    try await log.trim(before: 5)
    #expect(try await replay(log) == Array(1...6))
  }

  @Test func logThatEndsBeforeSnapshotContinuesAfterIt() async throws {
    try await populate(disk).base.close()
    try disk.rename("snapshot-4-0", to: "hidden")
    var log = try open(disk)
    try await log.base.truncate(after: 3)
    try await log.base.close()
    try disk.rename("hidden", to: "snapshot-4-0")
    log = try open(disk)
    #expect(try await log.append(5) == 5)
    try await log.base.close()
    #expect(try await replay(open(disk)) == Array(1...5))
  }

  @Test(arguments: 1...3) func snapshotOfReplacedEntriesIsRefused(count: Int) async throws {
    try await populate(disk).base.close()
    try disk.rename("snapshot-4-0", to: "hidden")
    let log = try open(disk)
    try await log.base.truncate(after: 2)
    for _ in 0..<count { try await log.append(0) }
    try await log.base.close()
    try disk.rename("hidden", to: "snapshot-4-0")
    #expect(await logError { try open(disk) }?.code == .foreign)
    try disk.remove("snapshot-4-0")
    #expect(try await replay(open(disk)) == [1, 2] + Array(repeating: 0, count: count))
  }

  @Test func snapshotThatFailsVerificationIsNotPublished() async throws {
    let log = try await populate(disk)
    let error = await logError {
      try await log.saveSnapshot(through: 6) { state in
        // Incompressible data makes the writer flush its first block.
        var random = SplitMix64(seed: 1)
        try state.write((0..<300_000).map { _ in UInt8(truncatingIfNeeded: random.next()) })
        corrupt(SnapshotWriter.temporaryFileName, at: 1_000)
      }
    }
    #expect(error?.code == .corrupt && log.bounds.firstIndex == 3)
    #expect(try files() == ["snapshot-2-0", "snapshot-4-0"])
  }

  @Test(arguments: [false, true]) func closeWaitsForSaveInProgress(cancels: Bool) async throws {
    let log = try await populate(disk)
    let (started, continuation) = AsyncStream<Void>.makeStream()
    let gate = Latch()
    let saving = Task {
      try await log.saveSnapshot(through: 6) { state in
        continuation.yield()
        _ = gate.wait()
        try state.write("[1,2,3,4,5,6]".utf8)
      }
    }
    for await _ in started { break }
    #expect(await logError { try await log.base.truncate(after: 5) }?.firstIndex == 7)
    try await log.append(7)
    async let closing: Void = log.base.close()
    try await Task.sleep(for: .milliseconds(20))
    if cancels { saving.cancel() }
    gate.open(.done)
    try await closing
    #expect(await logError { try await saving.value }?.code == (cancels ? .cancelled : nil))
    #expect(await logError { try await save(log, 7) }?.code == .closed)
    let reopened = try open(disk)
    #expect(try await replay(reopened) == Array(1...7))
    #expect(reopened.snapshotIndex == (cancels ? 4 : 6))
  }

  @Test func concurrentSavesLeaveHighestSnapshot() async throws {
    let log = try open(disk)
    try await log.append(contentsOf: 1...20)
    try await withThrowingDiscardingTaskGroup { group in
      for i in 1...20 { group.addTask { try await save(log, i * 7 % 20 + 1) } }
    }
    #expect(try await log.loadSnapshot(as: [Int].self) == Array(1...20) && files().count <= 2)
  }

  @Test func crashAtAnyStepKeepsCompleteState() async throws {
    let log = try await populate(disk)
    let states = Mutex<[DiskState]>([])
    disk.withDisk { $0.willMutate = { state in states.withLock { $0.append(state) } } }
    try await save(log, 6)
    #expect(try open(disk.withDisk { $0.state.synced }).snapshotIndex == 6)
    var random = SplitMix64(seed: 1)
    var seen: Set<LogIndex?> = []
    for state in states.withLock({ $0 }) {
      let images = CrashImages(state: state, directory: .weak, allowsGarbage: true)
      let samples = (0..<8).map { _ in images.randomImage(using: &random).state }
      for image in [state, state.synced] + samples {
        let recovered = try open(image)
        let last = max(4, Int(recovered.bounds.lastIndex))
        #expect(try await replay(recovered) == Array(1...last))
        // Neither the snapshot nor the entries of its fallback may be lost.
        #expect(recovered.bounds.firstIndex <= 5)
        #expect(!recovered.base.findings.contains { $0.verdict == .corruptSnapshot })
        seen.insert(recovered.snapshotIndex)
      }
    }
    #expect(seen == [4, 6])
  }

  /// The arguments are `EIO` and `ENOSPC`.
  @Test(arguments: [Int32(5), 28]) func failureAtAnyStepKeepsCompleteState(errno: Int32)
    async throws
  {
    for step in 1... {
      let disk = SharedDisk()
      let log = try await populate(disk)
      try await log.base.sync()
      disk.withDisk { $0.faults = [.fail(call: $0.mutationCount + step, errno: errno)] }
      let error = await logError { try await save(log, 6) }
      if error?.storageError?.operation == .syncDirectory {
        #expect(await logError { try await log.append(7) }?.code == .poisoned)
      }
      #expect(try await replay(log) == Array(1...6))
      let recovered = try open(disk.withDisk { $0.state.synced })
      #expect(try await replay(recovered) == Array(1...6))
      #expect(error != nil || recovered.snapshotIndex == 6)
      if disk.withDisk({ $0.failureCount }) == 0 { return #expect(step > 6) }
    }
  }

  @Test func onlySnapshotWithConfigurationMarksClusterMember() async throws {
    let log = try await populate(disk)
    try await log.base.close()
    for name in VoteFile.names + [WatermarkRecord.fileName] { try disk.remove(name) }
    #expect(try !DirectoryEvidence.collect(disk).isClusterMember)
    let header = SnapshotHeader(
      group: log.base.status.group, uid: log.base.status.incarnation,
      name: SnapshotName(index: 6, term: 0), configurationIndex: 0, configuration: [1])
    _ = try SnapshotWriter.write({ _ in }, header: header, in: disk) {}
    try disk.rename(SnapshotWriter.temporaryFileName, to: header.name.description)
    #expect(await logError { try open(disk) }?.code == .foreign)
  }
}

/// A disk that reports its free space.
final class MeasuredDisk: ForwardingDirectory {
  private let disk: SharedDisk

  init(_ disk: SharedDisk) { self.disk = disk }

  var directory: any StorageDirectory { disk }
  var freeBytes: UInt64 { disk.withDisk { $0.freeBytes } }
}
