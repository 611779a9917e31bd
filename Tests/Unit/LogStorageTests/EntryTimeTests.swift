import LogBuffers
import LogFormat
import LogIO
import LogRecovery
import LogStorage
import SimulatedIO
import TestSupport
import Testing

/// Tests the times of a standalone log's entries, and reads that start at a time.
@Suite struct EntryTimeTests {
  private static let start = LogTime(milliseconds: 1_700_000_000_000)

  private func entries(on disk: SimulatedDisk) throws -> (LogView, [Entry]) {
    let view = try #require(LogView(Diagnosis(try DirectoryEvidence.collect(disk)), in: disk))
    var entries: [Entry] = []
    try view.replay {
      entries += $0
      return true
    }
    return (view, entries)
  }

  /// The log is reopened without a clean close before each append, or never.
  @Test(arguments: [false, true]) func timeFollowsOnlyAStepBackOfMoreThanASecond(reopens: Bool)
    throws
  {
    var fixture = try EngineFixture()
    for (seed, clock) in zip(UInt64(1)..., [5000, 4000, 5001, 4000, 4001]) {
      if reopens {
        try fixture.runUntilIdle()
        fixture = try EngineFixture(on: fixture.disk, seed: 10 * seed)
      }
      fixture.engine.setTime(fromClock: Self.start + .milliseconds(clock))
      _ = try fixture.append("x")
    }
    try fixture.runUntilIdle()
    let times = try entries(on: fixture.disk).1.map { ($0.time - Self.start) / .milliseconds(1) }
    #expect(times == [5000, 5000, 5001, 4000, 4001])
  }

  @Test(arguments: 1...20 as ClosedRange<UInt64>)
  func seekStopsAtTheFirstEntryAtATime(seed: UInt64) throws {
    var random = SeededGenerator(seed: seed)
    var (fixture, clock) = (try EngineFixture(), Self.start)
    let truncates = seed.isMultiple(of: 2)
    for step in 1...120 {
      for _ in 0...random.below(3) {
        clock += .milliseconds(random.below(40) == 0 ? -3000 : random.below(200))
        fixture.engine.setTime(fromClock: clock)
        _ = try fixture.append("x")
      }
      try fixture.runUntilIdle()
      let (first, last) = (fixture.engine.firstIndex, fixture.engine.lastIndex)
      switch random.below(30) {
      case 0: fixture = try EngineFixture(on: fixture.disk, seed: 10 * UInt64(step))
      case 1: _ = try fixture.engine.compact(through: (3 * first + last) / 4)
      case 2 where truncates: _ = try fixture.engine.truncate(after: (first + 3 * last) / 4)
      default: break
      }
      try fixture.runUntilIdle()
    }
    let (view, entries) = try entries(on: fixture.disk)
    for time in [.epoch, .max] + entries.flatMap({ [$0.time, $0.time + .milliseconds(1)] }) {
      let expected = entries.first { $0.time >= time }?.index ?? view.lastIndex + 1
      let found = fixture.engine.timeSeek.startIndex(for: time, in: fixture.disk)
      // A truncated batch can stop the search earlier.
      try #require(view.firstIndex <= found && found <= expected)
      try #require(truncates || found == expected)
      try #require(view.startIndex(for: time) == found)
    }
  }

  @Test func readStartsAtTheFirstEntryAtOrAfterATime() async throws {
    let directory = TemporaryDirectory()
    try await SegmentedLog.withLog(at: directory.path, codec: .json(Int.self)) { log in
      let before = LogTime(milliseconds: wallClockNow())
      for value in 1...3 {
        try await log.append(value)
        try await Task.sleep(for: .milliseconds(2))
      }
      let time = try log.read(2).time
      #expect(time >= before && time.milliseconds <= wallClockNow() && LogTime(time.date) == time)
      #expect(try await log.entries(from: .time(.epoch)).values() == [1, 2, 3])
      #expect(try await log.entries(from: .time(time)).values() == [2, 3])
      #expect(try await log.entries(from: .time(time + .milliseconds(1))).values() == [3])
      #expect(try await log.entries(from: .time(time + .seconds(3600))).values() == [])

      // A following read skips new entries that are still too early.
      let future = LogTime(milliseconds: wallClockNow() + 50)
      var following = log.follow(from: .time(future)).makeAsyncIterator()
      var index = try await log.append(0)
      while try log.read(index).time < future { index = try await log.append(0) }
      #expect(try await following.next()?.index == index)
    }
  }
}
