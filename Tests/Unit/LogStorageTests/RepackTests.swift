import LogBuffers
import LogFormat
import LogIO
import LogRecovery
import LogStorage
import SimulatedIO
import TestSupport
import Testing

/// Tests repacking. The storage simulation covers crashes and I/O errors at each of its steps.
@Suite struct RepackTests {
  private final class Log {
    static let paddingBytesMax = 64 << 10

    let fixture: EngineFixture
    var entries: [Entry] = []
    var now = Duration.zero
    var clock = LogTime(milliseconds: 1_700_000_000_000)

    init(paddingBytesMax: Int = Log.paddingBytesMax) throws {
      fixture = try EngineFixture {
        ($0.segmentBytes, $0.initialSegmentBytes) = (256 << 10, 64 << 10)
        $0.paddingBytesMax = paddingBytesMax
      }
    }

    var segments: [SegmentRecord] { fixture.engine.manifest.segments }

    /// Appends incompressible entries, each in a batch of its own.
    func append(_ count: Int, bytes: Int = 57, runsBackground: Bool = true) throws {
      for _ in 0..<count {
        let index = fixture.engine.lastIndex + 1
        var random = SeededGenerator(seed: clock.milliseconds)
        let (payload, term) = (Bytes(random.bytes(bytes)), index / 100)
        let kind = EntryKind(rawValue: index.isMultiple(of: 7) ? 200 : 1)
        clock += index.isMultiple(of: 333) ? .seconds(-10) : .milliseconds(3)
        fixture.engine.setTime(fromClock: clock)
        _ = try fixture.engine.append(payload.span, kind: kind, term: term)
        entries.append(Entry(index: index, term: term, time: clock, kind: kind, payload: payload))
        if runsBackground { try fixture.runUntilIdle(at: now) }
      }
    }

    func truncate(after index: LogIndex) throws {
      _ = try fixture.engine.truncate(after: index)
      entries.removeAll { $0.index > index }
    }

    func idle(for duration: Duration = .seconds(6)) throws {
      for step in [.milliseconds(200), duration, .milliseconds(200)] {
        now += step
        try fixture.runUntilIdle(at: now)
      }
    }

    func view() throws -> LogView {
      try #require(LogView(try StableScan(fixture.disk, depth: .full)))
    }

    func expectEntries(in view: LogView) throws {
      var read: [Entry] = []
      try view.replay {
        read += $0
        return true
      }
      #expect(read == entries)
    }

    /// Reopens the log with other options.
    func reopened(paddingBytesMax: Int = Log.paddingBytesMax) throws -> EngineFixture {
      try EngineFixture(on: fixture.disk, seed: 77) { $0.paddingBytesMax = paddingBytesMax }
    }
  }

  @Test func appendThatWaitsForARepackCompletesBeforeAClose() throws {
    let log = try Log()
    try log.append(23, bytes: 14_000)
    _ = try log.fixture.engine.compact(through: 18)
    _ = try log.fixture.engine.close()
    try log.idle()
    let fixture = try EngineFixture(on: log.fixture.disk, seed: 77) {
      ($0.segmentBytes, $0.initialSegmentBytes) = (64 << 10, 64 << 10)
      ($0.entryBytesMax, $0.bytesMax, $0.reserveBytes) = (1 << 20, 750 << 10, 0)
    }
    var random = SeededGenerator(seed: 1)
    let payload = Bytes(random.bytes(300_000))
    _ = try fixture.engine.append(payload.span, kind: .data, term: 0)
    _ = try fixture.engine.close()
    try fixture.runUntilIdle(at: .zero)
    let (last, freed) = (fixture.engine.durableIndex, fixture.engine.repackedBytes)
    #expect(last == 24 && freed > 0)
  }

  @Test func segmentsThatTruncationsHaveEmptiedAreDropped() throws {
    let log = try Log()
    try log.append(3)
    for _ in 0..<200 {
      try log.append(1, bytes: 14_000)
      try log.truncate(after: 3)
    }
    try log.idle()
    #expect(log.segments.count <= 3)
    try log.expectEntries(in: log.view())
  }

