import LogBuffers
import LogFormat
import LogIO
import LogStorage
import SimulatedIO
import SimulatedStorage
import TestSupport
import Testing

/// Tests reading a segment whose tail was discarded by recovery.
///
/// Such a segment never gets a footer, so readers locate its batches by scanning. A corrupt batch
/// must cause an error instead of being skipped.
@Suite struct DiscardedTailTests {
  /// Uses segments large enough that recovery copies only the tail instead of the entire segment.
  private static func useLargeSegments(_ options: inout EngineOptions) {
    options.segmentBytes = 256 << 10
    options.initialSegmentBytes = 256 << 10
    options.tailCacheBytesMax = 0
  }

  /// Writes 41 entries, reopens the log without closing it, and then corrupts entry 5.
  private func makeCorruptLog(_ disk: SimulatedDisk) throws -> EngineFixture {
    let first = try EngineFixture(on: disk, Self.useLargeSegments)
    for i in 1...40 {
      _ = try first.append("entry \(i)")
      try first.runUntilIdle()
    }
    let batches = first.engine.active.batches
    // Nothing is written after entry 41, so recovery cannot tell whether it was synced and copies
    // it to a new segment.
    _ = try first.append("entry 41")
    try first.execute(try first.requireWriterJob(), .writer)
    let fixture = try EngineFixture(on: disk, seed: 3, Self.useLargeSegments)
    let segments = fixture.engine.manifest.segments
    let segment = try #require(segments.first)
    #expect(
      segments.count == 2 && segment.hasDiscardedTail && segment.end.map { $0.index > 8 } == true)
    let file = try disk.open(segment.fileName, .update)
    let offset = batches[4].offset + Layout.frameHeader + Layout.bodyHeader
    #expect(try file.read(7, at: offset) == Bytes("entry 5"))
    try file.write(Bytes("Entry"), at: offset)
    return fixture
  }

  @Test func readRequestStopsAtCorruptBatch() throws {
    let disk = SimulatedDisk()
    let fixture = try makeCorruptLog(disk)
    let (before, corrupt) = (
      fixture.engine.readRequest(from: 3), fixture.engine.readRequest(from: 5)
    )
    #expect(try before?.read(bytesMax: 1 << 20, in: disk).map(\.indices) == [3...3, 4...4])
    let error = #expect(throws: LogError.self) { try corrupt?.read(bytesMax: 1 << 20, in: disk) }
    #expect(error?.code == .corrupt)
  }

  /// A second read reuses the cached batch index.
  ///
  /// Large logs are read in chunks, and rescanning the segment for each chunk would be slow.
  @Test func batchIndexCacheAvoidsRescanningSegment() throws {
    let disk = SimulatedDisk()
    let fixture = try makeCorruptLog(disk)
    let cache = BatchIndexCache()
    func diskReads(for entry: LogIndex) throws -> Int {
      let before = disk.readCount
      let request = fixture.engine.readRequest(from: entry)
      #expect(try request?.read(bytesMax: 1, in: disk, cache).map(\.indices) == [entry...entry])
      return disk.readCount - before
    }
    let first = try diskReads(for: 3)
    #expect(try diskReads(for: 4) < first)
    cache.clear()
    #expect(try diskReads(for: 4) == first)
  }

  @Test(arguments: [0, 1 << 20]) func batchIndexCacheKeepsSegmentsThatFit(bytesMax: Int) throws {
    let disk = SimulatedDisk()
    let fixture = try EngineFixture(on: disk, Self.useLargeSegments)
    for i in 1...200 {
      _ = try fixture.append("entry \(i)")
      try fixture.runUntilIdle()
    }
    let segments = fixture.engine.manifest.segments
    try #require(segments.count > 2)
    let cache = BatchIndexCache(bytesMax: bytesMax)
    let diskReads = try [0, 1, 0].map { segment in
      let before = disk.readCount
      let request = fixture.engine.readRequest(from: segments[segment].firstIndex)
      _ = try request?.read(bytesMax: 1, in: disk, cache)
      return disk.readCount - before
    }
    #expect((diskReads[2] < diskReads[0]) == (bytesMax > 0))
  }

  /// A read that failed because of corruption succeeds once the bytes are correct again.
  ///
  /// The batch index from the first scan omits the corrupt batch. The failed read must clear that
  /// index from the cache, so that the retry scans the segment again.
  @Test func readSucceedsAfterTransientCorruption() throws {
    let disk = SimulatedDisk()
    let fixture = try makeCorruptLog(disk)
    let (cache, request) = (BatchIndexCache(), fixture.engine.readRequest(from: 5))
    #expect(throws: LogError.self) { try request?.read(bytesMax: 1, in: disk, cache) }
    let name = try #require(fixture.engine.manifest.segments.first?.fileName)
    let file = try disk.open(name, .update)
    let bytes = try file.read(file.size(), at: 0).array
    let offset = bytes.indices.first { bytes[$0...].starts(with: "Entry 5".utf8) }
    try file.write(Bytes("entry"), at: try #require(offset))
    #expect(try request?.read(bytesMax: 1, in: disk, cache).map(\.indices) == [5...5])
  }

  @Test func segmentedLogFailsOnlyReadsThatIncludeCorruptEntry() async throws {
    let disk = SimulatedDisk()
    _ = try makeCorruptLog(disk)
    let copy = SharedDisk()
    for file in try disk.list() {
      let bytes = try disk.open(file.name, .read).read(file.size, at: 0)
      try copy.open(file.name, .create).write(bytes, at: 0)
    }
    var options = LogOptions()
    options.engine.reserveBytes = 0
    Self.useLargeSegments(&options.engine)
    let log = try SegmentedLog.open(copy, options: options, seed: 5)
    #expect(
      try log.read(1...4, bytesMax: .max).map(\.payload.text) == (1...4).map { "entry \($0)" })
    let error = #expect(throws: LogError.self) { try log.read(3...8, bytesMax: .max) }
    #expect(error?.code == .corrupt)
    #expect(
      try log.read(6...8, bytesMax: .max).map(\.payload.text) == (6...8).map { "entry \($0)" })
    try await log.close()
  }
}
