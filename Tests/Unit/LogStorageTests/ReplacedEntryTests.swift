import LogBuffers
import LogFormat
import LogIO
import LogRecovery
import LogStorage
import SimulatedIO
import SimulatedStorage
import TestSupport
import Testing

/// Tests reading an ended segment that has lost its batch index and some frames.
///
/// A lost frame may have replaced entries that are still intact in the file.
@Suite struct ReplacedEntryTests {
  enum Footer: CaseIterable {
    /// One bit of the batch index is flipped, in the row of entry 1.
    case corruptIndex
    case zeroed
    /// A crash ended the segment, so it was never sealed.
    case absent
  }

  /// A log whose first segment has one frame on each of these pages:
  ///
  ///     page   1  2  3       4    5  6            7  8  9          10  11
  ///     frame  1  2  marker  3-4  5  replace 4-5  6  7  delete 7   7   8
  private struct DamagedLog {
    static let pages = 1...11
    let fixture: EngineFixture
    let record: SegmentRecord
    let file: any StorageFile

    /// The replaced entries have term 1, and their replacements have `term`.
    init(_ footer: Footer, term: Term = 1) throws {
      let writer = try EngineFixture { $0.compression = .none }
      func append(_ texts: String..., term: Term) throws {
        _ = try writer.engine.append(texts.map { Bytes($0) }, term: term)
        try writer.runUntilIdle()
      }
      try append("entry 1", term: 1)
      try append("entry 2", term: 1)
      try writer.runUntilIdle(at: .seconds(1))
      try append("entry 3", "replaced", term: 1)
      try append("replaced", term: 1)
      _ = try writer.engine.truncate(after: 3)
      try append("entry 4", "entry 5", term: term)
      try append("entry 6", term: term)
      try append("replaced", term: term)
      _ = try writer.engine.truncate(after: 6)
      try writer.runUntilIdle()
      try append("entry 7", term: term)
      try append("entry 8", term: term)
      if footer != .absent { writer.engine.markActiveSegmentCorrupt() }
      try writer.runUntilIdle()
      try append("entry 9", term: term)

      fixture = try EngineFixture(on: writer.disk, seed: 3)
      record = fixture.engine.manifest.segments[0]
      file = try fixture.disk.open(record.fileName, .update)
      let end = try #require(record.end)
      try #require(end.index == 8 && end.offset == 12 * Layout.page)
      try #require((record.seal == nil) == (footer == .absent))
      switch footer {
      case .corruptIndex: try flipBit(at: end.offset + 168 + 16 * end.termRuns.count + 4)
      case .zeroed: try zero(page: 12)
      case .absent: break
      }
    }

    func flipBit(at offset: Int) throws {
      try file.write(Bytes([try file.read(1, at: offset).array[0] ^ 1]), at: offset)
    }

    /// Zeroes the page's first sector, which has the headers of the frame and its batch.
    func zero(page: Int) throws {
      try file.write(Bytes([UInt8](repeating: 0, count: Layout.sector)), at: page * Layout.page)
    }

    /// Returns the indexes that can be read, and checks that their entries are the current ones.
    func readableIndices(sourceLocation: SourceLocation = #_sourceLocation) throws -> [LogIndex] {
      let cache = BatchIndexCache()
      return try (1...8).filter { (index: LogIndex) in
        let found = fixture.engine.readRequest(from: index, through: index)
        let request = try #require(found)
        let sparse = request.readEntries(through: index, bytesMax: 1, in: fixture.disk, cache)
        do {
          let stored = try request.read(bytesMax: 1, in: fixture.disk, cache)[0]
          let entries = try stored.batch.entries(in: stored.indices)
          #expect(entries.map(\.payload.text) == ["entry \(index)"], sourceLocation: sourceLocation)
          #expect(sparse?.map(\.payload.text) == ["entry \(index)"], sourceLocation: sourceLocation)
          return true
        } catch let error as LogError where error.code == .corrupt {
          #expect(sparse == nil, sourceLocation: sourceLocation)
          return false
        }
      }
    }
  }

  @Test(arguments: Footer.allCases, [1, 2] as [Term])
  func noPairOfLostFramesRevealsReplacedEntry(footer: Footer, term: Term) throws {
    let log = try DamagedLog(footer, term: term)
    #expect(try log.readableIndices() == Array(1...8))
    let frames = try log.file.read(12 * Layout.page, at: 0)
    for first in DamagedLog.pages {
      for second in first...DamagedLog.pages.upperBound {
        try log.zero(page: first)
        try log.zero(page: second)
        // Entry 8 follows all lost frames, so nothing can have replaced it.
        #expect(try log.readableIndices().contains(8) == (second < 11))
        try log.file.write(frames, at: 0)
      }
    }
  }

  @Test(arguments: [Footer.zeroed, .absent])
  func entriesBeforeLostFrameAreUnprovenWithoutFooter(footer: Footer) throws {
    let log = try DamagedLog(footer)
    try log.zero(page: 6)
    #expect(try log.readableIndices() == [6, 7, 8])
  }

  @Test func checksumOfCorruptIndexProvesSurvivingEntries() throws {
    let log = try DamagedLog(.corruptIndex)
    try log.zero(page: 6)
    try log.zero(page: 9)
    #expect(try log.readableIndices() == [1, 2, 3, 6, 7, 8])
  }

  @Test func corruptRowOfLostFrameProvesNothing() throws {
    let log = try DamagedLog(.corruptIndex)
    try log.zero(page: 6)
    // The fourth row now claims that the lost frame started at entry 3 instead of entry 4.
    try log.flipBit(at: 12 * Layout.page + 168 + 16 + 3 * 16 + 8)
    #expect(try log.readableIndices() == [6, 7, 8])
  }

  @Test func lostMarkerCostsNoEntries() throws {
    let log = try DamagedLog(.absent)
    try log.zero(page: 3)
    #expect(try log.readableIndices() == Array(1...8))
  }

  @Test func frameWithOneFlippedBitStillReplacesEntries() throws {
    let log = try DamagedLog(.absent)
    try log.flipBit(at: 6 * Layout.page + 48)
    #expect(try log.readableIndices() == [1, 2, 3, 6, 7, 8])
  }

  @Test(arguments: [Footer.corruptIndex, .absent], [1, 2] as [Term])
  func segmentedLogAndViewReportReplacedEntryAsCorrupt(footer: Footer, term: Term) async throws {
    let damaged = try DamagedLog(footer, term: term)
    try damaged.zero(page: 6)
    let (disk, copy) = (damaged.fixture.disk, SharedDisk())
    let view = try #require(LogView(try StableScan(disk)))
    let viewError = #expect(throws: LogError.self) { try view.replay(from: 4, to: 5) { _ in true } }
    #expect(viewError?.code == .corrupt)

    for file in try disk.list() {
      let bytes = try disk.open(file.name, .read).read(file.size, at: 0)
      try copy.open(file.name, .create).write(bytes, at: 0)
    }
    let log = try SegmentedLog.open(copy, options: .tiny, seed: 5)
    #expect(await logError { try log.read(4) }?.code == .corrupt)
    #expect(await logError { try log.read(from: 3) }?.code == .corrupt)
    #expect(await logError { try await log.entries().values() }?.code == .corrupt)
    #expect(try log.read(from: 6).map(\.payload.text) == (6...9).map { "entry \($0)" })
    try await log.close()
  }
}
