import Foundation
import LogBuffers
import LogFormat
import LogIO
import RaftLog
import RaftLogTesting
import SimulatedStorage
import TestSupport
import Testing

/// Tests backup, restore and the catalog through the Swift API.
@Suite struct BackupTests {
  private let scratch = TemporaryDirectory()
  private var location: String { "\(scratch.path)/archive" }
  private var dataDirectory: String { "\(scratch.path)/log" }
  private var newDirectory: String { "\(scratch.path)/restored" }

  /// Runs the example in the backup guide.
  @Test func openLogIsRestoredWithItsSnapshot() async throws {
    let written = (1...5).map { Bytes("entry \($0)") }
    var payloads: [Bytes] = []
    try await SegmentedLog.withLog(at: dataDirectory) { log in
      try await log.append(contentsOf: written)
      try await log.saveSnapshot("state", through: 2)

      let archive = try Archive(url: location)
      let backup = try await archive.backUp(dataDirectory: dataDirectory)

      // Read entries by index, even after the log's retention has dropped them.
      let catalog = try await archive.catalog()
      for try await entry in archive.entries(1...backup.lastIndex, in: catalog) {
        if entry.kind == .data { payloads.append(entry.payload) }
      }

      var restore = Restore(from: archive, catalog: catalog)
      restore.index = backup.lastIndex - 1
      try await restore.run(dataDirectory: newDirectory)
    }
    #expect(payloads == written)
    try await SegmentedLog.withLog(at: newDirectory) { log in
      let state = try await log.loadSnapshot(as: String.self)
      let restored = try log.read(from: 1).map(\.payload)
      #expect(state == "state" && log.snapshotIndex == 2 && restored == written.dropLast())
    }
  }

  @Test func lastSnapshotAtAnIndexIsRestored() async throws {
    let archive = try Archive(url: location)
    try await SegmentedLog.withLog(at: dataDirectory) { log in
      try await log.append("a".utf8)
      for state in 1...6 {
        try await log.saveSnapshot(state, through: 1)
        try await archive.backUp(dataDirectory: dataDirectory)
        let path = "\(newDirectory)\(state)"
        try await Restore(from: archive, catalog: archive.verify()).run(dataDirectory: path)
        let restored = try await SegmentedLog.withLog(at: path) {
          try await $0.loadSnapshot(as: Int.self)
        }
        #expect(restored == state)
      }
    }
  }