  @Test func smallFramesBetweenLargeOnesAreRepackedOnlyOnce() throws {
    let log = try Log()
    let large = Bytes(String(repeating: "x", count: 40_000))
    for _ in 0..<200 {
      for payload in [large, Bytes("tiny")] {
        _ = try log.fixture.engine.append(payload.span, kind: .data, term: 0)
        try log.fixture.runUntilIdle(at: log.now)
      }
    }
    try log.idle()
    let writeCount = log.fixture.disk.writeCount
    try log.idle(for: .seconds(7200))
    #expect(log.fixture.disk.writeCount == writeCount)
  }

  @Test(arguments: [0, 57, 1500, 2600, 5000]) func idleLogMeetsTheBound(bytes: Int) throws {
    let log = try Log()
    try log.append(1000, bytes: bytes)
    try log.idle()
    try log.expectEntries(in: log.view())
    let size = log.segments.reduce(0) { $0 + ($1.seal?.size ?? 0) }
    let active = log.fixture.engine.bytes(after: log.fixture.engine.lastIndex)
    #expect(size + active <= 1000 * (bytes + 24) * 3 / 2 + Log.paddingBytesMax)
    #expect(log.segments.count <= 5 + size / (100 << 10))
    #expect(try log.fixture.disk.list().count { $0.name.contains(".wal") } == log.segments.count)
    #expect(log.fixture.engine.repackedBytes > 0 && log.fixture.engine.deadline == nil)
  }

  @Test func denseSegmentsAreNotRewritten() throws {
    let log = try Log(paddingBytesMax: 0)
    try log.append(100, bytes: 20_000)
    try log.truncate(after: 99)
    try log.append(20, bytes: 20_000)
    try log.idle()
    #expect(log.segments.allSatisfy { $0.purpose == .roll })
  }

  @Test func segmentThatCompactionHasReachedWaitsUntilTheLogIsIdle() throws {
    let log = try Log()
    for _ in 0..<100 {
      try log.append(5)
      _ = try log.fixture.engine.compact(through: log.fixture.engine.lastIndex - 4)
      try log.fixture.runUntilIdle()
    }
    try log.append(40)
    #expect(log.fixture.engine.repackedBytes == 0)
    try log.idle()
    log.entries.removeFirst(496)
    try log.expectEntries(in: log.view())
    #expect(log.segments[0].purpose == .repacked && log.segments[0].firstIndex == 497)
  }

  @Test func logCanBeTruncatedInsideARepackedSegment() throws {
    let log = try Log()
    try log.append(300)
    try log.idle()
    try log.truncate(after: 123)
    try log.append(200)
    try log.expectEntries(in: log.view())
    try log.idle()
    try log.expectEntries(in: log.view())
  }

  /// The truncation is written after the given number of background jobs.
  @Test(arguments: 0..<30, [5, 38] as [LogIndex])
  func truncationDuringARepackIsNotUndone(jobs: Int, index: LogIndex) throws {
    let log = try Log(paddingBytesMax: .max)
    try log.append(40)
    let fixture = try log.reopened()
    for _ in 0..<jobs {
      guard let job = fixture.engine.nextJob(.background, now: .zero) else { break }
      try fixture.execute(job, .background)
    }
    _ = try fixture.engine.truncate(after: index)
    log.entries.removeAll { $0.index > index }
    try fixture.runUntilIdle()
    try log.expectEntries(in: log.view())
  }

  /// The offsets are in the header, a payload, padding and the footer.
  @Test(arguments: [100, 4096 + 140, 4096 + 3000, -8]) func damagedSegmentIsLeftAlone(offset: Int)
    throws
  {
    let log = try Log(paddingBytesMax: .max)
    try log.append(200)
    let damaged = log.segments[2]
    let fixture = try log.reopened()
    let file = try fixture.disk.open(damaged.fileName, .update)
    let position = offset < 0 ? damaged.seal!.size + offset : offset
    try file.write(Bytes([~(try file.read(1, at: position)[0])]), at: position)
    var driver = SynchronousDriver(directory: fixture.disk, onFailure: .reportToEngine)
    while try driver.runNextJob(of: &fixture.engine) {}
    let segments = fixture.engine.manifest.segments
    #expect(segments.contains(damaged) && segments[0].purpose == .repacked)
    let (reported, warnings) = (fixture.engine.takeDamagedSegment(), fixture.engine.drainWarnings())
    #expect(reported == damaged && warnings.count == 1)
    #expect(try !fixture.disk.list().contains { $0.name.hasSuffix(".tmp") })
  }

