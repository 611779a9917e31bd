import LogStorage
import SimulatedIO
import SimulatedStorage
import Synchronization
import TestSupport
import Testing

#if canImport(FoundationEssentials)
  import FoundationEssentials
#else
  import Foundation
#endif

/// Tests how a standalone log starts and ends, and what its errors say about their effect.
@Suite(.timeLimit(.minutes(5))) struct LogLifecycleTests {
  let directory = TemporaryDirectory()
  let disk = SharedDisk()

  private func open(_ disk: SharedDisk, seed: UInt64 = 1) throws -> SegmentedLog {
    try SegmentedLog.open(disk, options: .tiny, seed: seed)
  }

  // MARK: Starting at an index

  @Test(arguments: [false, true]) func emptyLogStartsAtAnIndex(wasUsed: Bool) async throws {
    var log = try open(disk)
    if wasUsed {
      try await log.append(contentsOf: [Bytes("a"), Bytes("b")], term: 7)
      try await log.trim(before: 3)
    }
    let first = log.firstIndex
    let images = Images()
    disk.withDisk { $0.willMutate = { state in images.all.withLock { $0.append(state) } } }
    try await log.start(at: 1000)
    let completed = disk.withDisk { disk in
      disk.willMutate = nil
      return disk.state.synced
    }
    try await log.start(at: 1000)
    #expect(log.bounds == LogBounds(firstIndex: 1000, lastIndex: 999))
    #expect(try await log.entries(from: .after(999)).values().isEmpty)
    try await log.saveSnapshot("imported", through: 999)
    #expect(try await log.append(Bytes("c")) == 1000)
    try await log.close()
    log = try open(disk, seed: 2)
    #expect(try await log.loadSnapshot(as: String.self) == "imported")
    #expect(try await log.entries(from: .afterSnapshot).values() == [Bytes("c")])

    func nextIndex(afterCrash state: DiskState) async throws -> LogIndex {
      let disk = SharedDisk()
      disk.withDisk { $0.state = state }
      return try await open(disk, seed: 3).append(Bytes("d"))
    }
    #expect(try await nextIndex(afterCrash: completed) == 1000)
    var outcomes: Set<LogIndex> = []
    for state in images.all.withLock({ $0 }) {
      for image in [state, state.synced] { outcomes.insert(try await nextIndex(afterCrash: image)) }
    }
    #expect(outcomes == [first, 1000])
  }

  private final class Images: Sendable {
    let all = Mutex<[DiskState]>([])
  }

  @Test func startNeverDropsEntriesReusesIndicesOrStrandsASnapshot() async throws {
    let log = try open(disk)
    try await log.append(contentsOf: [Bytes("a"), Bytes("b")])
    #expect(await logError { try await log.start(at: 10) }?.code == .outOfRange)
    try await log.trim(before: 3)
    for index: LogIndex in [0, 2, .max] {
      #expect(await logError { try await log.start(at: index) }?.code == .outOfRange)
    }
    try await log.saveSnapshot("state", through: 2)
    #expect(await logError { try await log.start(at: 10) }?.code == .outOfRange)
    #expect(try await log.append(Bytes("c")) == 3)
  }

  // MARK: Closing and deleting

  #if os(Linux)
    @Test(arguments: [false, true]) func closeReleasesEveryDescriptor(fails: Bool) async throws {
      func openFiles() throws -> [String] {
        let (files, name) = (FileManager.default, directory.path.split(separator: "/").last!)
        return try files.contentsOfDirectory(atPath: "/proc/self/fd")
          .compactMap { try? files.destinationOfSymbolicLink(atPath: "/proc/self/fd/\($0)") }
          .filter { $0.contains(name) }
      }
      var options = LogOptions.tiny
      options.engine.tailCacheBytesMax = 0
      let log = try SegmentedLog.open(directory.path, options: options)
      for value in 1...10 { try await log.append(Bytes("\(value)")) }
      try await log.saveSnapshot(1, through: 1)
      let behind = TypedLog(log, codec: .json(Int.self)).follow()
      try #require(!openFiles().isEmpty)
      if fails { try await deleteFiles(of: log, includingDirectory: false) }

      #expect(await logError { try await log.close() }?.code == (fails ? .poisoned : nil))
      #expect(try openFiles() == [])
      if !fails { #expect(try await behind.values() == Array(1...10)) }
      #expect(try openFiles() == [])
      withExtendedLifetime(log) {}
    }
  #endif

  /// Deletes the files of an open log, and waits as long as the log may take to notice.
  private func deleteFiles(of log: SegmentedLog, includingDirectory: Bool) async throws {
    let files = FileManager.default
    // The log may be creating a file at the same time.
    if includingDirectory {
      while (try? files.removeItem(atPath: directory.path)) == nil { try Task.checkCancellation() }
    } else {
      for name in try files.contentsOfDirectory(atPath: directory.path) {
        try? files.removeItem(atPath: "\(directory.path)/\(name)")
      }
    }
    try await Task.sleep(for: .seconds(1))
  }

  @Test(arguments: [SyncMode.always, .never], [false, true])
  func deletedLogStopsAcknowledging(mode: SyncMode, includingDirectory: Bool) async throws {
    var options = LogOptions()
    options.engine.syncMode = mode
    options.engine.reserveBytes = 0
    let log = try SegmentedLog.open(directory.path, options: options)
    try await log.append(Bytes("a"))
    try await deleteFiles(of: log, includingDirectory: includingDirectory)
    if includingDirectory {
      // A new log at the same path must not hide the deletion.
      try await SegmentedLog.withLog(at: directory.path, options: options) { _ in }
    }
    let error = await logError { try await log.append(Bytes("b")) }
    #expect(error?.code == .poisoned && error?.message.contains("was deleted") == true)
  }

  @Test(arguments: [false, true])
  func newFileDoesNotHideTheLossOfTheActiveSegment(isReplaced: Bool) async throws {
    let log = try SegmentedLog.open(directory.path, options: .tiny)
    try await log.append(Bytes("a"))
    let files = try POSIXDirectory(path: directory.path)
    for file in try files.list() where file.name.hasSuffix(".wal") {
      let contents = try files.open(file.name, .read).read(file.size, at: 0)
      try files.remove(file.name)
      if isReplaced { try files.open(file.name, .create).write(contents, at: 0) }
    }
    // These appends roll the log.
    let error = await logError { for _ in 0..<100 { try await log.append(Bytes("b")) } }
    #expect(error?.code == .poisoned && error?.message.contains("was deleted") == true)
  }

  // MARK: The effect of a failed change

  @Test func failedSyncLeavesOnlyThePendingAppendInDoubt() async throws {
    var options = LogOptions.tiny
    options.engine.syncMode = .never
    let log = try SegmentedLog.open(disk, options: options, seed: 1)
    #expect(await logError { try await log.append(contentsOf: []) }?.mayHaveTakenEffect == false)
    let receipt = try await log.enqueue([Bytes("a")])
    try await log.wait(for: receipt)
    disk.withDisk { $0.failPersistently(startingAtCall: 1) }
    _ = await logError { try await log.sync() }
    let pending = await logError { try await log.waitUntilDurable(receipt) }
    #expect(pending?.code == .poisoned && pending?.mayHaveTakenEffect == true)
    let later = await logError { try await log.append(Bytes("b")) }
    #expect(later?.code == .poisoned && later?.mayHaveTakenEffect == false)
  }

  @Test(arguments: [false, true]) func fullDiskReportsAPrefix(blocks: Bool) async throws {
    let log = try open(disk)
    disk.withDisk { $0.capacity = $0.usedBytes }
    // The first append leaves a prefix, and the second finds no space at all.
    for hasEffect in [true, false] {
      let (before, payloads) = (log.appendedIndex, (1...900).map { Bytes("\($0)") })
      let error = await logError {
        blocks
          ? try log.appendBlocking(contentsOf: payloads)
          : try await log.append(contentsOf: payloads)
      }
      #expect(error?.code == .diskFull && error?.mayHaveTakenEffect == hasEffect)
      #expect((log.appendedIndex > before) == hasEffect)
    }
  }

  @Test func cancellationHasAnEffectOnlyAfterTheAppendIsQueued() async throws {
    var options = LogOptions.tiny
    options.engine.syncMode = .never
    let log = try SegmentedLog.open(disk, options: options, seed: 1)
    let receipt = try await log.enqueue([Bytes("a")])
    let task = Task {
      unsafe withUnsafeCurrentTask { unsafe $0?.cancel() }
      return await [
        logError { try await log.waitUntilDurable(receipt) },
        logError { try await log.append(Bytes("b")) },
      ]
    }
    let errors = await task.value
    #expect(errors.map { $0?.code } == [.cancelled, .cancelled])
    #expect(errors.map { $0?.mayHaveTakenEffect } == [true, false])
  }
}
