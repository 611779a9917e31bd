import Dispatch
import LogBuffers
import RaftLog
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

  private static let history = ArchiveHistory(group: UID(high: 1, low: 2))

  private func object(
    _ kind: ArchiveObject.Kind, _ previous: LogIndex, _ last: LogIndex, time: UInt64 = 0
  ) throws -> ArchiveObject {
    func padded(_ index: LogIndex) -> String {
      String((String(repeating: "0", count: 20) + "\(index)").suffix(20))
    }
    let name = "\(Self.history)/\(kind)-\(padded(previous))-\(padded(last))-0-1-\(time)-00000000"
    return try #require(ArchiveObject(name: name, size: 0))
  }

  @Test(arguments: [
    "start-00000000000000000009-00000000000000000009-1-1-1-00000000",
    "entries-00000000000000000001-00000000000000000002-0-4611686018427387903-1-00000000",
  ])
  func implausibleNameIsIgnored(name: String) {
    #expect(ArchiveObject(name: "\(Self.history)/\(name)", size: 0) == nil)
  }

  @Test func restorePointNeedsTheRetainedRange() throws {
    var catalog = ArchiveCatalog(
      history: Self.history,
      objects: try [
        object(.snapshot, 0, 0), object(.entries, 0, 10), object(.snapshot, 15, 30),
        object(.entries, 20, 40),
      ])
    #expect(catalog.restorePoints == [0...10] && catalog.gaps == [11...40])
    catalog.insert(try object(.entries, 15, 25))
    #expect(catalog.restorePoints == [0...10, 30...40] && catalog.nearestPoint(to: 29) == 10)
  }

  @Test func pruningKeepsRetainedEntriesAndDuplicatesAndDeletesSnapshotsFirst() throws {
    let pruned = try [object(.snapshot, 0, 12, time: 1), object(.entries, 0, 10)]
    let kept = try [
      object(.entries, 10, 20), object(.entries, 10, 20, time: 1), object(.entries, 20, 40),
      object(.snapshot, 15, 30, time: 5), object(.snapshot, 35, 35, time: 9),
      // This snapshot is old enough, but its retained entries are missing.
      object(.snapshot, 38, 50, time: 6),
    ]
    let catalog = ArchiveCatalog(history: Self.history, objects: kept + pruned)
    #expect(catalog.prunable(before: 8) == pruned)
    #expect(catalog.prunable(before: 4).isEmpty)
  }

  @Test func timeIsResolvedByTimestampsAndNeverAcrossAGap() throws {
    let archive = try Archive(url: location)
    for indices in [LogIndex(1)...3, 7...9] {
      let entries = indices.map { Entry(index: $0, term: 1, payload: [UInt8($0 * 10)]) }
      _ = try archive.put(entries, in: Self.history, time: indices.upperBound * 10 + 1)
    }
    let catalog = try archive.catalog()
    func index(at time: UInt64) -> LogIndex? {
      try? archive.index(at: time, in: catalog) { UInt64($0.payload[0]) }
    }
    let expected: [LogIndex?] = [nil, 2, 2, nil, 7, nil]
    #expect([9, 20, 29, 50, 75, 92].map(index) == expected)
    #expect(try archive.index(at: 75, in: catalog) == 3)
  }
}