  @Test func resultIsVerifiedBeforeItReplacesItsSources() throws {
    let log = try Log(paddingBytesMax: .max)
    try log.append(200)
    let fixture = try log.reopened()
    while let job = fixture.engine.nextJob(.background, now: .zero) {
      var steps = job.steps
      if let i = steps.firstIndex(where: { if case .close = $0 { true } else { false } }),
        let name = steps[i].fileName, name.hasSuffix(".wal.tmp")
      {
        steps.insert(.write(name, Bytes("lost write"), at: 4096 + 200), at: i)
      }
      var executor = DiskExecutor(directory: fixture.disk)
      fixture.engine.completed(job.id, executor.execute(steps), now: .zero)
    }
    try fixture.runUntilIdle()
    #expect(fixture.engine.repackedBytes == 0)
    try fixture.runUntilIdle(at: .seconds(31))
    #expect(fixture.engine.repackedBytes > 0)
    try log.expectEntries(in: log.view())
  }

  @Test func truncatedEntriesNeverCountAsRetained() throws {
    let log = try Log()
    try log.append(20, bytes: 8000)
    try log.append(30, bytes: 1)
    try log.truncate(after: 49)
    try log.append(1, bytes: 60_000)
    try log.truncate(after: 49)
    try log.fixture.runUntilIdle()
    let actual = log.entries.reduce(0) { $0 + $1.payload.count + 24 }
    func counted() -> Int { log.segments.reduce(0) { $0 + log.fixture.engine.entryBytes(of: $1) } }
    #expect(counted() <= actual)
    try log.idle()
    #expect((1...actual).contains(counted()))
  }

  @Test(arguments: [true, false]) func viewOutlastsARepack(isLive: Bool) throws {
    let log = try Log()
    let lock = isLive ? try log.fixture.disk.lock() : nil
    defer { lock?.release() }
    try log.append(110)
    let (view, active) = (try log.view(), log.segments.last!)
    try log.idle()
    #expect(!log.segments.contains { $0.uid == active.uid })
    try log.expectEntries(in: view)
  }

  @Test func tailerReportsOnlyRealTruncations() throws {
    let log = try Log()
    var tailer = LogTailer(log.fixture.disk, from: 1)
    var (read, truncations) = ([Entry](), [LogIndex]())
    func poll() throws {
      _ = try tailer.poll {
        truncations.append($0)
        read.removeLast(read.count - Int($0))
      } into: {
        read += $0
        return true
      }
    }
    // Deliver more entries than the tailer keeps fingerprints for, and repack all of them.
    for _ in 0..<2000 {
      try log.append(20, bytes: 1, runsBackground: false)
      try log.fixture.runUntilIdle()
      if log.entries.count.isMultiple(of: 10_000) { try poll() }
    }
    try log.append(40)
    try poll()
    try log.idle()
    try log.append(1)
    try poll()
    #expect(truncations == [] && read == log.entries)

    // The tailer has no fingerprint of the entries that remain, and they move before it polls.
    try log.truncate(after: 100)
    try log.append(40)
    let truncated = log.segments[0].uid
    try log.idle()
    try poll()
    #expect(log.segments[0].uid != truncated)
    #expect(truncations == [100] && read == log.entries)
  }

  @Test(arguments: [0, 5]) func tailerReportsATruncationBeforeItsStart(kept: Int) throws {
    let log = try Log()
    try log.append(10)
    var tailer = LogTailer(log.fixture.disk, from: 11, of: try log.view()) {}
    try log.truncate(after: LogIndex(kept))
    try log.append(12)
    var (read, truncations) = ([Entry](), [LogIndex]())
    _ = try tailer.poll {
      truncations.append($0)
    } into: {
      read += $0
      return true
    }
    #expect(truncations == [LogIndex(kept)] && read == Array(log.entries[kept...]))
  }

  @Test func closeFinishesTheCurrentRepack() throws {
    let log = try Log(paddingBytesMax: .max)
    try log.append(200)
    let fixture = try log.reopened()
    let job = fixture.engine.nextJob(.background, now: .zero)
    try fixture.execute(try #require(job), .background)
    _ = try fixture.engine.close()
    try fixture.runUntilIdle()
    #expect(fixture.engine.isClosed && fixture.engine.repackedBytes > 0)
    #expect(try StableScan(fixture.disk, depth: .full).findings == [])
  }
}
