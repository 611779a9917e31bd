// A segment that a crash has cut keeps entries of the log, and never gets a footer that says where they are. What rots
// in it is no hole in the log.

import LogBuffers
import LogFormat
import LogIO
import LogStorage
import SimulatedIO
import TestSupport
import Testing

@Suite struct CutSegmentTests {
  /// Large enough that a crash cuts a segment, and does not copy all of it.
  private static func grow(_ options: inout EngineOptions) {
    options.segmentBytes = 256 << 10
    options.initialSegmentBytes = 256 << 10
    options.tailCacheBytesMax = 0
  }

  /// A log of 41 entries whose writer died; opened again, and then entry 5 rots.
  private func rotten(_ disk: SimulatedDisk) throws -> EngineFixture {
    let first = try EngineFixture(on: disk, Self.grow)
    for i in 1...40 {
      _ = try first.append("entry \(i)")
      try first.settle()
    }
    let batches = first.engine.active.batches
    // The last one is written, and nothing vouches for it.
    _ = try first.append("entry 41")
    try first.execute(try first.take(), .writer)
    let bench = try EngineFixture(on: disk, seed: 3, Self.grow)
    let segments = bench.engine.manifest.segments
    let cut = try #require(segments.first)
    #expect(segments.count == 2 && cut.hasDiscardedTail && cut.end.map { $0.index > 8 } == true)
    let file = try disk.open(cut.fileName, .update)
    let place = batches[4].offset + Layout.frame + Layout.bodyHeader
    #expect(try file.read(7, at: place) == Bytes("entry 5"))
    try file.write(Bytes("Entry"), at: place)
    return bench
  }

  @Test func aNodeReadsUpToTheDamage() throws {
    let disk = SimulatedDisk()
    let bench = try rotten(disk)
    let (before, damaged) = (bench.engine.readRequest(from: 3), bench.engine.readRequest(from: 5))
    #expect(try before?.read(bytesMax: 1 << 20, in: disk).map(\.indices) == [3...3, 4...4])
    let error = #expect(throws: LogError.self) { try damaged?.read(bytesMax: 1 << 20, in: disk) }
    #expect(error?.code == .corrupt)
  }

  /// A log of gigabytes is read in pieces, and a crash leaves the last segment without a footer.
  @Test func whoReadsOnDoesNotLookForTheBatchesAgain() throws {
    let disk = SimulatedDisk()
    let bench = try rotten(disk)
    let index = BatchIndexCache()
    func reads(for entry: LogIndex) throws -> Int {
      let before = disk.readCount
      let place = bench.engine.readRequest(from: entry)
      #expect(try place?.read(bytesMax: 1, in: disk, index).map(\.indices) == [entry...entry])
      return disk.readCount - before
    }
    let first = try reads(for: 3)
    #expect(try reads(for: 4) < first)
    index.clear()
    #expect(try reads(for: 4) == first)
  }

  /// What was read wrong once is not taken for what the disk has: whoever asks again looks again.
  @Test func aDamageThatGoesAwayIsForgotten() throws {
    let disk = SimulatedDisk()
    let bench = try rotten(disk)
    let (index, place) = (BatchIndexCache(), bench.engine.readRequest(from: 5))
    #expect(throws: LogError.self) { try place?.read(bytesMax: 1, in: disk, index) }
    let name = try #require(bench.engine.manifest.segments.first?.fileName)
    let file = try disk.open(name, .update)
    let bytes = try file.read(file.size(), at: 0).array
    let found = bytes.indices.first { bytes[$0...].starts(with: "Entry 5".utf8) }
    try file.write(Bytes("entry"), at: try #require(found))
    #expect(try place?.read(bytesMax: 1, in: disk, index).map(\.indices) == [5...5])
  }

  @Test func aReaderIsToldOfTheDamage() async throws {
    let disk = SimulatedDisk()
    _ = try rotten(disk)
    let copy = SharedDisk()
    for file in try disk.list() {
      let bytes = try disk.open(file.name, .read).read(file.size, at: 0)
      try copy.open(file.name, .create).write(bytes, at: 0)
    }
    var options = LogOptions()
    options.engine.reserveBytes = 0
    Self.grow(&options.engine)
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