  @Test func snapshotOfACopyStaysInItsHistory() async throws {
    let (archive, copy) = (try Archive(url: location), "\(scratch.path)/copy")
    try await SegmentedLog.withLog(at: dataDirectory) {
      try await $0.saveSnapshot("original", through: $0.append("a".utf8))
    }
    try FileManager.default.copyItem(atPath: dataDirectory, toPath: copy)
    try await SegmentedLog.withLog(at: dataDirectory) { _ = try await $0.append("b".utf8) }
    let history = try await archive.backUp(dataDirectory: dataDirectory).catalog.history
    try await SegmentedLog.withLog(at: copy) {
      try await $0.saveSnapshot("copy", through: 1)
      try await $0.append("c".utf8)
    }
    let error = await #expect(throws: ArchiveError.self) {
      try await archive.backUp(dataDirectory: copy)
    }
    try await Restore(from: archive, catalog: archive.catalog(history))
      .run(dataDirectory: newDirectory)
    let state = try await SegmentedLog.withLog(at: newDirectory) {
      try await $0.loadSnapshot(as: String.self)
    }
    #expect(error?.code == .forked && state == "original")
  }

  @Test func snapshotOfALogThatHasLostItsTimeIsDated() async throws {
    let time = try await SegmentedLog.withLog(at: dataDirectory) { log in
      let time = try await log.read(log.append("a".utf8)).time
      try await log.trim(before: 2)
      try await log.start(at: 5)
      return time
    }
    try await SegmentedLog.withLog(at: dataDirectory) { try await $0.saveSnapshot(1, through: 4) }
    #expect(try await Archive(url: location).backUp(dataDirectory: dataDirectory).time >= time)
  }

  @Test(arguments: [(-3600, 0), (3600, 1)] as [(Int, LogIndex)])
  func logWhoseTimeIsAheadIsNotPruned(clockOffset: Int, first: LogIndex) async throws {
    let archive = Archive(store: store)
    let time = try await SegmentedLog.withLog(at: dataDirectory) { log in
      try await log.append("a".utf8)
      try await archive.backUp(dataDirectory: dataDirectory)
      try await log.saveSnapshot(1, through: 1)
      return try log.read(1).time
    }
    let job = BackupJob(try POSIXDirectory(path: dataDirectory), to: archive, retention: .zero)
    job.clock = { time + .seconds(clockOffset) }
    #expect(try job.run().catalog.restorePoints == [first...1])
  }

  @Test func negativeRetentionIsRejected() async throws {
    try await SegmentedLog.withLog(at: dataDirectory) { _ = try await $0.append("a".utf8) }
    let error = await #expect(throws: ArchiveError.self) {
      try await Archive(url: location).backUp(dataDirectory: dataDirectory, retention: .seconds(-1))
    }
    #expect(error?.code == .invalidLocation)
  }

  @Test func trimAfterTheBackupOfASnapshotIsRestored() async throws {
    let archive = try Archive(url: location)
    try await SegmentedLog.withLog(at: dataDirectory) { log in
      try await log.append(contentsOf: ["a".utf8, "b".utf8, "c".utf8])
      try await log.saveSnapshot(1, through: 2)
      try await archive.backUp(dataDirectory: dataDirectory)
      try await log.trim(before: 3)
      try await archive.backUp(dataDirectory: dataDirectory)
    }
    var restore = try await Restore(from: archive, catalog: archive.verify())
    restore.skipsTrimmedEntries = true
    try await restore.run(dataDirectory: newDirectory)
    #expect(try await SegmentedLog.withLog(at: newDirectory) { $0.firstIndex } == 3)
  }

  @Test func trimmedLogIsNotRestoredWithoutItsSnapshot() async throws {
    let archive = try Archive(url: location)
    try await SegmentedLog.withLog(at: dataDirectory) { log in
      try await log.append(contentsOf: ["a".utf8, "b".utf8])
      try await log.trim(before: 2)
      try await archive.backUp(dataDirectory: dataDirectory)
      try await log.saveSnapshot(1, through: log.append("c".utf8))
    }
    var catalog = try await archive.backUp(dataDirectory: dataDirectory).catalog
    let snapshots = Array(catalog.objects.filter { $0.kind == .snapshot })
    catalog.markDamaged(snapshots)
    #expect(catalog.restorePoints == [2...2])
    var restore = Restore(from: archive, catalog: catalog)
    restore.index = 3
    let error = await #expect(throws: ArchiveError.self) {
      try await restore.run(dataDirectory: newDirectory)
    }
    #expect(error?.code == .corrupt)
  }

  @Test func entriesThatShareContentKeepTheirSize() async throws {
    var (random, options) = (SplitMix64(seed: 1), LogOptions())
    (options.engine.batchBytesMax, options.engine.compression) = (4 << 20, .lz4)
    let body = (0..<48_000).map { $0 % 100 < 70 ? UInt8(truncatingIfNeeded: random.next()) : 0 }
    try await SegmentedLog.withLog(at: dataDirectory, options: options) {
      _ = try await $0.append(contentsOf: Array(repeating: Bytes(body), count: 80))
    }
    let archive = try Archive(url: location)
    let catalog = try await archive.backUp(dataDirectory: dataDirectory).catalog
    #expect(catalog.objects.reduce(0) { $0 + $1.size } < 2 * body.count)
  }

  /// Backs up a log whose 12 MiB take several objects.
  private func backUpLargeLog() async throws -> (Archive, ArchiveCatalog) {
    try await SegmentedLog.withLog(at: dataDirectory) { log in
      for byte in UInt8(1)...96 {
        try await log.append(Bytes([UInt8](repeating: byte, count: 128 << 10)))
      }
    }
    let archive = try Archive(url: location)
    return (archive, try await archive.backUp(dataDirectory: dataDirectory).catalog)
  }

  @Test func entriesSpanObjectsAndEndWithAnErrorAfterTheArchive() async throws {
    let (archive, catalog) = try await backUpLargeLog()
    #expect(catalog.objects.count { $0.kind == .entries } >= 3)
    var bytes: [UInt8] = []
    let error = await #expect(throws: ArchiveError.self) {
      for try await entry in archive.entries(8...97, in: catalog) { bytes.append(entry.payload[9]) }
    }
    #expect(bytes == Array(8...96) && error?.code == .missing)
  }

  @Test func cancelledRestoreLeavesNoLogAndCanBeRepeated() async throws {
    let (archive, catalog) = try await backUpLargeLog()
    let (restore, path) = (Restore(from: archive, catalog: catalog), newDirectory)
    let (started, didStart) = AsyncStream<Void>.makeStream()
    let wasCancelled = DispatchSemaphore(value: 0)
    let task = Task {
      try await restore.run(dataDirectory: path) { _ in
        didStart.yield()
        wasCancelled.wait()
        wasCancelled.signal()
      }
    }
    for await _ in started { break }
    task.cancel()
    wasCancelled.signal()
    await #expect(throws: CancellationError.self) { try await task.value }
    await #expect(throws: LogError.self) { try await SegmentedLog.withLog(at: path) { _ in } }
    try await restore.run(dataDirectory: path)
    #expect(try await SegmentedLog.withLog(at: path) { $0.durableIndex } == 96)
  }

  @Test func runningNodeBacksUpItsLastWrite() async throws {
    let (node, archive) = (Sum.node(.forTests(dataDirectory)), try Archive(url: location))
    try await node.withRunning {
      _ = try await node.perform(7)
      try await node.backUp(to: archive)
    }
    var invalid = try await Restore(from: archive, catalog: archive.verify())
    invalid.address = "host"
    await #expect(throws: ReplicatedLogError.self) {
      try await invalid.run(dataDirectory: newDirectory)
    }
    try await Restore(from: archive, catalog: archive.verify()).run(dataDirectory: newDirectory)
    let restored = Sum.node(.forTests(newDirectory))
    #expect(try await restored.withRunning { try await restored.perform(1) } == 8)
  }

  @Test(arguments: [false, true]) func nodeRefusesToBackUpAnotherLogAtItsPath(isCopy: Bool)
    async throws
  {
    let (files, archive) = (FileManager.default, try Archive(url: location))
    func run(in path: String, commands: Int) async throws {
      let node = Sum.node(.forTests(path))
      try await node.withRunning { for _ in 0..<commands { _ = try await node.perform(1) } }
    }
    try await run(in: dataDirectory, commands: 1)
    if isCopy { try files.copyItem(atPath: dataDirectory, toPath: newDirectory) }
    try await run(in: newDirectory, commands: 10)
    let node = Sum.node(.forTests(dataDirectory))
    try await node.withRunning {
      _ = try await node.perform(7)
      try files.moveItem(atPath: dataDirectory, toPath: "\(scratch.path)/moved")
      try files.moveItem(atPath: newDirectory, toPath: dataDirectory)
      let error = await #expect(throws: ArchiveError.self) { try await node.backUp(to: archive) }
      #expect(error?.code == .foreign)
    }
  }

  @Test func relativePathsOutliveAChangeOfTheWorkingDirectory() async {
    await #expect(processExitsWith: .success) {
      let (first, second) = (TemporaryDirectory(), TemporaryDirectory())
      defer { withExtendedLifetime((first, second)) {} }
      #expect(FileManager.default.changeCurrentDirectoryPath(first.path))
      let (node, archive) = (Sum.node(.forTests("log")), try Archive(url: "archive"))
      try await node.withRunning {
        _ = try await node.perform(7)
        #expect(FileManager.default.changeCurrentDirectoryPath(second.path))
        try await node.backUp(to: archive)
      }
      try await Archive(url: "\(first.path)/archive").verify()
    }
  }

  @Test(arguments: [1, 70]) func trimmedLogKeepsItsHistory(opens: Int) async throws {
    let archive = try Archive(url: location)
    for count in [0, 1, opens, 0] {
      for _ in 0..<count {
        try await SegmentedLog.withLog(at: dataDirectory) { _ = try await $0.append("a".utf8) }
      }
      try await SegmentedLog.withLog(at: dataDirectory) { log in
        if opens == 1, count > 0 { try await log.trim(before: log.durableIndex + 1) }
        try await archive.backUp(dataDirectory: dataDirectory)
      }
    }
    #expect(try await archive.catalogs().map(\.lastIndex) == [LogIndex(opens + 1)])
  }

  // MARK: Archives of given entries

  private let store = SimulatedArchiveStore()

  /// Archives each list of times as one object, unless it is in `skipping`, with a start after it.
  private func write(_ objects: [[UInt64]], skipping: Int? = nil) throws -> ArchiveWriter {
    var writer = try ArchiveWriter(
      Archive(store: store), group: UID(high: 1, low: 2), isCluster: false)
    var (epochs, last) = (EpochHistory(), LogIndex(0))
    epochs.begin(1 << 40, at: 1)
    for (number, times) in objects.enumerated() {
      let entries = zip((last + 1)..., times).map {
        Entry(index: $0, term: 0, time: LogTime(milliseconds: $1), payload: [1])
      }
      let boundary = LogPosition(index: last)
      last += LogIndex(times.count)
      guard number != skipping else { continue }
      try writer.follow(epochs, through: last) { _ in nil }
      writer.trimmedIndex = boundary.index
      try writer.append(entries, storedBytes: Layout.page)
      try writer.flush()
      try writer.put(writer.start(after: boundary, at: entries.last!.time), from: nil)
    }
    return writer
  }

  @Test func timeNeedsTheNextEntryAndNoLaterCorrection() throws {
    let times: [[UInt64]] = [[10, 20, 30], [40], [50, 60, 90], [70, 100]]
    let catalog = try write(times, skipping: 1).catalog
    let indices = [9, 20, 29, 35, 55, 65, 75, 95, 100].map {
      try? Archive(store: store).index(at: LogTime(milliseconds: $0), in: catalog)
    }
    #expect(indices == [nil, 2, 2, nil, 5, 6, nil, 8, nil])
  }

  @Test(arguments: [[[1000, 90_000, 5000]], [[1000], [90_000], [5000]]] as [[[UInt64]]])
  func entryFromAClockThatWasAheadIsNoProof(times: [[UInt64]]) throws {
    let catalog = try write(times).catalog
    #expect(throws: ArchiveError.self) {
      try Archive(store: store).index(at: LogTime(milliseconds: 3000), in: catalog)
    }
  }

  @Test func timeIsAmbiguousWhileTheClockIsSetBack() throws {
    let catalog = try write([[50_000, 60_000], [1000], [70_000], [80_000]]).catalog
    let indices = [65_000, 75_000].map {
      try? Archive(store: store).index(at: LogTime(milliseconds: $0), in: catalog)
    }
    #expect(indices == [nil, 4])
    let error = #expect(throws: ArchiveError.self) {
      try Archive(store: store).index(at: LogTime(milliseconds: 65_000), in: catalog)
    }
    #expect(error?.nearestIndex == 2)
  }

  @Test(arguments: [(19, 0), (25, 0), (35, 2), (55, 3), (99, 5)] as [(UInt64, LogIndex)])
  func pruningStopsAtTheFirstEntryWithinTheRetention(limit: UInt64, first: LogIndex) throws {
    var writer = try write([[10], [20], [50], [30], [60]])
    try writer.prune(before: LogTime(milliseconds: limit), horizon: .max)
    #expect(try Archive(store: store).catalog().restorePoints == [first...5])
  }

  @Test func entryInTheFutureKeepsOnlyTheDataBeforeIt() throws {
    var writer = try write([[10], [9000], [20], [30], [40], [50], [60]])
    writer.firstIndex = 7
    try writer.prune(before: LogTime(milliseconds: 55), horizon: LogTime(milliseconds: 65))
    #expect(try Archive(store: store).catalog().restorePoints == [0...2, 5...7])
  }

  @Test func renamedObjectIsIgnored() throws {
    let name = try #require(write([[12345]]).catalog.objects.last).name
    #expect(ArchiveObject(name: name, size: 0) != nil)
    #expect(ArchiveObject(name: name.replacing("-12345-", with: "-12344-"), size: 0) == nil)
  }
}
